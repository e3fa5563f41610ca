"""What calls mean: the same as in `concurrent.futures.ProcessPoolExecutor`, whose workers are copies of the program."""

import importlib.util
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import textwrap
import unittest
from concurrent import futures
from unittest import mock

import nodes


class Meaning(unittest.TestCase):
    maxDiff = None

    def run_program(self, text, socket=None, module=None, **files):
        """Runs a program beside other files, and returns how it ended. The name of a module has no suffix. Without `socket` it has a node of
        its own. `module` is run in its place, with `-m`."""
        with tempfile.TemporaryDirectory() as directory:
            for name, content in {"program": text, **files}.items():
                path = pathlib.Path(directory, name if "." in name else name + ".py")
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(textwrap.dedent(content))
            env = {name: value for name, value in os.environ.items() if name != "FILCH_SOCKET"}
            if socket:
                env["FILCH_SOCKET"] = str(socket)
            program = ["-m", module] if module else [str(pathlib.Path(directory, "program.py"))]
            return subprocess.run([sys.executable, *program], capture_output=True, text=True, timeout=120, env=env, cwd=directory if module else None)

    def check(self, text, output, **files):
        """Runs a program that must print this."""
        done = self.run_program(text, **files)
        self.assertEqual((done.stdout, done.returncode), (textwrap.dedent(output).lstrip(), 0), done.stderr)

    def test_functions_share_their_global_variables(self):
        self.check(
            """
            from filch import Executor, Filch
            seen = []
            def put(x): seen.append(x); return len(seen)
            def count(): return len(seen)
            class Register:
                entries = 0
                def enter(self): type(self).entries += 1; return self.entries, count()
            model = None
            def load(name): global model; model = name
            def predict(x): return model
            def explain(x): return model, count()
            with Executor(1) as pool:
                print([pool.submit(put, n).result() for n in range(3)], pool.submit(count).result())
                one = Register()
                print(pool.submit(one.enter).result(), pool.submit(one.enter).result(), pool.submit(Register().enter).result())
            with Executor(1, initializer=load, initargs=("resnet",)) as pool:
                print(pool.submit(predict, 1).result(), *pool.map(explain, [1]))
            print(Filch().task(predict).delay(1).get())
            """,
            """
            [1, 2, 3] 3
            (1, 3) (2, 3) (3, 3)
            resnet ('resnet', 0)
            None
            """,
        )

    def test_tasks_of_a_module_share_them_too(self):
        self.check(
            """
            import tasks
            from filch import Executor
            with Executor(1) as pool:
                print([pool.submit(tasks.put, n).result() for n in range(3)], pool.submit(tasks.count).result())
            """,
            "[1, 2, 3] 3\n",
            tasks="""
            from filch import Filch
            app, seen = Filch(), []
            @app.task
            def put(x): seen.append(x); return len(seen)
            @app.task
            def count(): return len(seen)
            """,
        )

    def test_tasks_of_a_module_share_them_with_its_other_functions(self):
        self.check(
            """
            import tasks
            from filch import Executor
            with Executor(1) as pool:
                print([pool.submit(*call).result() for call in [(tasks.size,), (tasks.keep, "the cat"), (tasks.size,), (tasks.closure(),)]])
                print(pool.submit(tasks.ask).result(), len({pool.submit(tasks.roll).result() for _ in range(3)}))
            with Executor(1, initializer=tasks.load) as pool:
                print(pool.submit(tasks.size).result())
            """,
            "[0, ['cat'], 2, 2]\n1 3\n2\n",
            tasks="""
            import random, sqlite3
            from filch import Filch
            app, STOP, dice, db = Filch(), set(), random.Random(1), sqlite3.connect(":memory:")
            def load(): STOP.update(["the", "a"])
            @app.task(retries=1)
            def size(): return len(STOP)
            @app.task
            def keep(text):
                if not STOP: load()
                return [word for word in text.split() if word not in STOP]
            def closure(): return lambda: len(STOP)
            @app.task()
            def ask(): return db.execute("select 1").fetchone()[0]
            @app.task
            def roll(): return dice.random()
            """,
        )

    def test_a_task_that_a_task_calls_shares_them_too(self):
        with tempfile.TemporaryDirectory() as place:
            tasks = f"""
                import tempfile
                from filch import Filch
                app, model, RATE = Filch(), None, 1
                def load(): global model; model = 3
                @app.task
                def leaf(): load(); tempfile.mkstemp(prefix=f"{{model * RATE}} ", dir={place!r})
                @app.task
                def top(): leaf.delay()
            """
            self.check("import tasks; tasks.RATE = 2; tasks.top.delay().get()", "", tasks=tasks)
            self.assertEqual([name.split()[0] for name in os.listdir(place)], ["6"])

    def test_tasks_that_need_nothing_of_their_module_travel_without_it(self):
        tasks = "import filch, sys\nassert 'filch_worker' not in sys.modules\nRATE = [2]\n@filch.Filch().task\ndef f(): return RATE[0]"
        self.check("import tasks; print(tasks.f.delay().get())", "2\n", tasks=tasks)

    def test_a_generator_of_a_module_is_seeded_for_each_call(self):
        text = """
            from filch import Executor
            from dice import dice, roll
            for _ in range(2):  # Each has new workers.
                with Executor(1, initializer=roll) as pool:
                    print(*pool.map(roll, range(2)), pool.submit(lambda: dice.random()).result(), pool.submit(roll).result())
        """
        first, second = (self.run_program(text, dice="import random\ndice = random.Random(1)\ndef roll(*_): return dice.random()") for _ in range(2))
        self.assertEqual((len(set(first.stdout.split())), first.stdout), (8, second.stdout), first.stderr)

    def test_a_generator_inside_of_an_object_beside_a_task_is_seeded_for_each_call(self):
        self.check(
            """
            import filch, tasks
            seen = set()
            for _ in range(2):  # Each has new workers.
                with filch.Executor(1) as pool: seen.update(*pool.map(tasks.roll, range(2)))
            print(len(seen))
            """,
            "12\n",
            tasks="""
            import filch, random
            def sampler(dice): return lambda: dice.random()
            shared = random.Random(0)
            RED, BLUE, draw = [shared, random.Random(1), bytes(2 << 20)], [shared, random.Random(2)], sampler(random.Random(3))
            def both(): return RED[1].random(), BLUE[1].random(), draw()
            @filch.Filch().task
            def roll(_): return both()
            """,
        )

    def test_what_the_import_has_made_stays_one_object(self):
        self.check(
            """
            import random, tasks
            from filch import Executor
            def prepare():
                from tasks import load
                load()
            with Executor(1, initializer=prepare) as pool:
                print(set(pool.map(tasks.trial, [7, 7])) == {random.Random(7).random()}, pool.submit(tasks.score).result())
            """,
            "True (3, 2)\n",
            tasks="""
            import random
            from filch import Filch
            class Node: pass
            dice, model, NODES = random.Random(0), None, [Node() for _ in range(3)]
            roll, BLOCKED = dice.random, set(NODES[:1])
            def trial(seed): dice.seed(seed); return roll()
            def load(): global model; model = 3
            @Filch().task
            def score(): return model, sum(node not in BLOCKED for node in NODES)
            """,
        )

    def test_a_task_beside_helpers_has_connections_and_modules_and_waits_with_its_imports(self):
        self.check(
            """
            import os, pickle, db, model, tasks
            tasks.codec = pickle
            db.pool.open()
            print(tasks.work.delay().get())
            """,
            "(1, 'pickle', 'gpu')\n",
            db="import sqlite3\nclass Pool:\n def open(self): self.db = sqlite3.connect(':memory:'); return 1\npool = Pool()",
            model="import os, random\nDEVICE, dice = os.getenv('DEVICE'), random.Random(1)\ndef device(): return dice and DEVICE",
            tasks="""
            import json as codec, os, filch
            from db import pool
            def prepare(): os.environ["DEVICE"] = "gpu"
            @filch.Filch().task
            def work():
                prepare()
                import model
                return pool.open(), codec.__name__, model.device()
            """,
        )

    def test_a_program_hears_what_the_import_makes_otherwise_on_workers(self):
        done = self.run_program(
            """
            import filch, lib
            with filch.Executor(1) as pool:
                for f in lib.read, lambda: lib.seen: pool.submit(f).result()
            """,
            lib="""
            import dataclasses, os, uuid
            @dataclasses.dataclass
            class Settings: run: uuid.UUID
            settings, HERE, WORDS, seen, OUT = Settings(uuid.uuid4()), "sqlite:///" + os.path.dirname(__file__), set("abcdef"), [], f"/{os.getpid()}"
            class Config: RUN = uuid.uuid4().hex
            class Same: DIR, count = os.path.dirname(__file__), os.getpid()
            def read(): seen.append((settings.run, HERE, WORDS, OUT, Config.RUN, Same.DIR)); open("lost.txt", "w").close()
            """,
        )
        self.assertEqual(re.findall(r"another value than this program for (.*?):", done.stderr), ["lib.Config, lib.OUT, lib.settings"], done.stderr)
        self.assertIn("lost.txt", done.stderr)

    def test_a_program_hears_of_that_also_if_the_function_imports_the_module(self):
        done = self.run_program(
            """
            import filch, settings
            settings.CONF.update(url="prod")
            import db
            def where():
                import db
                return db.where()
            with filch.Executor(1) as pool: print(pool.submit(where).result())
            """,
            settings="CONF = {}",
            db="from settings import CONF\ndef where(): return CONF.get('url')",
        )
        self.assertTrue(done.stdout == "prod\n" or "another value than this program for db.CONF" in done.stderr, done)

    def test_modules_that_import_each_other_are_compared_when_all_are_there(self):
        done = self.run_program(
            """
            import filch, views
            def routes():
                import views
                return views.routes()
            with filch.Executor(1) as pool: print(pool.submit(routes).result())
            """,
            core="ROUTES = []\nimport views",
            views="import core\ncore.ROUTES.append('/')\ndef routes(): return core.ROUTES",
        )
        self.assertEqual((done.stdout, done.stderr), ("['/']\n", ""))

    def test_an_id_comes_while_a_callback_waits_for_a_lock_of_who_asks(self):
        self.check(
            """
            import filch, threading, time
            sleep, lock, began = filch.Filch().task(time.sleep), threading.RLock(), threading.Event()
            def forget(_):
                if threading.current_thread() is not threading.main_thread(): began.set()
                with lock: pass
            with lock:
                while not began.is_set():
                    sleep.delay(0.1).future.add_done_callback(forget)
                    began.wait(1)
                later = [sleep.delay(0) for _ in range(5)]
                ids = {r.id for r in later}
            print(len(ids), [r.get() for r in later] == [None] * 5)
            """,
            "5 True\n",
        )

    def test_an_id_comes_while_the_callback_of_a_failed_or_long_argument_waits(self):
        for value, end in ("1 / 0", "ZeroDivisionError"), ("bytes(3 << 20)", "bool"):
            self.check(
                f"""
                import faulthandler, filch, os, threading, time
                faulthandler.dump_traceback_later(60, exit=True)
                app, go, lock, began = filch.Filch(), __file__ + ".go", threading.Lock(), threading.Event()
                @app.task
                def load():
                    while not os.path.exists(go): time.sleep(0.01)
                    return {value}
                def forget(_):
                    began.set()
                    with lock: pass
                use, first = app.task(bool), load.delay()
                last = use.delay(use.delay(first))
                first.future.add_done_callback(forget)
                with lock:
                    open(go, "w").close(); began.wait()
                    last.id
                print(type(last.get(propagate=False)).__name__)
                """,
                end + "\n",
            )

    def test_a_callback_does_not_wait_for_a_call_that_the_node_has_refused(self):
        self.check(
            """
            import filch, threading, time
            app, ended = filch.Filch(), threading.Event()
            sleep, refused = app.task(time.sleep), app.task(abs, on="x" * 500)
            def stop(_):
                if threading.current_thread() is not threading.main_thread() and not ended.is_set():
                    try: call = refused.delay(1); app.session.wait_sent(call._call); print(call.cancel())
                    finally: ended.set()
            while not ended.is_set():
                first = sleep.delay(0.1); first.future.add_done_callback(stop); first.get()
                ended.wait(1)
            """,
            "False\n",
        )

    def test_a_callback_cancels_the_calls_that_need_the_one_that_has_failed(self):
        self.check(
            """
            import filch, os, pathlib, threading, time
            app, go, ended = filch.Filch(), str(pathlib.Path(__file__).with_name("go")), threading.Event()
            @app.task
            def load(n):
                while n or not os.path.exists(go): time.sleep(0.01)
                raise ValueError
            train, calls = app.task(abs), []
            for n in range(3):
                calls.append(load.delay(n)); calls.append(train.delay(calls[-1]))
            def stop(_):
                try: print([r.cancel() for r in calls])
                finally: ended.set()
            calls[0].future.add_done_callback(stop)
            open(go, "w").close(); ended.wait()
            for r in calls: r.get(propagate=False)
            """,
            "[False, True, True, True, True, True]\n",
        )

    def test_a_callback_cancels_calls_that_were_made_while_it_ran(self):
        for make, cancel in (
            ("pool.submit(time.sleep, 600)", "[one.cancel() for one in reversed(calls)]"),
            ("pool.submit(time.sleep, 600)", "pool.shutdown(wait=False, cancel_futures=True)"),
            ("sleep.delay(600)", "[one.cancel() for one in calls]"),
        ):
            self.check(
                f"""
                import filch, threading, time
                from concurrent.futures import wait
                app = filch.Filch()
                pool, sleep = filch.Executor(app=app), app.task(time.sleep)
                began, made, ended = (threading.Event() for _ in range(3))
                def stop(_):
                    began.set(); made.wait()
                    try: {cancel}
                    finally: ended.set()
                while not began.is_set():  # Until one is open when it gets its callback.
                    pool.submit(time.sleep, 0.1).add_done_callback(lambda one: threading.current_thread() is threading.main_thread() or began.is_set() or stop(one))
                    began.wait(1)
                slots = sum(node.slots for node in app.nodes())
                calls = [{make} for _ in range(slots + 40)]
                while not app.session.busy(): pass
                made.set(); ended.wait()
                futures = [getattr(one, "future", one) for one in calls]
                while sum(one.cancelled() for one in futures) < 40: wait([one for one in futures if not one.done()], 0.1)
                print("cancelled")
                pool.kill_workers()
                """,
                "cancelled\n",
            )

    def test_a_program_hears_of_large_data_tables_and_objects_that_the_import_draws(self):
        done = self.run_program(
            """
            import filch, lib
            with filch.Executor(1) as pool: pool.submit(lib.read).result()
            """,
            lib="""
            import logging, numpy, os, polars, threading
            class Net:
                def __init__(self, weights): self.weights, self.me, self.lock, self.log, self.pid = weights, self, threading.Lock(), logging.getLogger(), os.getpid()
            def make(draw):
                return draw((600, 600)), polars.DataFrame({"a": draw(9), "b": ["x"] * 9}), Net(draw(3)), draw((640, 12)).tolist()
            ARRAY, FRAME, NET, TABLE = make(numpy.random.random)
            same_array, same_frame, same_net, same_table = make(numpy.ones)
            same_words = {str(n) for n in range(9000)}
            WORDS = {str(n): float(number) for n, number in enumerate(numpy.random.random(9000))}
            def read(): return len([WORDS, ARRAY, FRAME, NET, TABLE, same_array, same_frame, same_net, same_table, same_words])
            """,
        )
        self.assertEqual(re.findall(r"another value than this program for (.*?):", done.stderr), ["lib.ARRAY, lib.FRAME, lib.NET, lib.TABLE, lib.WORDS"], done.stderr)

    def test_odd_files_beside_a_program_are_left_alone(self):
        self.check(
            """
            import filch, os, pathlib
            os.chdir(os.path.dirname(__file__))
            for link in ".#program.py", "gone.py", "other/.#a.py", "other/gone.py", "used/gone.py": os.symlink("ada@laptop.42", link)
            os.mkdir("discord.py"), os.mkfifo("pipe.py"), os.mkfifo("other/pipe.py")
            for name in b"caf\\xe9.py", b"used/caf\\xe9.txt": open(name, "w").close()
            import used
            with filch.Executor(1) as pool: print(pool.submit(used.one).result())
            """,
            "1\n",
            **{"other/__init__.py": "", "used/__init__.py": "def one(): return 1"},
        )

    def test_a_module_from_elsewhere_that_only_a_function_imports_is_there(self):
        program = """
            import filch, os, sys
            sys.path.append(os.path.join(os.path.dirname(__file__), "lib"))
            def best():
                try:
                    import quick
                    from kit import part
                except ImportError: return "fallback"
                return quick.NAME + part.NAME
            with filch.Executor(1) as pool: print(pool.submit(best).result())
        """
        files = {"lib/quick.py": "NAME = 'a'", "lib/kit/part.py": "import pathlib\nNAME = (pathlib.Path(__file__).parents[2] / 'name.txt').read_text()", "name.txt": "b"}
        for socket in None, nodes.Node(self).socket:
            done = self.run_program(program, socket, **files)
            self.assertEqual(done.stdout, "ab\n", done.stderr)

    @unittest.skipUnless(importlib.util.find_spec("IPython"), "SKIP: needs IPython")
    def test_a_module_that_only_a_function_of_a_notebook_imports_is_there(self):
        self.check(
            """
            import os, IPython
            os.environ["IPYTHONDIR"] = os.path.join(os.path.dirname(__file__), ".ipython")
            shell = IPython.InteractiveShell.instance()
            shell.run_cell("def f():\\n    import helpers\\n    return helpers.h()", store_history=True)
            shell.run_cell("import filch\\nprint(filch.Executor().submit(f).result())", store_history=True)
            """,
            "7\n",
            helpers="import deeper\ndef h(): return deeper.N",
            deeper="N = 7",
        )

    def test_the_seed_of_hashes_counts_with_each_node(self):
        program = """
            import filch
            with filch.Executor(1) as pool: print(pool.submit(hash, "text").result() == hash("text"))
        """
        with mock.patch.dict(os.environ, PYTHONHASHSEED="5"):
            self.assertEqual([self.run_program(program, socket).stdout for socket in (None, nodes.Node(self).socket)], ["True\n"] * 2)

    def test_a_private_node_does_without_a_temporary_directory_that_is_gone_and_says_why_it_fails(self):
        program = "import filch\nwith filch.Executor(1) as pool: print(pool.submit(abs, -1).result())"
        with mock.patch.dict(os.environ, TMPDIR="/no/such/directory"):
            self.check(program, "1\n")
        wrong = "import os\nos.environ['XDG_CONFIG_HOME'] = os.path.join(os.path.dirname(__file__), 'home')\n" + program
        self.assertRegex(self.run_program(wrong, **{"home/filch/config.toml": "slotz = 1"}).stderr, "(?s)did not start: .*slotz")

    def test_a_returned_file_keeps_its_holes(self):
        self.check(
            """
            import filch, os
            def make():
                with open("sparse", "wb") as file: file.seek(9_000_000), file.write(b"abc"), file.truncate(30_000_001)
                return filch.File("sparse")
            with filch.Executor(1) as pool: back = pool.submit(make).result()
            for path in back.path, back.save(os.path.join(os.path.dirname(__file__), "saved")):
                print(path.read_bytes() == bytes(9_000_000) + b"abc" + bytes(20_999_998), path.stat().st_blocks < 4000)
            """,
            "True True\nTrue True\n",
        )

    def test_a_program_hears_of_an_array_that_differs_once_workers_import_its_module(self):
        done = self.run_program(
            """
            import filch, config
            config.N = 10
            import tasks
            print(tasks.plain.delay().get(), tasks.boxed.delay().get().n)
            """,
            config="N = 3",
            tasks="""
            import filch, config, numpy
            app, GRID = filch.Filch(), numpy.linspace(0, 1, config.N)
            STEP, SAME = GRID[1], numpy.sin(numpy.arange(9.0))
            class Box:
                def __init__(self, n): self.n = n
            @app.task
            def plain(): return len(GRID)
            @app.task
            def boxed(): return Box(len(GRID) + 0 * int(STEP + SAME[0]))
            """,
        )
        self.assertEqual(done.stdout, "10 3\n", done.stderr)
        self.assertIn("another value than this program for tasks.GRID, tasks.STEP:", done.stderr)

    def test_a_long_result_that_was_found_by_its_id_outlasts_the_first_value(self):
        self.check(
            """
            import filch, numpy
            app = filch.Filch()
            make, total = app.task(lambda v: numpy.full(400_000, v)), app.task(lambda a: a.sum())
            result = make.delay(1)
            first, kept = result.get(), app.result(result.id).get()
            del result
            make.delay(0).get()
            del first
            total.delay(numpy.full(400_000, 7)).get()
            print(kept.min(), kept.max())
            """,
            "1 1\n",
        )

    def test_code_in_a_pending_result_has_what_the_program_has_set(self):
        self.check(
            """
            import filch, models
            app = filch.Filch()
            train = app.task(lambda kind: models.KINDS[kind]())
            same = app.task(lambda model: model)
            # Each has workers of its own.
            use = lambda name, model: app.task(lambda model: model(), env={"NAME": name}).delay(model).get()
            early = train.delay("object")
            models.LIMIT = 5
            print(use("a", early), use("b", train.delay("function")), use("c", same.delay(model=train.delay("object"))))
            """,
            "5 5 5\n",
            models="""
            LIMIT = 100
            def limit(): return LIMIT
            class Model:
                def __call__(self): return LIMIT
            KINDS = {"object": Model, "function": lambda: limit}
            """,
        )

    def test_a_call_needs_no_module_that_has_only_made_its_argument(self):
        self.check(
            """
            import filch, model
            model.RATE = 5
            app = filch.Filch()
            train, report = app.task(lambda: model.rate()), app.task(lambda score: score + 1, env={"LACKS": "1"})
            print(report.delay(train.delay()).get())
            """,
            "6\n",
            model="import os\nif 'LACKS' in os.environ: import absent\nRATE = 1\ndef rate(): return RATE",
        )

    def test_the_text_of_a_file_is_its_path(self):
        self.check(
            """
            import glob, pathlib, filch
            count = filch.Filch().task(lambda directory: len(glob.glob(f"{directory}/*.csv")))
            print(count.delay(filch.File(pathlib.Path(__file__).with_name("data"))).get())
            """,
            "2\n",
            **{"data/a.csv": "", "data/b.csv": ""},
        )

    def test_each_directory_has_a_place_of_its_own(self):
        self.check(
            """
            import os, pathlib, filch
            here = pathlib.Path(__file__).parent
            (here / "a/logs").mkdir(parents=True)
            inside = filch.Filch().task(lambda *all: [(one.name, os.listdir(one)) for one in all])
            print(inside.delay(*(filch.File(here / path) for path in ("a/logs", "b/logs", "b/logs/.."))).get())
            """,
            "[('logs', []), ('logs', ['x.txt']), ('b', ['logs'])]\n",
            **{"b/logs/x.txt": ""},
        )

    def test_a_task_does_not_pass_on_its_own_variables_of_the_environment(self):
        self.check(
            """
            import os, tasks
            os.environ["DB"] = "primary"
            print(tasks.app.result(tasks.report.delay().get()).get())
            """,
            "primary\n",
            tasks="""
            import os, filch
            app = filch.Filch()
            def database(): return os.environ["DB"]
            @app.task
            def store(): return database()
            @app.task(env={"DB": "replica"})
            def report(): return database() and store.delay().id
            """,
        )

    def test_a_call_with_a_result_has_its_own_large_file_or_says_why_not(self):
        done = self.run_program(
            """
            import os, pathlib, time, filch
            app, batch = filch.Filch(), pathlib.Path(__file__).with_name("batch")
            first = app.task(lambda _, file: file.read_bytes()[0])
            def call(result, n):
                batch.write_bytes(bytes([n]) * 2_000_000)
                return first.delay(result, filch.File(batch))
            model = app.task(lambda: 1).delay()
            model.get()
            print([one.get() for one in [call(model, n) for n in range(10)]] == [*range(10)])
            @app.task
            def wait(path):
                while os.path.exists(path): time.sleep(0.01)
            gone = wait.delay(str(batch))
            read, unread = call(gone, 1), first.delay(gone, filch.File(batch))
            batch.unlink()
            try: read.get()
            except OSError: print("failed")
            while not unread._call.future.done(): time.sleep(0.01)
            """
        )
        self.assertEqual(done.stdout, "True\nfailed\n", done.stderr)
        self.assertIn("FileNotFoundError", done.stderr)

    def test_a_task_passes_on_long_results_and_options(self):
        self.check(
            """
            import os, time, filch
            app = filch.Filch()
            @app.task(env={"MODE": "usual"})
            def make(): return os.environ["MODE"] * 1_000_000
            @app.task
            def begin(text): return text[:5]
            @app.task
            def outer(): return begin.delay(made := make.apply_async(env={"MODE": "other"})).id, made.id
            begun, made = map(app.result, outer.delay().get())
            print(begun.get(), len(made.get()))
            """,
            "other 5000000\n",
        )

    def test_a_call_that_takes_a_pending_number_needs_no_module_of_the_one_that_makes_it(self):
        self.check(
            """
            import filch, models
            app = filch.Filch()
            score = app.task(lambda kind: models.KINDS[kind]().score, env={"HAS_DRIVER": "yes"})
            add = app.task(lambda a, b=0: a + b, env={"HAS_DRIVER": "no"})
            print(add.delay(score.delay("small")).get(), add.delay(1, b=score.delay("small")).get())
            """,
            "7 8\n",
            models="""
            import os
            if os.environ.get("HAS_DRIVER") == "no": import driver
            class Model: score = 7
            KINDS = {"small": Model}
            """,
        )

    def test_functions_in_results_are_those_of_the_program(self):
        self.check(
            """
            import filch
            RATE = 2
            def scale(x): return x * RATE
            class Steps:
                @staticmethod
                def twice(x): return scale(scale(x))
            def choose(): return scale, Steps.twice, lambda: RATE
            with filch.Executor(1) as pool: one, other, inner = pool.submit(choose).result()
            RATE = 3
            print(one is scale, other is Steps.twice, one(1), inner())
            """,
            "True True 3 2\n",
        )

    def test_the_next_run_of_a_program_has_its_own_classes_in_results(self):
        self.check(
            """
            import subprocess, sys, pathlib, filch
            here = pathlib.Path(__file__).parent
            (here / "other.py").write_text((here / "job.txt").read_text())
            (here / "job.py").write_text((here / "job.txt").read_text())
            app = filch.Filch()
            def run(*words): return subprocess.check_output([sys.executable, here / words[0], app.session.native.socket(), *words[1:]], text=True).strip()
            ids = run("job.py").split()
            print(run("job.py", *ids), run("other.py", *ids))
            """,
            "True True True caught False False False other\n",
            **{
                "job.txt": """
                import enum, sys, filch
                app = filch.Filch(socket=sys.argv[1], detached=True)
                Status = enum.Enum("Status", "OK BAD")
                class Rejected(Exception): pass
                @app.task
                def check(n):
                    if n: raise Rejected(n)
                    return Status.BAD
                is_bad = app.task(lambda status: status is Status.BAD)
                if not sys.argv[2:]: sys.exit(print(check.delay(0).id, check.delay(1).id))
                good, bad = map(app.result, sys.argv[2:])
                same = app.task(lambda value: value, env={"WORKER": "other"})
                print(same.delay(good).get() is Status.BAD, is_bad.delay(good).get(), good.get() is Status.BAD, end=" ")
                try: bad.get()
                except Rejected: print("caught")
                except Exception: print("other")
                """
            },
        )

    def test_results_arrive_whatever_the_program_does_in_their_thread(self):
        done = self.run_program(
            """
            import sys, threading, filch
            class Tee:
                def write(self, text): sys.__stdout__.write(text.upper())
            class Exits:
                def __reduce__(self): return sys.exit, ("no token",)
            def leave(_):
                if threading.current_thread() is not threading.main_thread(): sys.exit()
            with filch.Executor(1) as pool:
                sys.stdout = Tee()
                pool.submit(print, "said").result()
                sys.stdout = sys.__stdout__
                print(repr(pool.submit(Exits).exception()))
                pool.submit(int).add_done_callback(leave)
                print(pool.submit(int).result())
            """
        )
        self.assertEqual(done.stdout, "SAID\nSystemExit('no token')\n0\n", done.stderr)

    def test_a_call_runs_that_is_made_after_the_private_node_has_ended(self):
        self.check(
            """
            import atexit, pathlib, sys
            mark = pathlib.Path(__file__).with_name("mark")
            # Later versions of Python start no thread by then, and say so.
            atexit.register(lambda: print(sys.version_info >= (3, 12) or (touch.delay(mark), mark.exists())[1]))
            import filch
            touch = filch.Filch().task(lambda path: path and path.touch())
            touch.delay(None).get()
            """,
            "True\n",
        )

    def test_an_executor_has_finished_before_exit_handlers_run(self):
        self.check(
            """
            import atexit, time, filch
            pool = filch.Executor()
            futures = [pool.submit(time.sleep, 0.1) for _ in range(4)]
            atexit.register(lambda: print(sum(future.done() for future in futures)))
            """,
            "4\n",
        )

    def test_a_program_ends_although_daemon_threads_go_on_submitting(self):
        self.check(
            """
            import contextlib, threading, time, filch
            pool, begun = filch.Executor(), threading.Semaphore(0)
            def feed():
                with contextlib.suppress(RuntimeError):
                    last = pool.submit(time.sleep, 0.05)
                    while True:
                        before, last = last, pool.submit(time.sleep, 0.05)
                        before.result()
                        begun.release()
            threading.Thread(target=feed, daemon=True).start()
            print(begun.acquire())
            """,
            "True\n",
        )

    def test_ctrl_c_cancels_the_calls_of_a_script_that_has_had_a_prompt(self):
        done = self.run_program(
            """
            import sys, time, filch
            sys.ps1 = ">>> "
            filch.Filch().task(time.sleep).delay(3600)
            raise KeyboardInterrupt
            """
        )
        self.assertEqual(done.returncode, -2, done.stderr)

    def test_files_with_the_same_name_have_different_paths_in_all_calls(self):
        self.check(
            """
            import functools, os, pathlib, filch
            os.chdir(pathlib.Path(__file__).parent)
            @functools.lru_cache
            def load(path): return pathlib.Path(path).read_text()
            def predict(model): return load(str(model))
            with filch.Executor(1) as pool:
                print([pool.submit(predict, filch.File(f"{run}/model.txt")).result() for run in "abab"])
            """,
            "['1', '2', '1', '2']\n",
            **{"a/model.txt": "1", "b/model.txt": "2"},
        )

    def test_a_task_with_decorators_is_sent_once(self):
        """One keeps what cannot be pickled, and one all variables of the module, as `pydantic.validate_call` does."""
        for kept in "(n for n in ())", "Scope(f.__globals__)":
            done = self.run_program(
                """
                import tasks
                tasks.OTHER = 2
                print(tasks.add.delay(1).get(), tasks.add.known() is tasks.add.known())
                """,
                checks=f"""
                import functools
                class Scope:
                    def __init__(self, variables): self.variables = variables
                    def __setstate__(self, state): raise RecursionError
                def checked(f):
                    kept = {kept}
                    return functools.wraps(f)(lambda n: kept and f(n))
                """,
                tasks="""
                import filch
                from checks import checked
                OTHER = 1
                @filch.Filch().task
                @checked
                def add(n): return n + 1
                """,
            )
            with self.subTest(kept):
                self.assertEqual((done.stdout, done.stderr), ("2 True\n", ""))

    def test_a_task_has_its_module_if_it_looks_into_that(self):
        module = """
            from __future__ import annotations
            import dataclasses, filch, importlib, logging, sys, typing
            RATE = 1
            def round(_): return RATE
            @filch.Filch().task
            def task():
                {}
                return {}, "tasks" in sys.modules
        """
        cases = [
            ("", "getattr(sys.modules[__name__], 'round')(2)", True),
            ("", "vars(sys.modules.get(__name__))['RATE']", True),
            ("", "getattr(importlib.import_module(__name__), 'RATE')", True),
            ("", "[eval(text) for text in ['round(2)']][0]", True),
            ("@dataclasses.dataclass\n                class Row: a: int", "Row(7).a", True),
            ("class Row(typing.NamedTuple): a: int", "logging.getLogger(__name__) and eval('a', {'a': Row(7).a})", False),
        ]
        for first, value, is_imported in cases:
            with self.subTest(value):
                change = "tasks.RATE = 7; " * ("Row" not in value)
                self.check(f"import tasks; {change}print(*tasks.task.delay().get())", f"7 {is_imported}\n", tasks=module.format(first, value))

    def test_a_variable_with_the_spec_of_a_library_travels(self):
        conf = "import importlib.util, json\nHAS = dict(json=importlib.util.find_spec('json'), rate=1)\ndef rate(): return HAS['rate']"
        self.check("import conf, filch; conf.HAS['rate'] = 2; print(filch.Executor().submit(conf.rate).result())", "2\n", conf=conf)

    def test_an_inner_function_of_an_installed_program_has_its_present_variables(self):
        tool = """
            import filch
            CONFIG = {}
            def main():
                def work(): return CONFIG["rate"]
                with filch.Executor(1) as pool:
                    for CONFIG["rate"] in 1, 2, 3: print(pool.submit(work).result())
        """
        text = "import os, sys; sys.path.append(os.path.join(sys.path[0], 'site-packages')); import tool; tool.main()"
        self.check(text, "1\n2\n3\n", **{"site-packages/tool": tool})

    def test_an_installed_package_calls_its_tasks_and_makes_some_later(self):
        files = {
            "site-packages/shop/__init__": "",
            "site-packages/shop/tasks": "import filch\napp = filch.Filch()\n@app.task\ndef mail(n): return n",
            "site-packages/shop/helpers": "from .tasks import mail\ndef notify(n): return mail.delay(n).id",
            "site-packages/rates": """
                RATE, BASE = 1, 0
                def rate(): return RATE + BASE
                def register(app):
                    @app.task()
                    def task():
                        global RATE
                        RATE = 7
                        return rate()
                    return task
            """,
        }
        head = "import os, sys; sys.path.append(os.path.join(sys.path[0], 'site-packages')); import filch, rates; from shop import helpers, tasks\n"
        with self.subTest("a helper calls a task"):
            self.check(head + "print(tasks.app.result(tasks.app.task(lambda: helpers.notify(3)).delay().get()).get())", "3\n", **files)
        with self.subTest("a task that is made after the import has the variables of its module"):
            self.check(head + "task = rates.register(tasks.app); rates.BASE = 10; print(task.delay().get())", "17\n", **files)

    def test_a_task_of_an_installed_factory_has_what_was_set_before(self):
        shop = """
            import filch, types
            settings, CONFIG, RATE = types.SimpleNamespace(rate=1), dict(rate=1), int("1")
            def listed(*values): return list(values)
            def create(rate):
                global RATE
                settings.rate = CONFIG["rate"] = RATE = rate
                return filch.Filch().task(lambda: listed(settings.rate, CONFIG["rate"], RATE))
        """
        text = "import os, sys; sys.path.append(os.path.join(sys.path[0], 'site-packages')); import shop; print(shop.create(7).delay().get())"
        self.check(text, "[7, 7, 7]\n", **{"site-packages/shop": shop})

    def test_an_installed_module_with_tasks_is_the_users_on_workers_too(self):
        text = """
            import os, sys; sys.path.append(os.path.join(sys.path[0], "site-packages"))
            import filch, shop
            os.environ["SHOP_" + "MODE"] = "test"
            with filch.Executor(1) as pool:
                for shop.RATES["eu"] in 1, 2, 3: print(pool.submit(shop.price).result())
            shop.mode.delay().get()
        """
        shop = """
            import filch, functools, os
            app, RATES = filch.Filch(), {"eu": 1}
            @functools.cache
            def rate(): return RATES["eu"]
            def setting(name): return os.getenv("SHOP_" + name)
            @app.task
            def price(): return rate()
            @app.task
            def mode(): return setting("MODE")
        """
        done = self.run_program(text, nodes.Node(self, "--slots", "1").socket, **{"site-packages/shop": shop})
        with self.subTest("caches"):
            self.assertEqual(done.stdout.split(), ["1", "2", "3"], done.stderr)
        with self.subTest("environment"):
            self.assertIn("has looked for $SHOP_MODE", done.stderr)

    def test_a_coroutine_leaves_the_event_loop_of_its_worker_as_it_was(self):
        self.check(
            """
            import asyncio, filch
            def prepare(): asyncio.set_event_loop(asyncio.new_event_loop())
            def plain(): return asyncio.get_event_loop().run_until_complete(asyncio.sleep(0, 1))
            async def other(): return 2
            with filch.Executor(1, initializer=prepare) as pool:
                print([pool.submit(one).result() for one in (other, plain, other, plain)])
            """,
            "[2, 1, 2, 1]\n",
        )

    @unittest.skipIf(sys.version_info >= (3, 14), "policies are deprecated")
    def test_the_policy_has_the_loop_of_a_coroutine(self):
        self.check(
            """
            import asyncio, filch
            async def same(): return asyncio.get_event_loop_policy().get_event_loop() is asyncio.get_running_loop()
            print(filch.Executor().submit(same).result())
            """,
            "True\n",
        )

    def test_a_module_that_is_imported_for_what_it_registers_is_named(self):
        files = {
            "shop/__init__": "",
            "shop/rules": "import functools\n@functools.singledispatch\ndef kind(_): return 'any'",
            "shop/extra": "from .rules import kind\nkind.register(int, lambda _: 'int')",
            "shop/pages": "",
            "shop/views": "from . import rules\nROUTES = []",
        }
        tasks = """
            import filch, shop.pages
            from . import extra, rules, views
            ROUTES = views.ROUTES
            @filch.Filch().task
            def kind():
                {}
                return rules.kind(1)
        """
        for line, printed, told in ("", "any\n", ["`import extra` in line 3"]), ("from . import extra", "int\n", []):
            done = self.run_program("from shop import tasks; print(tasks.kind.delay().get())", **files, **{"shop/tasks": tasks.format(line)})
            self.assertEqual((done.stdout, re.findall(r"`import.*line \d+", done.stderr)), (printed, told), done.stderr)

    def test_who_lacks_the_setup_of_django_is_told_so(self):
        done = self.run_program(
            """
            import filch
            class AppRegistryNotReady(Exception): pass
            def orders(): raise AppRegistryNotReady
            filch.Filch().task(orders).delay().get()
            """
        )
        self.assertIn("call `django.setup()` in the function", done.stderr)

    def test_an_exception_has_a_text_without_its_part_that_cannot_travel(self):
        self.check(
            """
            import filch, formulas
            error = filch.Executor().submit(formulas.parse).exception()
            print(type(error).__name__, error)
            """,
            "FormulaError typo\n",
            formulas="""
            class Origin:
                line = 1
                def __reduce__(self): raise NotImplementedError
            class FormulaError(Exception):
                def __str__(self): return self.args[0] + (f" in {self.origin.line}" if self.origin else "")
            def parse():
                error = FormulaError("typo")
                error.origin = Origin()
                raise error
            """,
        )

    def test_an_exception_keeps_its_class_if_its_text_needs_what_cannot_travel(self):
        self.check(
            "import api, filch; print(type(filch.Executor().submit(api.fetch).exception()).__name__)",
            "ApiError\n",
            api="""
            import socket, types
            class ApiError(Exception):
                def __str__(self): return f"status {self.response.status}"
            def fetch():
                error = ApiError()
                error.response = types.SimpleNamespace(status=503, socket=socket.socket())
                raise error
            """,
        )

    def test_a_file_that_a_task_passes_on_is_not_lost(self):
        done = self.run_program(
            """
            import filch, pathlib
            app = filch.Filch()
            @app.task
            def read(file): return file.read_bytes()
            @app.task
            def write():
                for name in "given", "left": pathlib.Path(name).write_text(name)
                return read.delay(filch.File("given")).id
            print(app.result(write.delay().get()).get())
            """
        )
        self.assertEqual((done.stdout, re.findall(r"has written '(\w+)'", done.stderr)), ("b'given'\n", ["left"]), done.stderr)

    def test_the_cycles_of_earlier_calls_do_not_count_against_a_limit_of_memory(self):
        self.check(
            """
            import filch, gc, weakref
            class Cycle: pass
            left = []
            def work(_):
                gc.disable()
                kept = sum(one() is not None for one in left)
                cycle = Cycle()
                cycle.me, cycle.data = cycle, b"x" * (40 << 20)
                left.append(weakref.ref(cycle))
                return kept, len(left)
            print(*filch.Executor(memory="500MB").map(work, range(3), chunksize=3))
            """,
            "(0, 1) (0, 2) (0, 3)\n",
        )

    def test_an_import_that_misses_what_the_program_has_set_is_explained(self):
        self.check(
            """
            import filch, config
            config.X = 3
            import by_name, by_attribute, wrong
            for module in by_name, by_attribute, wrong:
                error = filch.Executor().submit(module.f).exception()
                print(type(error).__name__, "has set in config between its imports" in str(error.__cause__))
            """,
            "ImportError True\nAttributeError True\nAttributeError False\n",
            config="",
            by_name="from config import X\ndef f(): pass",
            by_attribute="import config\nY = config.X\ndef f(): pass",
            wrong="import config\ndef f(): config.Z",
        )

    def test_a_call_has_another_name_and_its_cancel_is_returned(self):
        self.check(
            """
            import time, filch
            result = filch.Filch().task(time.sleep).apply_async([3600], name="nap")
            result.revoke(terminate=True)
            print(type(result.get(propagate=False)).__name__)
            """,
            "CancelledError\n",
        )

    def test_an_earlier_ctrl_c_in_a_shell_cancels_nothing_at_its_end(self):
        self.check(
            """
            import pathlib, subprocess, sys
            mark = pathlib.Path(__file__).with_name("mark")
            typed = f'''
            raise KeyboardInterrupt
            import filch, pathlib, time
            r = filch.Filch().task(lambda: (time.sleep(0.2), pathlib.Path({str(mark)!r}).touch())).delay()
            '''
            subprocess.run([sys.executable, "-i"], input=typed, text=True, capture_output=True)
            print(mark.exists())
            """,
            "True\n",
        )

    def test_a_thread_calls_after_the_function_of_its_process_has_returned(self):
        self.check(
            """
            import multiprocessing, pathlib, threading, time, filch
            mark = pathlib.Path(__file__).with_name("mark")
            touch = filch.Filch().task(lambda path: (time.sleep(0.2), path.touch()))
            def late():
                threading.main_thread().join()
                touch.delay(mark)
            def target(before):
                [touch.delay(mark.with_name("other")) for _ in range(before)]
                threading.Thread(target=late).start()
            for before in 0, 1:
                process = multiprocessing.get_context("fork").Process(target=target, args=(before,))
                process.start()
                process.join()
                print(mark.exists())
                mark.unlink()
            """,
            "True\nTrue\n",
        )

    def test_callbacks_of_a_process_with_threads_reach_its_queue(self):
        self.check(
            """
            import multiprocessing, threading, time, filch
            def target(queue):
                global pool
                threading.Thread(target=threading.main_thread().join).start()
                queue.put("start")
                pool = filch.Executor()
                pool.submit(time.sleep, 0.3).add_done_callback(lambda _: queue.put("end"))
            context = multiprocessing.get_context("fork")
            queue = context.Queue()
            process = context.Process(target=target, args=(queue,))
            process.start()
            process.join()
            queue.put("over")
            print(*iter(queue.get, "over"))
            """,
            "start end\n",
        )

    def test_map_gives_all_results_before_an_exception_of_any_kind(self):
        self.check(
            """
            import asyncio, filch
            def check(n):
                if n == 1501: raise asyncio.CancelledError
                return n
            got = []
            with filch.Executor() as pool:
                try:
                    for n in pool.map(check, range(2000)): got.append(n)
                except asyncio.CancelledError:
                    print(len(got))
            """,
            "1501\n",
        )

    def test_a_result_that_only_workers_can_read_is_an_argument_like_any_other(self):
        self.check(
            """
            import os, filch
            app = filch.Filch()
            def made(n):
                if "FILCH_NODE" not in os.environ: raise ImportError("only workers have it")
                return bytes(n)
            class Index:
                def __init__(self, n): self.n, self.filler = n, bytes(n)
                def __reduce__(self): return made, (self.n,)
            class Long(Index):
                def __reduce__(self): return max, (Index(self.n), self.filler)
            build, size = app.task(lambda kind, n: kind(n)), app.task(lambda index, more=None: len(index))
            for kind, n in (Index, 10), (Long, 10_000), (Long, 3_000_000):
                ended = build.delay(kind, n)
                try: ended.get(propagate=False)
                except ImportError as raised: error = raised
                calls = size.delay(ended), size.delay(index=build.delay(kind, n)), size.delay(build.delay(kind, n), {1})
                print(*{call.get() for call in calls}, ended.status, "has succeeded" in error.__notes__[0])
            """,
            "10 SUCCESS True\n10000 SUCCESS True\n3000000 SUCCESS True\n",
        )

    def test_an_exception_that_only_workers_can_read_keeps_its_traceback(self):
        self.check(
            """
            import sys, types, filch
            def check(n):
                module = sys.modules.setdefault("".join(["ab", "sent"]), types.ModuleType("absent"))
                module.__file__ = "absent.py"
                exec("class Broken(Exception): __reduce__ = lambda self: (__import__, ('absent',))", vars(module))
                if n == 150: raise module.Broken("no picture")
            error = filch.Filch().task(check).delay(150).get(propagate=False)
            print(type(error).__name__, error, "in check" in str(error.__cause__))
            good = []
            try: good.extend(filch.Executor().map(check, range(200), chunksize=16))
            except filch.TaskFailed: print(len(good))
            """,
            "TaskFailed Broken: no picture True\n150\n",
        )

    def test_a_thread_that_a_call_has_left_costs_no_files(self):
        self.check(
            """
            import os, time, filch
            os.chdir(os.path.dirname(__file__))
            os.makedirs(project := os.path.abspath("project"))
            open("project/thesis", "w").close()
            def work(project):
                # What another thread may do between any two steps of the worker.
                listed = vars(os).setdefault("real_listdir", os.listdir)
                os.listdir = lambda path: os.chdir(project) or listed(path)
                open("scratch", "w").close()
                time.sleep(0.01)
            list(filch.Executor().map(work, [project] * 3, chunksize=3))
            print(os.path.exists("project/thesis"))
            """,
            "True\n",
        )

    def test_calls_that_are_one_task_do_not_take_it_for_their_key(self):
        self.check(
            """
            import os, filch
            def has_key(_): return "FILCH_TASK" in os.environ
            print(filch.Filch().task(has_key).delay(0).get(), *set(filch.Executor().map(has_key, range(100))))
            """,
            "True False\n",
        )

    @unittest.skipUnless(os.geteuid() == 0, "needs root")
    def test_a_link_of_another_user_sends_nothing_private(self):
        self.check(
            """
            import os, filch
            os.chdir(os.path.dirname(__file__))
            os.close(os.open("key", os.O_CREAT, 0o600))
            os.mkdir("in"), os.chmod("in", 0o777), os.symlink("../key", "in/a"), os.lchown("in/a", 54321, 54321)
            for path in "in", "in/a":
                try: filch.Filch().task(str).delay(filch.File(path)).get()
                except TypeError as error: print("link of another user" in str(error))
            """,
            "True\nTrue\n",
        )

    def test_a_new_inner_function_begins_with_its_own_data(self):
        self.check(
            """
            import filch
            other = filch.Executor()
            def by_default():
                return lambda todo=[1, 2, 3]: todo.pop()
            def by_cell():
                todo = [1, 2, 3]
                return lambda: todo.pop()
            for make in by_default, by_cell:
                seen = set()
                for _ in range(30):
                    with filch.Executor() as pool: seen.add(pool.submit(make()).result())
                print(seen)
            """,
            "{3}\n{3}\n",
        )

    def test_to_wait_for_a_call_is_not_to_look_at_its_error(self):
        done = self.run_program(
            """
            import asyncio, contextlib, os, time, filch
            go = os.path.join(os.path.dirname(__file__), "go")
            @filch.Filch().task
            def save(how):
                while not os.path.exists(go): time.sleep(0.01)
                raise ValueError("not saved: " + how)
            calls = late, awaited, listed, seen, heard = [*map(save.delay, ["late", "awaited", "listed", "seen", "heard"])]
            async def wait(call, timeout): await asyncio.wait_for(call, timeout)
            with contextlib.suppress(TimeoutError): late.get(0.01)
            with contextlib.suppress(asyncio.TimeoutError): asyncio.run(wait(awaited, 0.01))
            open(go, "w").close()
            list(filch.as_completed(calls))
            with contextlib.suppress(ValueError): seen.get()
            with contextlib.suppress(ValueError): asyncio.run(wait(heard, None))
            """
        )
        self.assertEqual({*re.findall(r"ValueError: not saved: (\w+)", done.stderr)}, {"late", "awaited", "listed"}, done.stderr)

    def test_options_may_be_numbers_of_numpy(self):
        text = """
            import filch, numpy
            one = numpy.int64(1)
            print(filch.Filch().task(abs, cpus=one, memory=one << 28, retries=one, copies=one).delay(-4).get())
        """
        self.check(text, "4\n")

    def test_options_count_however_they_are_written(self):
        self.check(
            """
            import functools, os, filch
            app = filch.Filch()
            read = app.task(lambda a, b: os.environ["MODE"] + a + b, env={"MODE": "m"}, gpus=0, on=None)
            with filch.Executor() as pool: print(*pool.map(functools.partial(read, "a"), "bc"), pool.submit(read, "d", "e").result())
            print(app.task(abs, requirements="numpy").options["requirements"])
            try: read.apply_async({"a": 1, "b": 2})
            except TypeError: print("refused")
            """,
            "mab mac mde\n('numpy',)\nrefused\n",
        )

    def test_an_option_counts_also_if_it_is_nothing_or_in_an_inner_task(self):
        self.check(
            """
            import functools, os, filch
            app = filch.Filch()
            def fail(path):
                with open(path, "a") as tries: tries.write("x")
                raise KeyError(os.path.getsize(path))
            once, plain, twice = app.task(retries=0)(fail), app.task(fail), app.task(retries=1)(fail)
            with filch.Executor(retries=2) as pool: print(pool.submit(once, __file__ + "1").exception(), pool.submit(plain, __file__ + "2").exception())
            print(app.task(functools.partial(twice, __file__ + "3")).delay().get(propagate=False))
            print(app.task(abs, on=(name for name in "ab")).options["on"])
            for wrong in ({"on": []}, {"timeout": -1}, {"timeout": 0}):
                try: app.task(abs, **wrong)
                except ValueError: print("refused")
            """,
            "1 3\n2\n('a', 'b')\n" + "refused\n" * 3,
        )

    @unittest.skipUnless(importlib.util.find_spec("joblib"), "joblib is not installed")
    def test_options_of_parallel_are_not_dropped(self):
        self.check(
            """
            import os, filch
            from joblib import Parallel, delayed, parallel_config
            def read(): return os.environ.get("A", "-") + os.environ.get("B", "-")
            with parallel_config(backend="filch", env={"A": "a"}):
                try: Parallel(2, env={"B": "b"})([delayed(read)()])
                except TypeError as error: print("parallel_config" in str(error), *Parallel(2)([delayed(read)()]))
            """,
            "True a-\n",
        )

    def test_what_is_empty_is_not_endless_and_no_success(self):
        self.check(
            """
            import functools, filch
            class Errors(Exception):
                def __len__(self): return 0
            @filch.Filch().task
            def fail(): raise Errors()
            with filch.Executor() as pool: print(list(pool.map(functools.partial(int), *zip(*[]), buffersize=1)))
            result = fail.delay()
            try: result.get()
            except Errors: print(result.status, type(result.result).__name__)
            for get in (fail.app.task(repr).delay([fail.delay()]).get, filch.Executor().submit(fail).result):
                try: get()
                except Errors: print("raised")
            """,
            "[]\nFAILURE Errors\nraised\nraised\n",
        )

    def test_what_a_coroutine_leaves_running_ends_with_it_and_is_named(self):
        done = self.run_program(
            """
            import asyncio, filch
            async def serve(log):
                try: await asyncio.sleep(3600)  # Without a timer, nothing would keep it from being collected.
                finally: log.append("ended")
            async def start():
                log = []
                asyncio.ensure_future(serve(log))
                await asyncio.sleep(0)
                return log
            with filch.Executor() as pool: print(pool.submit(start).result())
            """
        )
        self.assertEqual(done.stdout, "['ended']\n", done.stderr)
        self.assertIn("serve() was cancelled when start() returned", done.stderr)

    def test_a_package_brings_its_linked_directories_and_its_programs(self):
        self.check(
            """
            import os, subprocess, filch, shop
            os.symlink("../shared", shop.__path__[0] + "/common")
            os.chmod(shop.__path__[0] + "/tool.sh", 0o755)
            def use(): return os.listdir(shop.__path__[0] + "/common"), subprocess.check_output(shop.__path__[0] + "/tool.sh")
            print(filch.Executor().submit(use).result())
            """,
            "(['rule.txt'], b'ran\\n')\n",
            **{"shop/__init__.py": "", "shop/tool.sh": "#!/bin/sh\necho ran", "shared/rule.txt": ""},
        )

    def test_a_linked_directory_that_cannot_go_along_stops_no_call(self):
        for make in ('open(b"shared/\\xff", "w").close()', '[open(f"shared/{n}", "w").close() for n in range(1980)]'):
            done = self.run_program(
                f"""
                import os, filch, shop
                os.chdir(os.path.dirname(__file__))
                os.symlink("../shared", "shop/common")
                {make}
                print(filch.Executor().submit(lambda: shop.ONE).result())
                """,
                **{"shop/__init__.py": "ONE = 1", "shared/rule.txt": ""},
            )
            self.assertEqual(done.stdout, "1\n", done.stderr)
            self.assertIn("do not go along", done.stderr)

    def test_attributes_of_a_callable_object_hide_nothing_of_its_task(self):
        self.check(
            """
            import os, pathlib, filch
            class Job:
                def __init__(self): self.delay, self.note = 2, "kept"
                def __call__(self, n): return os.environ["A"] * n * self.delay
            task = filch.Filch().task(Job(), env={"A": pathlib.Path("a")})
            print(task.delay(1).get(), task.note)
            """,
            "aa kept\n",
        )

    def test_changes_inside_of_a_task_arrive_when_another_one_calls_it(self):
        self.check(
            """
            import functools, filch
            app = filch.Filch()
            weights = [2]
            inner = app.task(lambda n, weights=weights: n * weights[0])
            outer, bound = app.task(lambda: inner(1)), app.task(functools.partial(inner, 1))
            for weights[0] in (2, 5):
                print(outer.delay().get(), bound.delay().get())
            """,
            "2 2\n5 5\n",
        )

    def test_a_task_that_was_called_can_be_wrapped(self):
        self.check(
            """
            import functools, filch
            size = filch.Filch().task(abs)
            print(size.delay(-1).get(), filch.Executor().submit(functools.wraps(size)(lambda n: 2 * size(n)), -1).result())
            """,
            "1 2\n",
        )

    def test_variables_of_a_call_are_added_to_those_of_its_task(self):
        self.check(
            """
            import os, filch
            read = filch.Filch().task(lambda: os.environ["A"] + os.environ["B"], env={"A": "a", "B": "b"})
            print(read.apply_async(env={"B": "c"}).get(), read.delay().get())
            """,
            "ac ab\n",
        )

    def test_a_private_node_runs_the_calls_that_callbacks_make_at_the_end(self):
        self.check(
            """
            import atexit, pathlib, time
            mark = pathlib.Path(__file__).with_name("mark")
            atexit.register(lambda: print(mark.exists()))
            import filch
            app = filch.Filch()
            touch = app.task(lambda: (time.sleep(0.2), mark.touch()))
            app.task(time.sleep).delay(0.2).future.add_done_callback(lambda _: touch.delay())
            """,
            "True\n",
        )

    def test_an_exception_without_a_text_arrives(self):
        self.check(
            """
            import filch
            class Mute(Exception):
                def __str__(self): raise ValueError
            def fail(): raise Mute
            with filch.Executor(1) as pool: print(type(pool.submit(fail).exception()) is Mute)
            """,
            "True\n",
        )

    def test_a_note_comes_with_a_long_result_through_a_graph_and_with_an_error(self):
        tasks = """
            import filch, os, pathlib
            app, OUT = filch.Filch(), pathlib.Path(str(os.getpid()))
            def out(): return OUT
            @app.task
            def make(size): return out() and bytes(size)
            @app.task
            def count(data): return len(data)
        """
        for socket in None, nodes.Node(self).socket:
            for call, size in ("len(make.delay(3 << 20).get())", 3 << 20), ("count.delay(make.delay(9000)).get()", 9000), ("make.delay(-1).get()", None):
                with self.subTest(call, socket=socket):
                    done = self.run_program(f"from tasks import make, count; print({call})", socket=socket, tasks=tasks)
                    self.assertEqual(done.stdout, f"{size}\n" if size else "", done.stderr)
                    if size or sys.version_info >= (3, 11):
                        self.assertIn("another value than this program for tasks.OUT", done.stderr)

    def test_processes_of_a_function_of_a_module_have_what_the_program_has_set(self):
        lib = """
            import multiprocessing
            K = 1
            def times(x): return K * x
            def run():
                with multiprocessing.get_context("spawn").Pool(1) as pool: return pool.map(times, [2])
        """
        self.check("import filch, lib; lib.K = 5; print(filch.Executor().submit(lib.run).result())", "[10]\n", lib=lib)

    def test_a_setting_arrives_behind_a_wrapper_a_method_and_a_text(self):
        done = self.run_program(
            """
            from unittest import mock
            from filch import Executor
            import ways
            from ways import cached, add, total
            ways.RATE, _ = 2, add(2)
            for way in cached, lambda: cached(), ways.proxied, total, lambda: total(), ways.quoted:
                with Executor(1) as pool: print(pool.submit(way).result(), end="")
            for patch in mock.patch("ways.real", autospec=True), mock.patch("ways.real", (n for n in [1]).__next__):
                with patch, Executor(1) as pool: pool.submit(ways.calls).result()
            """,
            ways="""
            import functools, sys
            RATE = 1
            @functools.cache
            def cached(): return RATE
            proxy = functools.partial(cached)
            def proxied(): return proxy()
            class Sum:
                n = 0
                def add(self, n): self.n += n
                def total(self): return self.n
            _sum = Sum()
            add, total = _sum.add, _sum.total
            def quoted(): return sys._getframe().f_globals["x > @RATE".partition("@")[2]]
            def real(): pass
            def calls(): real()
            """,
        )
        self.assertEqual(done.stdout, "222222", done.stderr)
        self.assertRegex(done.stderr, "(?s)ways.real was wrapped.*ways.real was replaced, and workers have it as its file says")

    def test_programs_have_variables_of_their_own(self):
        socket = nodes.Node(self, "--slots", "1").socket
        text = """
            import os
            from filch import Filch
            seen, own = set(), os.getpid()
            put = Filch().task(lambda x: (seen.add(x), seen)[1])
            calls = [put.delay(own) for _ in range(10)]  # Each may need a new worker.
            print(all(call.get() == {own} for call in calls))
        """
        with futures.ThreadPoolExecutor() as threads:  # In one slot, at the same time.
            done = list(threads.map(lambda _: self.run_program(text, socket=socket), range(3)))
        self.assertEqual([(one.stdout, one.returncode) for one in done], [("True\n", 0)] * 3, done[0].stderr)

    def test_each_call_sees_classes_as_they_were_when_it_was_made(self):
        self.check(
            f"""
            import os, hooks
            from filch import Executor
            os.environ["FILCH_SOCKET"] = {str(nodes.Node(self, "--slots", "1").socket)!r}
            class Config:
                rate = 1
                class Net: depth = 1
            def main():
                class Local: rate, model = 1, None
                def load(): Local.model = "loaded"
                def train(): return Config.rate, Config.Net.depth, hasattr(Config, "more"), Local.rate, Local.model
                def evaluate(): return train()
                with Executor() as pool:
                    pool.submit(load).result()
                    print(pool.submit(train).result())
                    Config.rate = Config.Net.depth = Config.more = Local.rate = 2
                    print(pool.submit(evaluate).result())
                    Config.rate = Config.Net.depth = Local.rate = 1
                    del Config.more
                    print(pool.submit(train).result())
                    calls = []
                    for Config.rate in 1, 2, 3:
                        calls += [pool.submit(train) for _ in range(3)]
                    print([call.result()[0] for call in calls])
                    # So does one that reaches them through a module.
                    hooks.rate = lambda: Config.rate
                    def by_hook(): return hooks.rate()
                    calls = []
                    for Config.rate, function in (4, by_hook), (5, train), (4, by_hook):
                        calls.append(pool.submit(function).result())
                    print(calls[::2])
            main()
            """,
            """
            (1, 1, False, 1, 'loaded')
            (2, 2, True, 2, 'loaded')
            (1, 1, False, 1, 'loaded')
            [1, 1, 1, 2, 2, 2, 3, 3, 3]
            [4, 4]
            """,
            hooks="rate = None",
        )

    def test_a_script_that_runs_again_in_one_process(self):
        page = """
            model = None
            def load(): global model; model = "resnet"
            def price(x): return x * rate, model
            def computed(): return eval("rate")
            pool = cached(load)
            print(pool.submit(computed).result() if rate > 1 else 1, pool.submit(price, 100).result())
        """
        socket = nodes.Node(self, "--slots", "1").socket
        for place in "pages", "site-packages":  # The latter counts as installed.
            with self.subTest(place):
                self.check(
                    f"""
                    import os, runpy
                    from filch import Executor
                    pools = []
                    def cached(load):
                        if not pools: pools.append(Executor(initializer=load))
                        return pools[0]
                    for rate in 1, 2, 3:  # As Streamlit does.
                        runpy.run_path(os.path.dirname(__file__) + "/{place}/page.py", dict(rate=rate, cached=cached), "__main__")
                    """,
                    """
                    1 (100, 'resnet')
                    2 (200, 'resnet')
                    3 (300, 'resnet')
                    """,
                    socket=socket,
                    **{f"{place}/page.py": page},
                )

    def test_what_an_earlier_run_of_a_script_has_left_keeps_its_own_values(self):
        page = """
            model = None
            def load(): global model; model = "resnet"
            class Order:
                def price(self): return rate
            def quote(order): return rate, order and order.price(), model
            if not kept: kept.extend([Executor(initializer=load), Order()])
            pool, order = kept
            print(pool.submit(abs, 0).result() if rate == first else [pool.submit(quote, one).result() for one in (order, None)] if rate > 1 else 0)
        """
        for first in 0, 1:  # The run with the first call.
            self.check(
                f"""
                import os, runpy
                from filch import Executor
                kept = []
                for rate in 1, 2, 3:
                    runpy.run_path(os.path.dirname(__file__) + "/pages/page.py", dict(rate=rate, kept=kept, Executor=Executor, first={first}), "__main__")
                """,
                """
                0
                [(2, 1, 'resnet'), (2, None, 'resnet')]
                [(3, 1, 'resnet'), (3, None, 'resnet')]
                """,
                **{"pages/page.py": page},
            )

    def test_an_initializer_of_a_script_that_has_ended_is_named(self):
        done = self.run_program(
            """
            import os, runpy
            from filch import Executor
            Executor(initializer=runpy.run_path(os.path.dirname(__file__) + "/helpers.py", None, "__main__")["load"])
            """,
            helpers="def load(): pass",
        )
        self.assertIn("the initializer is of a script that has ended", done.stderr)

    def test_a_worker_keeps_few_copies_of_a_large_variable_that_changes(self):
        self.check(
            f"""
            import gc, os
            from filch import Executor
            os.environ["FILCH_SOCKET"] = {str(nodes.Node(self, "--slots", "1").socket)!r}
            class Table: data = None
            def copies(): return table and sum(type(one) is Table for one in gc.get_objects())
            with Executor() as pool:
                for n in range(12):
                    table = Table()
                    table.data = bytes([n]) * (12 << 20)
                    found = pool.submit(lambda: gc.collect() * 0 + copies()).result()
            print(found <= 4 or found)
            """,
            "True\n",
        )

    def test_a_program_that_is_run_in_variables_of_no_module(self):
        script = """
            from filch import Executor, Filch
            model, table = None, {}
            def load(): global model; model = "resnet"
            def price(x): return x * rate, table["rate"]
            def predict(): return model
            class Register:
                entries = 0
                def enter(self): type(self).entries += 1; return self.entries
            task = Filch().task(price)
            with Executor(1, initializer=load) as pool:
                for rate in 1, 2:
                    table["rate"] = rate
                    print(pool.submit(price, 10).result(), pool.submit(predict).result(), pool.submit(Register().enter).result())
            for rate in 3, 4: print(task.delay(10).get())
        """
        socket = nodes.Node(self, "--slots", "1").socket
        ways = {
            "profiled": "import runpy; sys.argv[1:] = '-o', os.devnull, file; runpy.run_module('cProfile', run_name='__main__')",
            "module": "import runpy; runpy.run_module('script', run_name='__main__')",
            "path": "import runpy; runpy.run_path(file)",
            "displaced": "page = types.ModuleType('__main__'); page.__file__ = file; exec(compile(open(file).read(), file, 'exec'), vars(page))",
        }
        for way, text in ways.items():
            with self.subTest(way):
                program = f"import os, sys, types; file = os.path.dirname(__file__) + '/script.py'; {text}"
                self.check(program, "(10, 1) resnet 1\n(20, 2) resnet 2\n(30, 2)\n(40, 2)\n", socket=socket, script=script)

    def test_changes_arrive_in_variables_that_were_given_to_exec(self):
        self.check(
            """
            from filch import Executor
            rate, first, second = 7, {"table": {}}, {"__name__": "__main__", "table": {"rate": 0}, "rate": 5}
            for variables in first, second:
                exec("def price(x): return x * rate, table['rate']", variables)
            def both(): return rate, other(10)
            other = second["price"]
            with Executor(1) as pool:
                for first["rate"], first["table"]["rate"] in (1, 1), (2, 1), (2, 2):
                    second["rate"] += 1
                    print(pool.submit(first["price"], 10).result(), pool.submit(both).result())
            """,
            """
            (10, 1) (7, (60, 0))
            (20, 1) (7, (70, 0))
            (20, 2) (7, (80, 0))
            """,
        )

    def test_a_patch_is_undone_in_the_module_that_imports_filch_first(self):
        tasks = """
            from filch import Filch
            def helper(): return "real"
            @Filch().task
            def ask(): return helper()
        """
        ways = {
            "imported": "import tasks",
            "loaded": "tasks = sys.modules['tasks'] = util.module_from_spec(util.find_spec('tasks')); tasks.__loader__.exec_module(tasks)",
        }
        socket = nodes.Node(self, "--slots", "1").socket
        for way, text in ways.items():
            with self.subTest(way):
                program = f"""
                    import sys
                    from importlib import util
                    from unittest import mock
                    {text}
                    with mock.patch.object(tasks, "helper", lambda: "fake"): print(tasks.ask.delay().get())
                    print(tasks.ask.delay().get())
                """
                self.check(program, "fake\nreal\n", socket=socket, tasks=tasks)

    def test_the_module_that_imports_filch_first_is_imported_anew_like_others(self):
        self.check(
            """
            import os, tasks
            with tasks.Executor(1) as pool: print(pool.submit(tasks.is_own).result())
            """,
            "True\n",
            tasks="""
            import os
            from filch import Executor
            process = os.getpid()
            def is_own(): return process == os.getpid()
            """,
        )

    def test_changes_arrive_in_modules_of_other_loaders(self):
        rewrite = """
            from importlib import machinery, util
            class AssertionRewritingHook:
                def find_spec(self, name, path=None, target=None):
                    if name == "checks":
                        return util.spec_from_file_location(name, machinery.PathFinder.find_spec(name).origin, loader=self)
                def create_module(self, spec): return None
                def exec_module(self, module): exec(compile(open(module.__file__).read(), module.__file__, "exec"), vars(module))
        """
        checks = """
            factor, table = int("1"), {}
            def scale(x): return x * factor, table
        """
        ways = {  # The latter as pytest does with `--import-mode=importlib`.
            "hook": "import checks",
            "_pytest.assertion.rewrite": "checks = sys.modules['checks'] = util.module_from_spec(util.find_spec('checks')); checks.__loader__.exec_module(checks)",
        }
        files = {"checks": checks, "hook": rewrite, "_pytest/__init__.py": "", "_pytest/assertion/rewrite.py": rewrite}
        for hook, text in ways.items():
            with self.subTest(hook):
                program = f"""
                    import sys, filch, {hook} as hook
                    from importlib import util
                    sys.meta_path.insert(0, hook.AssertionRewritingHook())
                    {text}
                    checks.factor, checks.table["a"] = 10, 1
                    with filch.Executor(1) as pool: print(pool.submit(checks.scale, 2).result())
                """
                self.check(program, "(20, {'a': 1})\n", **files)

    def test_classes_whose_module_is_no_text(self):
        self.check(
            """
            import odd
            from filch import Executor
            with Executor(1) as pool: print(pool.submit(odd.count).result())
            """,
            "3\n",
            odd="""
            class Proxy: __module__ = property(lambda self: "other")
            class Generator: __module__ = None
            class Below(Proxy): pass
            values = [Proxy(), Generator(), Below()]
            proxy, generator, _ = values
            def count(): return len(values) if Below else 0
            """,
        )

    def test_a_folder_beside_the_program_that_only_a_function_imports(self):
        self.check(
            """
            from filch import Executor
            def rate():
                import os, shop.rates
                return shop.rates.RATE, os.path.exists(os.path.dirname(shop.rates.__file__) + "/../other")
            with Executor(1) as pool: print(pool.submit(rate).result())
            """,
            "(19, False)\n",
            **{"shop/rates.py": "RATE = 19", "other/rates.py": ""},
        )

    def test_a_subpackage_that_is_a_link(self):
        self.check(
            """
            import os
            here = os.path.dirname(__file__)
            for link, place in {"shop/rates": "../else/where", "else/where/shop": "../../shop", "shop/itself": "."}.items():
                os.symlink(place, f"{here}/{link}")
            import shop.rates
            from filch import Executor
            def rate(): return shop.rates.RATE
            with Executor(1) as pool: print(pool.submit(rate).result())
            """,
            "19\n",
            **{"shop/__init__.py": "", "else/where/__init__.py": "RATE = 19"},
        )

    def test_modules_of_a_package_that_is_run_stay_in_it(self):
        main = """
            import config, multiprocessing, random
            from filch import Executor
            def rates():
                import importlib.util, later
                from . import config as own
                return config.RATE, own.RATE, later.RATE, random.Random(1).randint(5, 5), importlib.util.find_spec("inner")
            with Executor() as pool: print(pool.submit(rates).result())
        """
        files = {"shop/__init__.py": "", "shop/config.py": "RATE = 7", "shop/inner.py": "", "shop/random.py": main, "shop/__main__.py": main}
        for module in "shop", "shop.random":
            with self.subTest(module):
                self.check("", "(19, 7, 3, 5, None)\n", module=module, config="RATE = 19", later="RATE = 3", **files)

    def test_a_file_does_not_take_the_place_of_another_module_of_its_name(self):
        self.check(
            """
            import importlib.util, os, sys
            here = os.path.dirname(__file__)
            sys.path.insert(0, here + "/first")
            import config
            from filch import Executor
            sys.modules["plugin"] = importlib.util.module_from_spec(importlib.util.spec_from_file_location("plugin", here + "/plugins/colorsys.py"))
            def look():
                import colorsys
                return config.RATE, hasattr(colorsys, "rgb_to_hsv")
            with Executor() as pool: print(look(), pool.submit(look).result())
            """,
            "(19, True) (19, True)\n",
            **{"config": "RATE = 7", "first/config.py": "RATE = 19", "plugins/colorsys.py": "", "config.first.py": ""},
        )

    def test_modules_whose_names_begin_with_filch(self):
        self.check(
            """
            import os, sys
            sys.path.append(os.path.dirname(__file__) + "/far")
            import filch_tasks
            from filch import Executor
            with Executor() as pool: print(pool.submit(filch_tasks.double, 100).result())
            """,
            "200\n",
            **{"far/filch_tasks.py": "def double(x): return 2 * x", "filch_sought": "raise SystemExit('a worker has its own')"},
        )

    def test_each_run_imports_its_modules_anew(self):
        socket = nodes.Node(self, "--slots", "1").socket
        with tempfile.TemporaryDirectory() as directory:
            price = "import os, sys\nprice = float(open(os.environ['PRICES']).read()), sys.argv[1:]\ndef get(): return price"
            program = "from filch import Executor\nimport price\nwith Executor(1) as pool: print(pool.submit(price.get).result())"
            pathlib.Path(directory, "price.py").write_text(price)
            main, prices = pathlib.Path(directory, "program.py"), pathlib.Path(directory, "prices")
            main.write_text(program)
            env = {**os.environ, "FILCH_SOCKET": str(socket), "PRICES": str(prices)}
            for day in ("1", "2"):
                prices.write_text(day)
                done = subprocess.run([sys.executable, main, day], capture_output=True, text=True, timeout=120, env=env)
                self.assertEqual(done.stdout, f"({day}.0, ['{day}'])\n", done.stderr)

    def test_a_run_finds_nothing_that_an_earlier_one_has_left_in_a_library(self):
        socket = nodes.Node(self, "--slots", "1").socket
        text = """
            import jobs
            from filch import Executor
            with Executor() as pool: print(pool.submit(jobs.handlers).result())
        """
        jobs = """
            import logging
            log = logging.getLogger("jobs")
            log.addHandler(logging.NullHandler())
            def handlers(): return len(log.handlers)
        """
        for _ in range(2):
            self.check(text, "1\n", socket=socket, jobs=jobs)

    def test_the_processes_of_a_program_share_a_worker_and_keep_their_settings(self):
        self.check(
            """
            import multiprocessing, os
            def serve(rate, answers):
                import filch, settings  # Only now, as the processes of a web server do.
                settings.rate = rate
                answers.put(filch.Executor().submit(settings.read).result())
            if __name__ == "__main__":
                seen = []
                for rate, how in enumerate(["fork", "fork", "spawn", "forkserver"]):
                    context = multiprocessing.get_context(how)
                    answers = context.Queue()
                    context.Process(target=serve, args=(rate, answers)).start()
                    seen.append(answers.get(timeout=60))
                rates, workers = zip(*seen)
                print(rates, len(set(workers)))
            """,
            "(0, 1, 2, 3) 1\n",
            socket=nodes.Node(self, "--slots", "1").socket,
            settings="import os\nrate = None\ndef read(): return rate, os.getpid()",
        )

    def test_a_process_hears_that_its_worker_has_imported_a_module_for_another_one(self):
        text = """
            import multiprocessing, os, sys
            def serve(rate, env):
                os.environ["SHOP_RATE"] = rate
                import filch, settings
                with filch.Executor(env=env) as pool: print(pool.submit(settings.read).result(), file=sys.stderr)
            for args in ("1", {}), ("1", {}), ("2", {}), ("2", {"RELEASE": "2"}):
                process = multiprocessing.get_context("fork").Process(target=serve, args=args)
                process.start(), process.join()
        """
        settings = "import os\nRATE = os.environ['SHOP_RATE']\ndef read(): return RATE"
        done = self.run_program(text, nodes.Node(self, "--slots", "1").socket, settings=settings)
        self.assertRegex(done.stderr, r"^1\n1\nfilch: workers have another value than this program for settings.RATE: .*\n1\n2\n$")

    def test_each_initializer_has_workers_of_its_own(self):
        self.check(
            """
            import db
            from filch import Executor
            a, b, c = (Executor(1, initializer=db.connect, initargs=(name,)) for name in "ABC")
            print([pool.submit(db.query).result() for pool in (a, b, a)], Executor(1).submit(db.query).result())
            """,
            "['A', 'B', 'A'] None\n",
            db="""
            url = None
            def connect(to): global url; url = to
            def query(): return url
            """,
        )

    def test_changed_variables_arrive(self):
        self.check(
            """
            from filch import Executor, Filch
            app, pool = Filch(), Executor(1)
            rate, options = 1, {"add": 0}
            class Config: more = 0
            def helper(x): return x * rate + options["add"] + Config.more
            @app.task
            def f(x): return helper(x)
            def g(x): return helper(x)
            def show(): print(f.delay(1).get(), pool.submit(g, 1).result(), *pool.map(g, [1]))
            show()
            rate = 2
            show()
            options["add"] = 10
            show()
            Config.more = 100
            show()
            def helper(x): return -x
            show()
            """,
            "1 1 1\n2 2 2\n12 12 12\n112 112 112\n-1 -1 -1\n",
        )

    @unittest.skipUnless(importlib.util.find_spec("IPython"), "SKIP: needs IPython")
    @unittest.skipIf(sys.version_info < (3, 11), "its IPython resets the variables of a module")
    def test_what_autoreload_changes_arrives(self):
        text = """
            import os, pathlib
            from IPython import InteractiveShell
            place = pathlib.Path(__file__).parent
            os.environ["IPYTHONDIR"] = str(place / ".ipython")
            run, file = InteractiveShell.instance().run_cell, place / "lib.py"
            def edit(old, new):
                later = file.stat().st_mtime + 2
                file.write_text(file.read_text().replace(old, new))
                os.utime(file, (later, later))
                run("show()")
            for cell in %r: run(cell)
            run("import lib; pool, task = filch.Executor(), filch.Filch().task(lambda: lib.price())")
            run("def show(): print(lib.price(), task.delay().get(), pool.submit(lib.price).result(), pool.submit(lib.Shop().price).result())")
            run("show()")
            edit("10", "20")
            run("lib.TAX = 5")
            edit("20", "30")
            run("%%autoreload 0")
            edit("30", "40")
            run("print(pool.submit(lambda: lib.price()).result())")
        """
        lib = "TAX = 0\ndef price(): return 10 + TAX\nclass Shop:\n    def price(self): return 10 + TAX"
        cells = ["import filch", "%load_ext autoreload\n%autoreload 2"]
        for first in cells, cells[::-1]:
            self.check(text % first, "10 10 10 10\n20 20 20 20\n35 35 35 35\n35 35 35 35\n35\n", lib=lib)

    def test_arguments_have_modules_that_were_imported_or_reloaded_after_the_first_call(self):
        self.check(
            """
            import importlib, pathlib, sys
            from filch import Filch
            price = Filch().task(lambda shop: shop and shop.price())
            price.delay(None).get()
            sys.path.append(str(pathlib.Path(__file__).with_name("far")))
            import lib
            print(price.delay(lib.Shop()).get())
            pathlib.Path(lib.__file__).write_text("class Shop:\\n    def price(self): return 200")
            importlib.reload(lib)
            print(price.delay(lib.Shop()).get())
            """,
            "1\n200\n",
            **{"far/lib.py": "class Shop:\n    def price(self): return 1"},
        )

    def test_a_function_among_the_arguments_shares_what_it_has_imported_by_name(self):
        self.check(
            """
            import filch, settings
            from settings import config
            print(filch.Filch().task(lambda f: f()).delay(lambda: config is settings.config).get())
            """,
            "True\n",
            settings="config = {}",
        )

    def test_calls_see_the_variables_of_their_time(self):
        self.check(
            """
            from filch import Executor
            def f(): return n
            with Executor() as pool:
                calls = []
                for n in range(20):
                    calls.append(pool.submit(f))
                print([call.result() for call in calls] == list(range(20)))
            """,
            "True\n",
        )

    def test_functions_of_the_standard_library(self):
        self.check(
            """
            import functools, multiprocessing, sys
            from functools import cache
            from random import randint, random
            from filch import Executor
            def draw(n): return random(), randint(1, 10**9)
            @cache
            def fib(n): return n if n < 2 else fib(n - 1) + fib(n - 2)
            def use(n): return fib(n), fib.cache_info().misses
            def square(x): return x * x
            def inside(n):
                with multiprocessing.get_context("fork").Pool(2) as pool:
                    return pool.map(square, range(n))
            with Executor() as pool:
                print(len(set(pool.map(draw, range(20), chunksize=1))))
                print(len({pool.submit(random).result() for _ in range(8)}))
                print(pool.submit(fib, 30).result(), pool.submit(inside, 4).result())
            with Executor(1, name="one") as pool:
                print(pool.submit(use, 30).result(), pool.submit(use, 31).result())
            """,
            "20\n8\n832040 [0, 1, 4, 9]\n(832040, 31) (1346269, 32)\n",
        )

    def test_classes_of_results_stay_the_programs_own(self):
        self.check(
            """
            from filch import Filch
            factor = 1
            class Point:
                def __init__(self, x): self.x = x
                def scaled(self): return self.x * factor
            point = Filch().task(lambda: Point(3)).delay().get()
            factor = 5
            print(type(point) is Point, point.scaled())
            """,
            "True 15\n",
        )

    def test_the_environment_of_the_program(self):
        self.check(
            """
            import os, time
            from filch import Filch
            os.environ["DATABASE"] = "pg://x"
            f = Filch().task(lambda: (os.environ.get("DATABASE"), os.environ["HOME"] == home, time.tzname))
            home = os.environ["HOME"]
            for database in "pg://x", "pg://y":
                os.environ["DATABASE"] = database
                print(f.delay().get() == (database, True, time.tzname))
            del os.environ["DATABASE"]
            print(f.delay().get()[0])
            """,
            "True\nTrue\nNone\n",
        )

    def test_variables_of_the_environment_that_have_not_travelled_are_named(self):
        done = self.run_program(
            """
            import os, settings, shutil, string, sys
            from filch import Executor
            for name in "currency", "tax", "rate", "data", "logs": os.environ["SHOP_" + name.upper()] = "secret"
            os.environ["columns".upper()] = "7"
            def tax(): return os.getenvb(b"SHOP_" + b"tax".upper())
            def rate(): return float(settings.get("rate"))
            def fine(): return settings.get("nothing"), shutil.get_terminal_size().columns
            def data(path): return os.path.expandvars(path)
            def logs(path): return string.Template(path).safe_substitute(os.environ, other="")
            with Executor(env={"SLOT": "{%}"}) as pool:
                for function in data, logs: pool.submit(function, "$SHOP_" + function.__name__.upper()).result()
                print(pool.submit(settings.get, "currency").result(), pool.submit(tax).result())
                print(sys.version_info < (3, 11) or "$SHOP_" + "rate".upper() in str(pool.submit(rate).exception().__cause__))
                pool.submit(fine).result()
            """,
            socket=nodes.Node(self, "--slots", "1").socket,
            settings="import os\ndef get(name): return os.environ.get('SHOP_' + name.upper())",
        )
        self.assertEqual(done.stdout, "None None\nTrue\n", done.stderr)
        said = [line.partition(",")[0] for line in done.stderr.splitlines()]
        sought = [f"filch: {name}() has looked for $SHOP_{what}" for name, what in (("data", "DATA"), ("logs", "LOGS"), ("get", "CURRENCY"), ("tax", "TAX"))]
        self.assertEqual(said, ["filch: env['SLOT'] keeps its {%}", *sought])

    def test_calls_come_from_threads_that_end(self):
        self.check(
            """
            import threading
            from filch import Executor, Filch
            pool, task = Executor(), Filch().task(abs)
            def call(n): print(pool.submit(abs, -n).result(), task.delay(-n).get())
            for n in range(4):
                thread = threading.Thread(target=call, args=(n,))
                thread.start()
                thread.join()
            """,
            "0 0\n1 1\n2 2\n3 3\n",
        )

    def test_tracebacks_show_the_functions_lines(self):
        done = self.run_program(
            """
            import inspect, pathlib
            from filch import Filch
            app = Filch()
            def bad(): return 1 / 0  # here
            print(app.task(lambda: inspect.getsource(bad)).delay().get())
            app.task(bad).delay().get()
            """
        )
        self.assertIn("# here", done.stdout)
        self.assertRegex(done.stderr, r'program.py", line 5, in bad\n +def bad.*# here')

    def test_modules_with_their_data_files(self):
        self.check(
            """
            import bare.module, near, package
            from filch import Executor
            with Executor() as pool:
                print(pool.submit(bare.module.double, 4).result())
                print(pool.submit(near.read).result(), pool.submit(package.read).result())
                try:
                    pool.submit(package.missing).result()
                except FileNotFoundError as error:
                    print("missing:", error)
            """,
            "8\nnear page inside\nmissing: [Errno 2] No such file or directory: 'no/such/file'\n",
            near="""
            import pathlib
            here = pathlib.Path(__file__).parent
            def read(): return (here / "data.txt").read_text() + " " + open(here / "templates/page.html").read()
            """,
            **{
                "bare/module": "def double(x): return 2 * x",
                "data.txt": "near", "templates/page.html": "page", "package/data.txt": "inside",
                "package/__init__": """
                from importlib import resources
                def read(): return (resources.files(__name__) / "data.txt").read_text()
                def missing():
                    error = FileNotFoundError(2, "No such file or directory", "no/such/file")
                    error.lock = __import__("threading").Lock()
                    raise error
                """,
            },
        )

    def test_who_changes_a_data_file_is_told(self):
        self.check(
            """
            import contextlib, io, near, warnings
            from filch import Executor
            warnings.simplefilter("ignore")
            with Executor() as pool, contextlib.redirect_stderr(io.StringIO()) as said:
                print(pool.submit(near.read).result(), said.tell())
                near.file.write_text("a new one")
                while not said.tell():
                    pool.submit(near.read).result()
                pool.submit(near.read).result()
                print(said.getvalue().count("data.txt has changed"))
            """,
            "old 0\n1\n",
            near="import pathlib\nfile = pathlib.Path(__file__).with_name('data.txt')\ndef read(): return file.read_text()",
            **{"data.txt": "old"},
        )

    def test_variables_that_code_does_not_name_are_never_old(self):
        self.check(
            """
            import settings
            from filch import Executor
            def named(): return rate
            def evaluated(text): return eval(text)
            def looked_up(name): return globals()[name]
            def of_module(name): return getattr(settings, name, None)
            with Executor() as pool:
                call = lambda *args: pool.submit(*args).result()
                print(call(evaluated, "0"), call(of_module, "more"))
                rate = 1
                call(named)
                for rate in 2, 3:
                    settings.limit = settings.more = 10 * rate
                    print(call(evaluated, "rate"), call(settings.get, "limit"), call(of_module, "more"))
                rate = 4
                print(call(looked_up, "rate"))
            """,
            "0 None\n2 20 20\n3 30 30\n4\n",
            settings="limit = 1\ndef get(name): return globals()[name]",
        )

    def test_queries_of_a_database_are_not_asked(self):
        self.check(
            """
            import filch, shop
            print(filch.Executor(1).submit(shop.double, 4).result())
            """,
            "8\n",
            shop="""
            import django
            class Sold(django.QuerySet): pass
            query, sold = django.QuerySet(), [Sold()]
            def double(x): return 2 * x if query and sold else None
            """,
            **{
                "django/__init__": """
                class QuerySet:
                    def __reduce__(self):
                        print("asked")
                        return QuerySet, ()
                """
            },
        )

    def test_a_pool_prints_what_its_functions_print(self):
        done = self.run_program(
            """
            import sys
            from filch import Executor, Filch
            def say(x): print("out", x); print("err", x, file=sys.stderr)
            with Executor(1) as pool:
                list(pool.map(say, [1, 2], chunksize=1))
                pool.submit(say, 3).result()
                task = Filch().task(say)
                pool.submit(task, 4).result()
            task.delay(5).get()
            """
        )
        self.assertEqual((done.stdout, done.stderr), ("out 1\nout 2\nout 3\nout 4\n", "err 1\nerr 2\nerr 3\nerr 4\n"))

    def test_what_functions_print_is_not_tied_to_the_cell_of_the_first_call(self):
        """ipykernel 6 wraps `Thread.run` in this way."""
        self.check(
            """
            import sys, threading, types
            from filch import Executor
            thread, run, shown = threading.local(), threading.Thread.run, []
            def tied(self): thread.cell = "first"; run(self)
            threading.Thread.run = tied
            sys.stdout = types.SimpleNamespace(write=lambda text: shown.append((getattr(thread, "cell", "running"), text)), flush=int)
            with Executor(1) as pool: pool.submit(print, "hello").result()
            print([cell for cell, _ in shown], file=sys.__stdout__)
            """,
            "['running']\n",
        )

    def test_what_functions_print_is_not_lost_without_a_word(self):
        self.check(
            r"""
            import errno, io, os, sys
            from filch import Executor
            with Executor() as pool:
                sys.stdout = io.TextIOWrapper(io.BytesIO(), "ascii")
                pool.submit(os.write, 1, "5 \u20ac ".encode()).result()
                pool.submit(os.write, 1, b"\x89PNG").result()
                print(sys.stdout.buffer.getvalue(), file=sys.__stdout__)
                sys.stdout = io.TextIOWrapper(open("/dev/full", "wb", 0))
                print(errno.errorcode.get(getattr(pool.submit(print, "row").exception(), "errno", 0)), file=sys.__stdout__)
                reader, writer = os.pipe()
                os.close(reader)
                sys.stdout = io.TextIOWrapper(open(writer, "wb", 0))
                print(pool.submit(print, "row").exception(), file=sys.__stdout__)
            sys.stdout = sys.__stdout__
            """,
            r"""
            b'5 \\u20ac \x89PNG'
            ENOSPC
            [Errno 32] Broken pipe
            """,
        )

    def test_functions_print_as_much_as_they_like(self):
        self.check(
            r"""
            import io, os, sys
            from filch import Executor
            with Executor() as pool:
                sys.stdout, sys.stderr = (io.TextIOWrapper(io.BytesIO()) for _ in range(2))
                pool.submit(lambda: print("x" * 20_000_000)).result()
                pool.submit(os.write, 2, b"\x89PNG").result()
                print(len(sys.stdout.buffer.getvalue()), sys.stderr.buffer.getvalue(), file=sys.__stdout__)
            sys.stdout, sys.stderr = sys.__stdout__, sys.__stderr__
            """,
            "20000001 b'\\x89PNG'\n",
        )

    def test_files_that_nobody_would_see_are_named(self):
        done = self.run_program(
            """
            from filch import Executor, File, Filch
            def write(name): open(name, "w").close()
            def give(name): write(name); return File(name)
            Filch().task(write).delay("one.txt").get()
            with Executor() as pool:
                list(pool.map(write, ["two.txt", "three.txt"]))
                print(pool.submit(give, "four.txt").result().name)
            """
        )
        self.assertEqual((done.stdout, done.stderr.count("\n")), ("four.txt\n", 1), done.stderr)
        self.assertIn("write() has written 'one.txt' into the directory of its call", done.stderr)

    def test_who_changes_what_is_too_large_to_be_compared_is_told(self):
        done = self.run_program(
            """
            import filch
            filch._imports.LARGEST = 1 << 21
            import tables
            tables.data[0] = 1
            print(filch.Executor(1).submit(tables.get).result())
            """,
            tables="data = bytearray(1 << 22)\ndef get(): return data[0]",
        )
        self.assertEqual(done.stdout, "0\n", done.stderr)
        self.assertIn("tables.data has more than 1 GiB, so what changes inside of it does not reach", done.stderr)

    def test_files_that_have_not_travelled_are_named(self):
        done = self.run_program(
            """
            import glob, os, pathlib, tempfile
            import near
            from filch import Executor, File
            os.chdir(os.path.dirname(os.path.abspath(__file__)))
            def some(): return glob.glob("data/*.csv")
            def all(): return glob.glob("*.txt")
            def exists(): return os.path.exists("notes.txt")
            def walk(): return [*os.walk("data")]
            def listed(): return os.listdir(".")
            def is_dir(): return pathlib.Path("data").is_dir()
            def found(): return [*pathlib.Path().glob("*.txt")]
            def read():
                try: return open("notes.txt").read()
                except OSError: return None
            def fine(file):
                tempfile.NamedTemporaryFile().close()
                os.makedirs("data/new")
                seen = sorted(os.listdir(".")), os.path.exists("nowhere"), glob.glob("*.png"), os.path.exists("/etc/nothing"), near.own()
                here = os.getcwd()
                os.mkdir("gone"); os.chdir("gone"); os.rmdir("../gone")
                assert os.listdir("/") and not os.path.exists("a\\0b")
                os.chdir(here)
                return File("data"), seen, open(file).read()
            def fail(): return min(glob.glob("*.txt"))
            with Executor(1) as pool:
                error = pool.submit(fail).exception()
                print("\\n".join(getattr(error, "__notes__", ["looked for '*.txt'"])))
                for f in some, all, exists, walk, listed, is_dir, found, read, near.far: assert not pool.submit(f).result(), f
                print(*pool.submit(fine, File("notes.txt")).result()[1:])
            """,
            near="""
            import pathlib
            here, folder = pathlib.Path(__file__).parent, "da" + "ta"
            def own(): return (here / "near.txt").exists()
            def far(): return list((here / folder).glob("*.csv"))
            """,
            **{"data/a.csv": "1", "notes.txt": "few", "near.txt": "near"},
        )
        first, *rest = done.stdout.splitlines()
        self.assertIn("looked for '*.txt'", first)
        self.assertEqual(rest[-1], "(['data', 'filch-files'], False, [], False, True) few", done.stderr)
        said = [line.split(" has looked for ") for line in done.stderr.splitlines()]
        self.assertEqual([name for name, *_ in said], [f"filch: {name}()" for name in "some all exists walk listed is_dir found read far".split()])
        self.assertIn("'data/*.csv', which is not there: functions run in a directory of their own. Pass filch.File('data')", said[0][1])

    def test_detached_calls_on_a_private_node_are_said_to_end_with_it(self):
        done = self.run_program("import filch; print(filch.Filch(detached=True).task(abs).delay(-1).get())")
        self.assertEqual(done.stdout, "1\n", done.stderr)
        self.assertIn("end with this program, for no node runs here", done.stderr)

    def test_a_function_may_remove_its_directory(self):
        done = self.run_program(
            """
            import filch, os, time
            def tidy(n):
                os.rmdir(os.getcwd())
                time.sleep(0.01)
                return bytes(n)
            with filch.Executor(1) as pool:
                print(len(pool.submit(tidy, 5_000_000).result()), [*map(len, pool.map(tidy, range(4), chunksize=4))])
            """
        )
        self.assertEqual((done.stdout, done.stderr), ("5000000 [0, 1, 2, 3]\n", ""))

    def test_a_call_that_the_private_node_cannot_run_ends(self):
        done = self.run_program(
            """
            import filch
            app = filch.Filch()
            unheard, asked = app.task(on="nowhere")(abs).delay(-1), app.task(gpus=99)(len).delay("")
            for call in app.task(abs).delay(asked), asked:
                try: call.get()
                except filch.NodeError as error: print("`filch up`" in str(error))
            with filch.Executor(1, gpus=99) as pool: calls = [pool.submit(abs, n) for n in range(100)]
            print(all("too few GPUs" in str(call.exception()) for call in calls))
            """
        )
        self.assertEqual((done.stdout, done.returncode), ("True\nTrue\nTrue\n", 0), done.stderr)

    def test_who_writes_into_a_given_file_is_told(self):
        done = self.run_program(
            """
            import functools, os, pathlib
            from filch import Executor, File
            def reads(folder): return len(os.listdir(folder))
            def returns(folder): pathlib.Path(folder, "kept").write_text("x"); return File(folder)
            def fails(folder): pathlib.Path(folder, "half").write_text("x"); raise ValueError
            def writes(name, folder): pathlib.Path(folder, name).write_text("x")
            with Executor(1) as pool:
                for one in returns, fails, reads, functools.partial(writes, "lost"):
                    pool.submit(one, File(pathlib.Path(__file__).with_name("out"))).exception()
            """,
            **{"out/old.txt": "1"},
        )
        self.assertEqual(done.stderr, "filch: writes() has written to 'out/lost' in its copy of a File: your program does not see that. Return the File\n")

    def test_who_writes_into_a_global_file_is_told(self):
        text = """
            import pathlib, filch
            OUT = filch.File(pathlib.Path(__file__).with_name("out"))
            filch.Executor().submit(lambda: pathlib.Path(OUT, "lost").write_text("x")).result()
        """
        self.assertIn("has written to 'out/lost' in its copy of a File", self.run_program(text, **{"out/old.txt": "1"}).stderr)

    def test_a_failure_in_a_map_costs_its_neighbours_nothing(self):
        text = """
            import sys, filch
            def convert(n, odd):
                print(n, file=sys.stderr)
                return __import__("nowhere") if n == odd else n
            for odd in 0, 2:
                try:
                    for n in filch.Executor().map(convert, range(4), [odd] * 4, chunksize=4): print(n)
                except ModuleNotFoundError: print("lacks")
        """
        done = self.run_program(text)
        self.assertEqual((done.stdout, done.stderr), ("lacks\n0\n1\nlacks\n", "0\n1\n2\n3\n" * 2))

    def test_seeds_of_pytorch_differ_in_the_bits_that_it_uses(self):
        text = """
            import filch, joblib, torch
            class Model:
                def draw(self): return torch.initial_seed()
            def draw(): return torch.initial_seed()
            def run(model): return model.draw()
            seeds = [filch.Executor().submit(*call).result() for call in [(draw,), (run, Model())] * 3]
            seeds += joblib.Parallel(2, "filch", batch_size=1)([joblib.delayed(draw)()] * 3)
            print(len({seed % 2**32 for seed in seeds}))
        """
        self.check(text, "9\n", torch="def initial_seed(): return vars(manual_seed).get('n', 1)\ndef manual_seed(n): manual_seed.n = n")

    def test_advice_fits_what_is_missing(self):
        self.check(
            """
            import importlib, os, subprocess
            from filch import Executor
            class Table:
                def __getitem__(self, name): raise KeyError(name)
            with Executor(1) as pool:
                said = lambda *call: (lambda error: str(error.__cause__) + str(getattr(error, "__notes__", "")))(pool.submit(*call).exception())
                of_directory = said(lambda: subprocess.run("ls", cwd="build"))
                print("on its PATH" in said(subprocess.run, ["no-such-tool"]) and "on its PATH" not in of_directory)
                print("if the machine of your program has it" in said(open, "/no/such/file"))
                print("env=" not in said(Table().__getitem__, "PATH"))
                print("this folder of yours" in said(lambda name: importlib.import_module(name[::-1]), "eno.sledom"))
            """,
            "True\n" * 4,
            **{"models/one.py": ""},
        )

    def test_calls_that_draw_nothing_do_not_shift_the_numbers_of_later_ones(self):
        text = """
            import random
            from filch import Executor
            class Own: pass
            def draw(_): return random.random()
            random.seed(42)
            with Executor() as pool:
                list(pool.map(bool, [Own(), *range(99)], chunksize=%d))
                print(*pool.map(draw, range(3)))
            """
        self.check(text % 5, self.run_program(text % 50).stdout)

    def test_files_above_are_named(self):
        done = self.run_program(
            "import os, sys; os.chdir(os.path.dirname(__file__) + '/src'); os.execv(sys.executable, [sys.executable, 'run.py'])",
            **{
                "data/a.csv": "1",
                "src/lib.py": """
                    import pathlib
                    ROOT = pathlib.Path(__file__).resolve().parent.parent
                    def count(): return len([*ROOT.glob("da" + "ta/*.csv")])
                """,
                "src/run.py": """
                    import glob, os, lib
                    from filch import Executor
                    def up(): return len(glob.glob("../data/*.csv") + glob.glob("../nowhere/*"))
                    def cache():
                        is_old = os.path.exists("../cache")
                        open("../cache", "w").write("x")
                        return int(is_old)
                    for f in lib.count, up, cache, cache:
                        with Executor(1) as pool: print(pool.submit(f).result())
                """,
            },
        )
        self.assertEqual(done.stdout, "0\n0\n0\n0\n", done.stderr)
        self.assertRegex(done.stderr, r"count\(\) has looked for .*File\('../data'\).*\n.* for lib.ROOT: .*\nfilch: up\(\) .*File\('../data'\).*\nfilch: cache\(\) has written to '../cache'")

    def test_a_file_of_one_call_among_many_is_named(self):
        done = self.run_program(
            """
            from filch import Executor
            def check(n):
                if n == 3:
                    with open("rejects.log", "w") as log: log.write("3")
            with Executor(1) as pool: list(pool.map(check, range(9), chunksize=9))
            """
        )
        self.assertIn("check() has written 'rejects.log'", done.stderr)

    def test_what_an_initializer_has_prepared_outlasts_a_change(self):
        self.check(
            """
            import functools, os, sys
            from filch import Executor
            @functools.cache
            def model(): return {"weight": 0}
            def load():
                model()["weight"] = 10
                os.umask(0o77)
                os.environ["DEVICE"], sys.argv = "1", ["own"]
            def predict(): return label, model()["weight"], os.umask(0o77), os.environ["DEVICE"], *sys.argv
            with Executor(1, initializer=load) as pool:
                for label in "ab":
                    os.environ["DEVICE"] = label
                    print(*pool.submit(predict).result())
            """,
            "a 10 63 1 own\nb 10 63 1 own\n",
        )

    def test_a_cache_that_the_initializer_has_not_used_follows_a_change(self):
        self.check(
            """
            import pathlib, pricing
            from filch import Executor, File
            def load(file): pricing.gross, open(file).read()
            def price(): return pricing.gross(5), pricing.Shop().fee
            with Executor(1, initializer=load, initargs=(File(pathlib.Path(__file__).with_name("model.txt")),)) as pool:
                for pricing.VAT in 2, 3: print(*pool.submit(price).result())
            """,
            "10 2\n15 3\n",
            pricing="""
            import functools
            VAT = 2
            @functools.cache
            def gross(net): return net * VAT
            SHIPPING = gross(5)
            class Shop:
                __hash__, __eq__ = lambda self: 1, lambda self, other: True
                @property
                @functools.cache
                def fee(self): return VAT
            """,
            **{"model.txt": "1"},
        )

    def test_a_lazy_object_of_a_worker_sleeps_until_the_initializer_has_run(self):
        self.check(
            """
            from filch import Executor
            import work
            with Executor(1, initializer=work.choose) as pool: print(pool.submit(work.run).result())
            """,
            "cuda\n",
            work="""
            import os
            class Lazy:
                def __init__(self): self.made = []
                def get(self):
                    self.made += [os.environ.get("DEVICE", "cpu")] * (not self.made)
                    return self.made[0]
                __class__ = property(lambda self: type(self.get()))
            model = Lazy()
            def choose(): os.environ["DEVICE"] = "cuda"
            def run(): return model.get()
            """,
        )

    def test_files_of_the_worker_itself_bring_no_note(self):
        done = self.run_program(
            "import os, sys; os.chdir(os.path.dirname(__file__) + '/worker'); os.execv(sys.executable, [sys.executable, 'run.py'])",
            **{
                "worker/model.txt": "1",
                "worker/run.py": """
                    import os, tempfile
                    from filch import Executor, File
                    def work():
                        with tempfile.TemporaryDirectory() as place: return os.path.exists(place + "/in.txt")
                    with Executor(1, initializer=os.stat, initargs=(File("model.txt"),)) as pool: print(pool.submit(work).result())
                """,
            },
        )
        self.assertEqual((done.stdout, done.stderr), ("False\n", ""))

    def test_only_files_that_are_missed_are_named(self):
        text = """
            import os, pathlib
            from filch import Executor
            from shop import conf
            os.chdir(pathlib.Path(__file__).parent)
            def listed(): return [*pathlib.Path.cwd().iterdir()]
            def below(): return [*pathlib.Path.cwd().rglob("*.csv")]
            with Executor(1) as pool: print([pool.submit(f).result() for f in (%s)])
        """
        files = {"shop/__init__.py": "", "data/a.csv": "1"}
        with self.subTest("a module that asks where it is"):
            conf = """
                import pathlib
                HERE = pathlib.Path(__file__).resolve().parent
                DATA = (HERE / ".." / "data").resolve()
                def modules(): return sorted(file.stem for file in HERE.glob("*.py"))
                def count(): return len([*DATA.glob("*.csv")])
            """
            done = self.run_program(text % "conf.modules, conf.count, listed, below", **files, **{"shop/conf.py": conf})
            self.assertEqual(done.stdout, "[['__init__', 'conf'], 0, [], []]\n", done.stderr)
            said = [(line.split()[1], line.partition("Pass ")[2]) for line in done.stderr.splitlines()]
            self.assertEqual(said, [(name, "filch.File('data') to send it along; what they write there comes back only if they return it") for name in ("count()", "listed()", "below()")])
        with self.subTest("Python looks for the lines of a traceback"):
            conf = "import traceback\ndef trace(): return bool(traceback.format_stack())"
            done = self.run_program(text % "conf.trace,", **files, **{"shop/conf.py": conf})
            self.assertEqual((done.stdout, done.stderr), ("[True]\n", ""))

    def test_many_imports_and_files_do_not_hide_one_that_is_missed(self):
        text = """
            import filch, os, pathlib, shop.last
            os.chdir(pathlib.Path(__file__).parent)
            def look():
                for n in range(100): pathlib.Path(shop.__file__).with_name(f"m{n}.py").read_text()
                for n in range(100): os.path.exists("stop")
                return shop.last.m99.__name__, os.path.exists("rates.csv")
            print(filch.Executor().submit(look).result())
        """
        files = {f"shop/m{n}.py": "" for n in range(100)} | {"shop/last.py": "from . import " + ", ".join(f"m{n}" for n in range(100))}
        done = self.run_program(text, **files, **{"shop/__init__.py": "", "rates.csv": "1"})
        self.assertEqual(done.stdout, "('shop.m99', False)\n", done.stderr)
        self.assertIn("look() has looked for 'rates.csv'", done.stderr)

    def test_workers_get_the_bytecode_of_filch_unless_it_is_old(self):
        text = """
            import compileall, filch, inspect, pathlib, shutil, subprocess, sys
            def loaded():
                from filch import errors
                assert inspect.getmodule(inspect.stack()[1][0]).__name__ == "filch_worker"
                sent = [pathlib.Path(sys.modules[name].__cached__) for name in ("filch_worker", "filch_again")]
                return [path.exists() and path.read_bytes()[4] == 1 for path in sent], errors.__file__[-3:], hasattr(errors, "NEW")
            if sys.argv[1:]:
                sys.exit(print(filch.Executor().submit(loaded).result()))
            import sysconfig, tempfile, venv
            with tempfile.TemporaryDirectory() as top:
                venv.create(top)
                packages = pathlib.Path(sysconfig.get_path("purelib", "venv" if "venv" in sysconfig.get_scheme_names() else "posix_prefix", {"base": top}))
                for module in filch, sys.modules["cloudpickle"]:
                    shutil.copytree(module.__path__[0], packages / module.__name__)
                compileall.compile_dir(packages, quiet=1)
                subprocess.run([top + "/bin/python", "-B", __file__, "first"])
                with open(packages / "filch/errors.py", "a") as file: file.write("NEW = 1")
                (packages / "filch/_again.py").write_text((packages / "filch/_again.py").read_text() + "NEW = 1")
                subprocess.run([top + "/bin/python", "-B", __file__, "second"])
        """
        self.check(text, "([True, True], 'pyc', False)\n([True, False], '.py', True)\n")

    def test_the_path_of_a_url_is_no_file_beside_a_module(self):
        api = """
            import os
            BASE = "https://example.org"
            URLS = f"{BASE}/keys", BASE + "/auth/login"
            def beside(): return sorted({*os.listdir(os.path.dirname(__file__))} & {"KEYS".lower(), "AUTH".lower(), "rates.csv"})
        """
        files = dict.fromkeys(["keys/a.pem", "auth/key.pem", "rates.csv"], "1")
        self.check("import filch, api\nprint(filch.Executor().submit(api.beside).result())", "['rates.csv']\n", api=api, **files)

    def test_advice_names_no_path_of_a_worker(self):
        self.check(
            """
            import job
            from filch import Executor
            print(Executor().submit(job.save).exception().__notes__[0].partition(":")[0])
            """,
            'workers have copies of your modules, without "out/new.txt"\n',
            job="import pathlib\ndef save(): (pathlib.Path(__file__).parent / 'out/new.txt').write_text('x')",
        )

    def test_a_function_among_the_arguments_is_told_that_it_cannot_call_tasks(self):
        self.check(
            """
            from filch import Filch
            app = Filch()
            mail, run = app.task(abs), app.task(lambda f: f())
            def hook(): mail.delay(1)
            app.task(hook).delay().get()
            print(str(run.delay(hook).get(propagate=False)).partition(",")[0])
            """,
            "a task can call tasks that it names\n",
            socket=nodes.Node(self, "--slots", "1").socket,
        )

    def test_a_setting_arrives_by_each_way_to_its_reader(self):
        self.check(
            """
            from filch import Executor
            import config, ways
            with Executor(1) as pool:
                for config.RATE, way in enumerate([ways.later, ways.alias, ways.deep, ways.large, ways.local, ways.inner, ways.dotted, ways.far, ways.many, ways.star], 2):
                    print(pool.submit(way).result())
            """,
            "".join(f"{n}\n" for n in range(2, 12)),
            config="RATE = 1",
            ways="""
            import config as cfg
            from types import SimpleNamespace
            def later():
                from shop import bill
                return bill.total()
            def alias(): return getattr(cfg, "RATE", 0)
            def read(): return cfg.RATE
            DEEP, LARGE = SimpleNamespace(steps=[read]), SimpleNamespace(steps=[read], data=bytes(2 << 20))
            def deep(): return DEEP.steps[0]()
            def large(): return LARGE.steps[0]()
            class Row:
                def rate(self): return cfg.RATE
            ROWS = [Row() for _ in range(20_000)]
            def many(): return ROWS[0].rate()
            def local(name="RATE"):
                import config as settings
                return getattr(settings, name)
            def inner():
                import config
                return [getattr(config, name) for name in ["RATE"]][0]
            import shop
            def dotted(): return getattr(shop.config, "RATE")
            def far():
                import shop.far
                return shop.far.read()
            def star():
                import stars
                return stars.read()
            """,
            stars="from plugins import *\ndef read(): return first.read()",
            **{"plugins/__init__": "__all__ = ['first']", "plugins/first": "import config\ndef read(): return config.RATE"},
            **{"shop/__init__": "import config", "shop/far": "import config as c\ndef read(): return getattr(c, 'RATE')"},
            **{"shop/bill": "from .tax import total", "shop/tax": "import config\ndef total(): return config.RATE"},
        )

    def test_a_function_prepares_for_what_it_imports(self):
        self.check(
            """
            import sys
            from filch import Executor
            sys.is_set_up = True
            import shop.models
            def serve():
                sys.is_set_up = True
                from shop import service
                return service.total()
            print(Executor().submit(serve).result())
            """,
            "4\n",
            **{"shop/__init__": "", "shop/models": "import sys\nTOTAL = 4 * sys.is_set_up", "shop/service": "from . import models\ndef total(): return models.TOTAL"},
        )

    def test_attempts_draw_other_numbers_and_the_first_one_those_of_the_seed(self):
        text = """
            import random, sys
            from filch import Filch
            random.seed(1)
            def fetch():
                with open(LOG, "a") as log: print(random.random(), file=log)
                raise OSError
            LOG, retries = __file__ + ".log", %d
            Filch().task(retries=retries)(fetch).delay().get(propagate=False)
            print(open(LOG).read())
        """
        once, often = (self.run_program(text % retries).stdout.split() for retries in (0, 3))
        self.assertEqual((len(set(often)), often[:1]), (4, once))

    def test_calls_of_tasks_draw_numbers_of_their_own(self):
        with tempfile.TemporaryDirectory() as place:
            text = f"""
                import random, tempfile
                from filch import Filch
                app, rng = Filch(), random.Random(1)
                @app.task
                def trial(): tempfile.mkstemp(prefix=f"{{rng.random()}} ", dir={place!r})
                @app.task
                def spread(): trial.delay(), trial.delay()
                spread.delay(), spread.delay(), trial.delay()
            """
            runs = []
            for _ in range(2):
                self.check(text, "")
                runs.append({name.split()[0] for name in os.listdir(place)})
            self.assertEqual((len(runs[0]), runs[0]), (5, runs[1]))

    def test_calls_of_forked_processes_of_a_task_draw_numbers_of_their_own(self):
        with tempfile.TemporaryDirectory() as place:
            text = f"""
                import multiprocessing, random, tempfile
                from filch import Filch
                app, rng = Filch(), random.Random(1)
                @app.task
                def trial(): tempfile.mkstemp(prefix=f"{{rng.random()}} ", dir={place!r})
                @app.task
                def spread():
                    for _ in range(2):
                        (child := multiprocessing.get_context("fork").Process(target=trial.delay)).start()
                        child.join()
                    trial.delay()
                spread.delay().get()
            """
            self.check(text, "")
            self.assertEqual(len({name.split()[0] for name in os.listdir(place)}), 3)

    def test_a_file_in_a_variable_outlasts_the_call_that_has_brought_it(self):
        with tempfile.TemporaryDirectory() as place:
            pathlib.Path(place, "shelf.py").write_text("import glob\nBOOKS = None\ndef count(_=0): return len(glob.glob(f'{BOOKS}/*.py'))")
            text = f"""
                import functools, glob, sys
                sys.path.insert(0, {place!r})
                import shelf
                from filch import Executor, File
                shelf.BOOKS, OWN = File({place!r}), File({place!r})
                def count(_=0): return len(glob.glob(f"{{OWN}}/*.py"))
                for f in count, shelf.count:
                    for order in (functools.partial(f), f), (f, functools.partial(f)):
                        with Executor(1) as pool:
                            print(*[pool.submit(one, [File(__file__)] * n).result() for n in range(2) for one in order for _ in "ab"])
            """
            self.check(text.replace("File(__file__)", "File(shelf.__file__)"), "1 1 1 1 1 1 1 1\n" * 4)

    def test_a_file_in_a_variable_stays_a_key_and_has_one_copy(self):
        with tempfile.TemporaryDirectory() as place:
            pathlib.Path(place, "shelf.py").write_text("NOW = None\ndef path(): return str(NOW[0])")
            text = f"""
                import functools, sys
                sys.path.insert(0, {place!r})
                import shelf
                from filch import Executor, File
                OWN = File(shelf.__file__)
                NAMES = {{OWN: "label"}}
                def look(): return NAMES[OWN]
                with Executor(1) as pool:
                    print(*[pool.submit(f).result() for f in (functools.partial(look), look, look)])
                    paths = set()
                    for step in range(4):
                        shelf.NOW = OWN, step
                        paths.add(pool.submit(shelf.path).result())
                    print(len(paths), *pool.map(lambda file: NAMES.get(file), [OWN, File(shelf.__file__)]))
            """
            self.check(text, "label label label\n1 label label\n")

    def test_other_files_of_the_same_name_are_not_equal(self):
        text = """
            import os, tempfile
            from filch import Executor, File
            with tempfile.TemporaryDirectory() as place, Executor(1) as pool:
                both = [File(f"{place}/{n}-0123456789abcdef/out") for n in range(2)]
                [*map(os.makedirs, both)]
                print(len(set(both)), pool.submit(lambda files: len(set(files)), both).result())
        """
        self.check(text, "2 2\n")

    def test_a_returned_file_is_no_memory_of_its_call(self):
        text = """
            from filch import Executor, File
            def export():
                with open("long", "wb") as file:
                    file.writelines(b"x" * 1_000_000 for _ in range(300))
                return File("long")
            with Executor(1, memory="150MB") as pool:
                print(pool.submit(export).result().path.stat().st_size)
        """
        self.check(text, "300000000\n")

    def test_a_task_that_is_an_argument_has_the_variables_of_the_program(self):
        with tempfile.TemporaryDirectory() as place:
            pathlib.Path(place, "rates.py").write_text("RATE = 1")
            text = f"""
                import os, sys
                sys.path.insert(0, {place!r})
                import rates
                from filch import Filch
                app, rates.RATE = Filch(), 5
                @app.task
                def note(place): os.mkdir(f"{{place}}/{{rates.RATE}}")
                @app.task
                def then(callback): callback.delay({place!r})
                then.delay(note).get()
            """
            self.check(text, "")
            self.assertIn("5", os.listdir(place))

    def test_a_generator_inside_of_a_variable_is_seeded_for_each_call_unless_it_is_an_argument(self):
        self.check(
            """
            import functools, random, types
            from filch import Executor
            market = types.SimpleNamespace(rng=random.Random(1))
            def draw(i): return market.rng.random()
            def warm(): market.ready = True
            numbers = set()
            for _ in range(2):  # Each has new workers.
                with Executor(1, initializer=warm) as pool:
                    numbers.update(pool.map(draw, range(3)))
            def given(one, n): return market and one.rng.random()
            print(len(numbers), Executor().submit(functools.partial(given, n=1), market).result() == market.rng.random())
            """,
            "6 True\n",
        )

    @unittest.skipUnless(importlib.util.find_spec("numpy"), "NumPy is not installed")
    def test_rare_kinds_of_generators_are_seeded_for_each_call(self):
        text = """
            import random, numpy
            from filch import Executor
            class Dice(random.Random):
                def roll(self): return dice.random()
            dice, old = Dice(1), numpy.random.RandomState(numpy.random.PCG64(1))
            def draw(i): return dice.roll(), old.normal()
            for _ in range(2):  # Each has new workers.
                with Executor(1, initializer=lambda: dice) as pool:
                    for pair in pool.map(draw, range(3)): print(*pair)
        """
        first, second = self.run_program(text), self.run_program(text)
        self.assertEqual((len(set(first.stdout.split())), first.stdout), (12, second.stdout), first.stderr)

    @unittest.skipUnless(importlib.util.find_spec("joblib"), "joblib is not installed")
    def test_the_items_of_a_batch_of_joblib_have_their_own_files(self):
        self.check(
            """
            import filch, joblib
            def render(n):
                with open("out.txt", "a") as out: out.write(str(n))
                return filch.File("out.txt")
            with joblib.parallel_config(backend="filch"):
                print(*(file.path.read_text() for file in joblib.Parallel(batch_size=4)(map(joblib.delayed(render), range(12)))))
                print(joblib.effective_n_jobs(None))
            """,
            "0 1 2 3 4 5 6 7 8 9 10 11\n1\n",
        )

    @unittest.skipUnless(importlib.util.find_spec("joblib"), "joblib is not installed")
    def test_all_batches_of_joblib_have_the_settings_of_the_caller(self):
        self.check(
            """
            import decimal, filch
            from joblib import Parallel, delayed, parallel_config
            decimal.getcontext().prec = 3
            with parallel_config(backend="filch"):
                print(*set(Parallel(2, batch_size=1)(delayed(lambda: decimal.Decimal(2) / 3)() for _ in range(20))))
            """,
            "0.667\n",
        )

    def test_tasks_call_tasks(self):
        files = {
            "tasks": """
            import pathlib, sys
            from filch import Filch, NodeError
            app, connection = Filch(), None
            @app.task
            def mail(place, to, left=2):
                pathlib.Path(place, f"{to}{left}").write_text("sent")
                if left: mail.delay(place, to, left - 1)
            @app.task
            def welcome(place, name):
                global connection
                connection = sys.stdin  # It cannot travel.
                call = mail.delay(place, name)
                try:
                    call.get()
                except NodeError as error:
                    return str(error)
            def direct(place): mail.apply_async((place, "bob", 0))
            """
        }
        for socket in None, nodes.Node(self, "--slots", "1").socket:
            with tempfile.TemporaryDirectory() as place:
                done = self.run_program(
                    f"""
                    import tasks
                    from filch import Executor
                    print(tasks.welcome.delay({place!r}, "ann").get())
                    Executor().submit(tasks.direct, {place!r}).result()
                    """,
                    socket=socket, **files,
                )
                self.assertIn("a task cannot wait for other tasks", done.stdout, done.stderr)
                nodes.until(self, lambda: len(os.listdir(place)) == 4 or socket is None, "all tasks run")
                self.assertEqual(sorted(os.listdir(place)), ["ann0", "ann1", "ann2", "bob0"], done.stderr)

    def test_tasks_pass_on_what_the_program_defines(self):
        text = """
            import dataclasses, enum
            import settings
            from filch import Filch
            from settings import config
            app, RATE, MISSING = Filch(), 1, object()
            @dataclasses.dataclass
            class User:
                name: str
                def __call__(self): return self.name, RATE
            class Kind(enum.Enum):
                NEW = 1
                def __call__(self): return self is Kind.NEW
            def helper(given=MISSING): return given is MISSING, RATE, config, config is settings.config
            @app.task
            def use(one): return one()
            @app.task
            def pass_on(one): return use.delay(one).id
            @app.task
            def make(n): return use.delay(lambda: User(n)).id
            @app.task
            def own(): return User("own")()
            for RATE in 1, 2:
                config["rate"] = RATE
                print(*own.delay().get(), *(app.result(pass_on.delay(one).get()).get() for one in (User("ada"), Kind.NEW, helper)))
            RATE = 3
            print(*own.delay().get(), app.result(make.delay("bob").get()).get() == User("bob"))
        """
        output = """
            own 1 ('ada', 1) True (True, 1, {'rate': 1}, True)
            own 2 ('ada', 2) True (True, 2, {'rate': 2}, True)
            own 3 True
        """
        for socket in None, nodes.Node(self, "--slots", "1").socket:
            self.check(text, output.rstrip(" "), socket=socket, settings="config = {}")

    def test_a_forked_process_ends_after_it_has_passed_a_result_of_its_parent(self):
        self.check(
            """
            import multiprocessing, os, pathlib, time
            from filch import Filch
            gate = pathlib.Path(__file__).with_name("gate")
            @Filch().task
            def wait(_):
                while not gate.exists(): time.sleep(0.01)
            sent = wait.delay(0)
            sent.id
            unsent = wait.delay(sent)
            def child():
                for result in sent, unsent:
                    try: wait.delay(result).get(20)
                    except Exception as error: print(str(error).partition(" before")[0], flush=True)
            process = multiprocessing.get_context("fork").Process(target=child)
            process.start()
            process.join(60)
            print(process.exitcode)
            process.kill()
            gate.touch()
            """,
            "this process was forked\nthis process was forked\n0\n",
        )

    def test_results_are_found_by_their_id(self):
        self.check(
            """
            import time
            from filch import Filch
            app = Filch()
            for call, status in (app.task(pow).delay(2, 3), "SUCCESS"), (app.task(int).delay("x"), "FAILURE"):
                end = time.monotonic() + 60
                # Each time a new one, as in the requests of a web page.
                while not app.result(call.id).ready() and time.monotonic() < end:
                    time.sleep(0.01)
                result = app.result(call.id)
                print(result.status == status, result.ready(), app.result(call.id).ready())
            """,
            "True True True\nTrue True True\n",
        )

    def test_who_asks_for_a_result_while_the_node_is_away_can_ask_again(self):
        node = nodes.Node(self, "--slots", "1")
        call = node.app().task(abs).delay(-1)
        call.get(nodes.LIMIT)
        later = node.dir / "later.s"
        self.check(
            f"""
            import os
            from filch import Filch, NodeError
            app = Filch()
            try: app.result({call.id!r}).get()
            except NodeError as error: print(str(error).partition(",")[0])
            os.symlink({str(node.socket)!r}, {str(later)!r})
            print(app.result({call.id!r}).get())
            """,
            "no node runs here\n1\n",
            socket=later,
        )

    def test_results_that_are_found_belong_to_who_asks(self):
        self.check(
            """
            import numpy as np
            from filch import Filch
            app = Filch()
            for size in 3, 300_000:
                call = app.task(np.ones).delay(size)
                call.get()
                for _ in range(2):
                    found = app.result(call.id)
                    array = found.get()
                    array += 1
                    print(array[0], found.get()[0], call.get()[0], app.task(np.sum).delay(found).get() == size)
            """,
            "2.0 2.0 1.0 True\n" * 4,
        )

    def test_pools_end_after_what_is_called_for_their_results(self):
        self.check(
            """
            import time
            from filch import Executor
            seen = []
            def note(future): time.sleep(0.1); seen.append(future.result())
            for pool in Executor(1), Executor():
                with pool:
                    for n in range(3): pool.submit(abs, n).add_done_callback(note)
                print(sorted(seen))
            with Executor() as pool:
                pool.submit(abs, 1).add_done_callback(lambda _: pool.shutdown())
            """,
            "[0, 1, 2]\n[0, 0, 1, 1, 2, 2]\n",
        )

    def test_a_limit_that_is_none_costs_nothing(self):
        self.check(
            """
            import os, time
            from filch import Executor, Filch
            slots = sum(node.slots for node in Filch().nodes())
            with Executor(slots) as pool:
                calls = [pool.submit(time.sleep, 600) for _ in range(slots + 3)]
                while not all(call.running() for call in calls): time.sleep(0.05)  # None of them waits in this program.
                print(True, flush=True)
                os._exit(0)
            """,
            "True\n",
        )

    def test_a_program_is_told_why_it_does_not_use_the_node_that_is_there(self):
        program = """
            import os, socket, threading
            from filch import Filch
            os.environ["FILCH_SOCKET"] = path = os.path.dirname(__file__) + "/s"
            server = socket.socket(socket.AF_UNIX)
            server.bind(path)
            def hang_up():
                while True: server.accept()[0].close()
            if LISTENS:
                server.listen()
                threading.Thread(target=hang_up, daemon=True).start()
            print(Filch().task(lambda: 1).delay().get())
            """
        for listens in True, False:
            done = self.run_program(program.replace("LISTENS", str(listens)))
            self.assertEqual((done.stdout, "a node of its own" in done.stderr), ("1\n", listens), done.stderr)

    def test_the_copy_of_a_variable_does_not_clean_up_for_the_program(self):
        self.check(
            """
            import collections, functools, os, shutil, tempfile
            import spaces
            from filch import Executor
            class Own(spaces.Space, collections.OrderedDict):
                def __del__(self): shutil.rmtree(self.path)
            one, many, text = Own(), {"a": [spaces.Space(), Own()]}, tempfile.NamedTemporaryFile("w+")
            def there(): return [os.path.isdir(space.path) for space in (one, *many["a"])]
            def again(): return [os.path.isdir(space.path) for space in (one, *many["a"])]
            def mine(): return os.path.isdir(Own().path)
            with Executor(1, initializer=id, initargs=(one,)) as pool:
                print(*[all(pool.submit(f).result()) for f in (there, again, *map(functools.partial, [there, there]), there)])
                one.mark = many["b"] = 1
                print(all(pool.submit(again).result()), pool.submit(mine).result())
                try:
                    pool.submit(lambda: text.read()).result()
                except TypeError as error:
                    print("temporary file" in str(error))
            print(all(there()), os.path.exists(text.name))
            for space in one, *many["a"]: shutil.rmtree(space.path)
            """,
            "True True True True True\nTrue False\nTrue\nTrue True\n",
            spaces="""
            import shutil, tempfile
            class Space:
                def __init__(self): self.path = tempfile.mkdtemp()
                def __del__(self): shutil.rmtree(self.path)
            """,
        )

    def test_a_program_survives_its_private_node(self):
        self.check(
            """
            import os, pathlib, signal
            from filch import Filch, NodeError
            app = Filch()
            double = app.task(lambda x: 2 * x)
            print(double.delay(1).get())
            node, place = app.session.private, app.session.native.socket().parent
            os.kill(node.pid, signal.SIGKILL)
            node.wait()
            try:
                double.delay(2).get()
            except NodeError as error:
                print(str(error).partition(",")[0])
            print(double.delay(3).get(), place.exists())
            """,
            "2\nthe node of this program was killed\n6 False\n",
        )

    def test_failures_at_which_nobody_looks(self):
        done = self.run_program(
            """
            from filch import Filch
            app = Filch()
            @app.task
            def bad(x): return 1 / x
            calls = [bad.delay(0) for _ in range(4)]
            print(type(calls[0].get(propagate=False)).__name__)
            """
        )
        self.assertEqual((done.stdout, done.returncode), ("ZeroDivisionError\n", 0), done.stderr)
        self.assertIn("3 calls of bad() have failed", done.stderr)

    def test_failures_that_are_left_out_are_counted(self):
        done = self.run_program(
            """
            from filch import Filch
            @Filch().task
            def bad(x): raise ValueError(x)
            calls = [bad.delay(n) for n in range(120)]
            """
        )
        self.assertIn("of 95 more are left out\nfilch: only the last 100 failures", done.stderr)

    def test_the_variable_is_named_that_keeps_an_argument_from_travelling(self):
        done = self.run_program(
            """
            import sqlite3, filch
            db = sqlite3.connect(":memory:")
            class Row:
                def save(self): db.execute("select 1")
            filch.Executor().submit(id, Row()).result()
            """
        )
        self.assertRegex(done.stderr, r"argument 1 of id.* It is in the global variable 'db'")

    def test_to_ask_whether_a_call_is_over_is_no_look_at_its_failure(self):
        done = self.run_program(
            """
            import os, time
            from filch import Filch
            app = Filch()
            @app.task
            def bad(go):
                while not os.path.exists(go): time.sleep(0.01)
                return 1 / 0
            go = os.path.abspath(__file__ + ".go")
            asked, told = bad.delay(go), bad.delay(go)
            print(asked.ready(), asked.status in ("PENDING", "STARTED"), repr(asked.logs()), bool(repr(asked)))
            open(go, "w").close()
            while not asked.ready() or not told.failed(): time.sleep(0.01)
            """
        )
        self.assertEqual(done.stdout, "False True '' True\n", done.stderr)
        self.assertIn("filch: bad() has failed, and nobody has looked", done.stderr)

    def test_the_error_of_an_argument_is_told_unless_another_call_has_passed_it_on(self):
        done = self.run_program(
            """
            import filch, os, time
            app = filch.Filch()
            @app.task
            def bad(word, go="."):
                while not os.path.exists(go): time.sleep(0.01)
                raise ValueError(word + "!")
            @app.task
            def use(*values): pass
            go = os.path.abspath(__file__ + ".go")
            first, second, third = bad.delay("first"), bad.delay("second", go), bad.delay("third", go)
            last = use.delay(use.delay(first), use.delay(first), second)
            use.delay(third).cancel()
            early = use.delay(bad.delay("early", go))
            early.id
            open(go, "w").close()
            print(last.get(propagate=False))
            early.get(propagate=False)
            while not second.ready() or not third.ready(): time.sleep(0.01)
            """
        )
        self.assertEqual(done.stdout, "first!\n", done.stderr)
        self.assertEqual([word in done.stderr for word in ("first!", "second!", "third!", "early!")], [False, True, True, False], done.stderr)

    def test_save_opens_no_directory_and_follows_no_planted_link(self):
        self.check(
            """
            import os, filch
            os.chdir(os.path.dirname(__file__))
            os.umask(0o022)
            os.makedirs("made/keys"), open("made/keys/new", "w").close()
            os.makedirs("mine/keys", 0o700), os.chmod("mine", 0o750), os.mkdir("shared"), os.mkdir("home")
            filch.File("made").save("mine")
            print(*(oct(os.stat(path).st_mode & 0o777) for path in ("mine", "mine/keys")), os.listdir("mine/keys"))
            if os.getuid() == 0:
                os.symlink("../home", "shared/keys"), os.lchown("shared/keys", 4199, 4199)
                try: filch.File("made").save("shared")
                except PermissionError: pass
            print(os.listdir("home"), os.listdir(filch.File("made").save("made/keys/copy") / "keys"))
            """,
            "0o750 0o700 ['new']\n[] ['new']\n",
        )

    def test_a_call_has_no_setting_of_a_later_one_that_has_overtaken_it(self):
        self.check(
            """
            import filch, config, model, os, time
            app = filch.Filch()
            go = os.path.abspath(__file__ + ".go")
            @app.task
            def slow(go):
                while not os.path.exists(go): time.sleep(0.01)
            @app.task
            def price(_):
                import model
                return model.tax()
            @app.task
            def describe(): return config.PARAMS["tax"]
            first = slow.delay(go)
            prices = [price.delay(first) for _ in range(20)]
            config.PARAMS["tax"] = 5
            later = describe.delay()
            if sum(node.slots for node in app.nodes()) > 1: later.get()
            open(go, "w").close()
            print(later.get(), {r.get() for r in prices}, describe.delay().get(), price.delay(0).get())
            """,
            "5 {1} 5 5\n",
            config="PARAMS = {'tax': 1}",
            model="from config import PARAMS\ndef tax(): return PARAMS['tax']",
        )

    def test_a_module_finds_what_the_initializer_has_loaded(self):
        self.check(
            """
            import filch, config
            config.load()
            import model
            with filch.Executor(initializer=config.load) as pool:
                print(pool.submit(model.tax).result())
            """,
            "5\n",
            config="import configparser\nCFG = configparser.ConfigParser()\ndef load(): CFG.read_dict({'tax': {'rate': 5}})",
            model="from config import CFG\ndef tax(): return CFG.get('tax', 'rate', fallback=0)",
        )

    def test_a_program_that_goes_back_to_a_default_overrules_its_module(self):
        self.check(
            """
            import decimal, filch, money
            decimal.getcontext().prec = 28
            with filch.Executor(1) as pool:
                for _ in range(4): pool.submit(money.nothing).result()
                print({len(str(pool.submit(lambda: decimal.Decimal(1) / 3).result())) for _ in range(4)})
            """,
            "{30}\n",
            money="import decimal\ndecimal.getcontext().prec = 6\ndef nothing(): pass",
        )

    def test_an_executor_that_was_dropped_leaves_its_workers_to_no_other(self):
        self.check(
            """
            import filch, gc, os
            def futures(pool): return [pool.submit(os.getpid) for _ in range(9)]
            before = futures(filch.Executor())
            pids = {one.result() for one in before}
            while filch._executor._alive(): gc.collect()
            print(pids & {one.result() for one in futures(filch.Executor())})
            """,
            "set()\n",
        )

    def test_a_private_node_says_that_it_knows_no_ids_of_others(self):
        done = self.run_program("import filch\napp = filch.Filch()\napp.result(app.task(abs).delay(1).id).get()\nprint(flush=True)\napp.result('ab' * 32 + ':0').status")
        self.assertEqual((done.stdout, done.stderr.count("start `filch up` before them")), ("\n", 1), done.stderr)

    def test_the_first_result_of_a_library_does_not_undo_its_settings_on_workers(self):
        for pool, inside in ("initializer=setup", "pass"), ("", "import money"):
            self.check(
                f"""
                import filch
                def setup():
                    import decimal
                    decimal.getcontext().prec = 6
                def third(_):
                    {inside}
                    from decimal import Decimal
                    return Decimal(1) / 3
                with filch.Executor(1, {pool}) as pool:
                    print(*{{str(pool.submit(third, n).result()) for n in range(6)}})
                """,
                "0.333333\n",
                money="import decimal\ndecimal.getcontext().prec = 6",
            )

    def test_modules_of_spawned_processes_go_when_they_are_old(self):
        self.check(
            """
            import os, pathlib
            from filch import _main, _spawned
            os.chdir(os.path.dirname(__file__))
            for name, now in ("a", 0), ("b", 1), ("c", 2), ("d", 3), ("b", 20), ("e", 40), ("f", 41), ("g", 200):
                pathlib.Path(name).touch()
                _spawned.tidy(name, now)
                print("".join(one for one in "abcdefg" if os.path.exists(one)), end=" ")
            """,
            "a ab abc abcd abcd be bef fg ",
        )

    def test_an_initializer_prepares_the_variables_of_a_forked_process_too(self):
        self.check(
            """
            import filch, functools, multiprocessing
            factor = 1
            def load(): global factor; factor = 100
            def predict(x): return x * factor
            def serve(): print(pool.submit(predict, 2).result(), pool.submit(functools.partial(predict, 3)).result(), flush=True)
            pool = filch.Executor(initializer=load)
            serve()
            child = multiprocessing.get_context("fork").Process(target=serve)
            child.start(); child.join()
            serve()
            """,
            "200 300\n" * 3,
        )

    def test_an_executor_lets_go_of_the_data_of_earlier_closures(self):
        self.check(
            """
            import filch, gc, weakref
            class Table: pass
            pool, tables = filch.Executor(), []
            def handle():
                table = Table()
                table.data = bytes(17 << 20)
                tables.append(weakref.ref(table))
                pool.submit(lambda: len(table.data)).result()
            for _ in range(5): handle()
            gc.collect()
            print([one() is None for one in tables[:2]])
            """,
            "[True, True]\n",
        )

    def test_large_closures_that_take_turns_are_sent_once_while_they_have_calls(self):
        self.check(
            """
            import filch, os, time
            filch._worker.OUTDATED, sent, go = 0, [], os.path.abspath(__file__ + ".go")
            declare = filch.Task.declare
            filch.Task.declare = lambda *args: sent.append(1) or declare(*args)
            def make(n):
                def get():
                    while not os.path.exists(go): time.sleep(0.01)
                    return n
                return get
            with filch.Executor() as pool:
                calls = [pool.submit(one) for one in [*map(make, range(4))] * 3]
                open(go, "w").close()
            print(sum(one.result() for one in calls), len(sent))
            """,
            "18 4\n",
        )

    def test_large_closures_that_take_turns_are_sent_at_most_twice(self):
        self.check(
            """
            import filch, gc
            filch._worker.OUTDATED, sent = 0, []
            declare = filch.Task.declare
            filch.Task.declare = lambda *args: sent.append(1) or declare(*args)
            def make(n): return lambda: n
            with filch.Executor() as pool:
                for one in [*map(make, range(4))] * 4:
                    pool.submit(one).result()
                    gc.collect()
            print(len(sent) <= 8)
            """,
            "True\n",
        )

    def test_a_local_class_goes_with_its_data(self):
        self.check(
            """
            import filch, gc, weakref
            class Table: pass
            pool, tables = filch.Executor(), []
            run = filch.Filch().task(lambda job: job())
            def handle(call):
                table = Table()
                tables.append(weakref.ref(table))
                class Job:
                    def __call__(self): return bool(table)
                call(Job())
            for call in lambda job: pool.submit(job).result(), lambda job: run.delay(job).get():
                for _ in range(5): handle(call)
                gc.collect()
                print([one() is None for one in tables[-5:-2]])
            """,
            "[True, True, True]\n" * 2,
        )

    def test_results_with_classes_of_one_name_leave_nothing_behind(self):
        self.check(
            """
            import filch, a, b
            app = filch.Filch()
            first, second = app.task(lambda model: model.k), app.task(lambda k: k)
            print(sum(second.delay(first.delay(one.Model())).get() for one in [a, b] * 5), len(second.known().takes))
            """,
            "15 2\n",
            a="class Model: k = 1",
            b="class Model: k = 2",
        )

    def test_the_log_of_a_task_has_the_notes_of_its_worker(self):
        done = self.run_program(
            """
            import filch
            def write(): open("out.csv", "w").close()
            filch.Executor().submit(write).result()
            call = filch.Filch().task(write).delay()
            call.get()
            print(call.logs(stderr=True))
            """
        )
        self.assertEqual([text.count("filch: write() has written 'out.csv'") for text in (done.stdout, done.stderr)], [1, 1], done.stderr)

    def test_own_modules_are_files_on_workers(self):
        self.check(
            """
            import filch, pathlib, plugins
            def found(): return sorted(one.stem for one in pathlib.Path(plugins.__path__[0]).glob("*.py"))
            print(*filch.Executor().submit(found).result())
            """,
            "__init__ one\n",
            **{"plugins/__init__": "", "plugins/one": ""},
        )

    def test_a_prepared_class_that_is_defined_again_is_named(self):
        done = self.run_program(
            """
            import abc, filch
            class Model(abc.ABC): k = 1
            class Other: k = 1
            def load(): Model.k = 4 + Other.k
            def get(): return Model.k, Other.k
            pool = filch.Executor(1, initializer=load)
            pool.submit(get).result()
            class Other: k = 2
            pool.submit(get).result()
            class Model: k = 1
            pool.submit(get).result()
            """
        )
        self.assertEqual(re.findall(r"filch: .*?variable (\w+)|filch: ", done.stderr), ["Model"], done.stderr)

    def test_what_an_import_looks_for_in_vain_has_its_own_advice(self):
        text = "import filch, os; os.chdir(os.path.dirname(__file__)); import conf; filch.Executor().submit(conf.get).result()"
        conf = "import os\ndef get(): pass\ndef load_dotenv(): os.path.isfile('.env')\n"
        self.assertEqual(self.run_program(text, conf=conf + "load_dotenv()", **{".env": ""}).stderr, "")
        told = self.run_program(text, conf=conf + "os.path.isfile('conf.ini')", **{"conf.ini": ""}).stderr
        self.assertIn("get() needs a module whose import has looked for 'conf.ini'", told)

    def test_futures_of_an_open_call_go_unless_they_have_a_callback(self):
        self.check(
            """
            import filch, gc, os, queue, time, weakref
            app, go, ended = filch.Filch(), os.path.abspath(__file__ + ".go"), queue.Queue()
            @app.task
            def slow():
                while not os.path.exists(go): time.sleep(0.01)
                return [1]
            id = slow.delay().id
            dropped, kept = weakref.ref(app.result(id).future), app.result(id).future
            app.result(id).future.add_done_callback(ended.put)
            gc.collect()
            print(dropped() is None)
            open(go, "w").close()
            print(kept.result(), ended.get().result())
            """,
            "True\n[1] [1]\n",
        )

    def test_a_program_without_a_file_sends_the_variables_of_its_shell_lines(self):
        text = """
            import filch, functools, subprocess
            pool = filch.Executor()
            print(pool.submit(lambda: subprocess.getoutput("echo $SHOP_A")).result())
            print(pool.submit(functools.partial(lambda: subprocess.getoutput("echo $SHOP_B"))).result())
        """
        env = dict(os.environ, FILCH_SOCKET=str(nodes.Node(self).socket), SHOP_A="1", SHOP_B="2")
        done = subprocess.run([sys.executable, "-"], input=textwrap.dedent(text), capture_output=True, text=True, env=env, timeout=120)
        self.assertEqual(done.stdout, "1\n2\n", done.stderr)

    def test_a_parameter_named_eval_hides_no_eval_of_another_function(self):
        tasks = """
            import filch
            app, RATE = filch.Filch(), 7
            def train(eval=True): return eval
            @app.task
            def task(text): return eval(text)
        """
        self.check("import tasks; print(tasks.task.delay('RATE').get())", "7\n", tasks=tasks)

    def test_an_inner_function_of_an_installed_program_is_compared_also_after_a_partial(self):
        tool = """
            import filch, functools
            CONFIG = {"rate": 0}
            def main():
                def work(): return CONFIG["rate"]
                with filch.Executor(1) as pool:
                    pool.submit(functools.partial(work)).result()
                    for CONFIG["rate"] in 1, 2: print(pool.submit(work).result())
        """
        text = "import os, sys; sys.path.append(os.path.join(sys.path[0], 'site-packages')); import tool; tool.main()"
        self.check(text, "1\n2\n", **{"site-packages/tool": tool})


if __name__ == "__main__":
    unittest.main()
