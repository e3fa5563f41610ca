"""Programs that print the same with `concurrent.futures.ProcessPoolExecutor`, with a private node, and with a node that somebody has started."""

import importlib.util
import os
import pathlib
import subprocess
import sys
import sysconfig
import tempfile
import textwrap
import unittest
from concurrent import futures
from unittest import mock

import nodes

#: Makes `Pool` what the first argument says. Processes that are forked have everything that the program has.
HEAD = """
import early, sys
if sys.argv[1] == "fork":
    import functools, multiprocessing
    from concurrent.futures import ProcessPoolExecutor
    Pool = functools.partial(ProcessPoolExecutor, mp_context=multiprocessing.get_context("fork"))
else:
    from filch import Executor as Pool
# As long as one is open, the workers stay, and changes must reach them.
first_pool = Pool()
def call(f, *args):
    with Pool() as pool: return pool.submit(f, *args).result()
"""

#: Gives a program `notes`: what filch has to say while a function runs, also if it has said that before and warnings are off.
NOTES = """
            import contextlib, filch._output, io, warnings
            warnings.simplefilter("ignore")
            def notes(run):
                filch._output._notes.clear()
                with contextlib.redirect_stderr(io.StringIO()) as said: run()
                return said.getvalue()
"""

#: Modules that the programs may import.
FILES = {
    "alias.py": "import json, sys\nsys.modules[__name__] = json",
    "rows.py": """
        def record():
            class Row: pass
            return Row
        Row = record()
        def is_row(one): return isinstance(one, Row)
    """,
    "weeks.py": """
        import calendar, csv, filch, logging
        app = filch.Filch()
        calendar.setfirstweekday(6)
        csv.field_size_limit(5)
        logging.basicConfig()
        @app.task
        def first(self): csv.field_size_limit(5); return logging and calendar.firstweekday()
    """,
    "depot.py": """
        import filch, functools, os, sys
        sys.path.insert(0, "vendor")
        DB, VAT, DATA = "dev", [os.environ.get("VAT")], filch.File(".")
        class Stale(Warning): pass
        class Client:
            def __getstate__(self): return 1
            def __setstate__(self, _): self.db = DB, os.environ.get("REGION")
            def where(self, _): return self.db
        @functools.cache
        def db(): return DB
        class Lazy:
            __dict__ = property(lambda self: 1 / 0)
            def __call__(self): pass
        LAZY, KINDS = Lazy(), []
    """,
    "tariffs.py": """
        import types
        RATES, LOADED, SITE = {"eu": 1}, {}, types.SimpleNamespace(db={"host": "dev"})
        DB = SITE.db
        def price(n): return n * RATES["eu"]
        def move(): DB["host"] = "far"; return SITE
        def load(into=LOADED): into["eu"] = 7
    """,
    "billing.py": """
        import tariffs
        def host(name=tariffs.SITE.db["host"]): return name
    """,
    "quotes.py": """
        import wrapt
        from tariffs import RATES
        COLUMNS, PROXY = ["eu"], wrapt.ObjectProxy({})
        def rate(): return RATES["eu"]
    """,
    "offers.py": "from quotes import PROXY, rate",
    "options.py": """
        import configparser, threading
        class Options:
            def __init__(self, fast=True): self.fast, self.safe, self.lock = fast, not fast, threading.Lock()
        flags, limits, parser = Options(), {"rows": 1}, configparser.ConfigParser()
        parser["db"] = {"host": "near"}
        TABLES = {"tags": {"a", "b", "c"}, "file": __file__, "columns": []}
        COLUMNS = TABLES["columns"]
    """,
    "overrides.py": "import options; options.flags.fast = False",
    "report.py": """
        from options import flags, limits as bounds, parser
        def report(): return flags.fast, flags.safe, bounds, parser["db"]["host"]
    """,
    "order_table.py": "from options import TABLES; TABLES['orders'] = 1",
    "views.py": """
        import options, order_table
        from options import TABLES
        def view(): return TABLES["orders"], TABLES["columns"] is options.COLUMNS, TABLES is options.TABLES
    """,
    "crates.py": """
        import depot
        depot.KINDS.append("box")
        class Box:
            def kinds(self): return depot.KINDS
    """,
    "hidden.py": """
        import os
        os.umask(0o027)
        __rates = {"a": 1}
        def set_up(): global LATE; LATE = 5
        def rate(**new): __rates.update(new); return __rates["a"]
        def late():
            try: return LATE
            except NameError: return None
        class Plugin:
            name, all = "plain", {}
            def __init_subclass__(cls): Plugin.all[cls.name] = cls
    """,
    "proxies.py": """
        import weakref, wrapt
        RATE = 100
        @wrapt.decorator
        def cents(function, _, args, kwargs): return function(*args, **kwargs) * RATE
        @cents
        def price(x): return x
        class Shop: pass
        SHOP = weakref.proxy(Shop)
    """,
    "logs.py": "import logging\nlog = logging.getLogger('logs')\nlog.addHandler(logging.StreamHandler())\ndef count(): return len(log.handlers)",
    "kit.py": "import random\nrng = random.Random(1)\ndef set_seed(n): rng.seed(n)",
    "shelf.py": "MODELS, NONE = {}, object()\ndef load(): MODELS['a'] = 1\ndef get(key): return MODELS.get(key, NONE)",
    "quiet.py": "import logging\nlog = logging.getLogger('quiet')\nlog.addHandler(logging.NullHandler())\ndef work(): log.info('works')",
    "lottery.py": "from random import randint, random\ndef whole(): return randint(0, 10**9)\ndef part(): return random()",
    "idle.py": """
        lazy import far as f
        lazy from kit import rng, set_seed
        lazy from shelf import MODELS as models, load
        NONE = sentinel("NONE")
        def look(): return f.F, set_seed(1), rng.random(), load(), sorted(models)
    """,
    "far.py": "F = 1\ndef far(): return F",
    "ways.py": """
        import functools
        from far import far
        A = B = C = D = 1
        MISSING = object()
        class Base:
            def run(self): return A
        class Model(Base): pass
        SOLVERS = {"near": lambda: B, "far": far}
        class Client:
            def fetch(self): return C
        client = Client()
        scale = functools.partial(lambda k: k * D, 1)
        @functools.lru_cache
        def model(): return []
        def price(): return 1
    """,
    "app/config.py": "RATE = 1",
    "arrays.py": """
        import numpy
        RATE = 1
        scale = numpy.vectorize(lambda x: x * RATE)
    """,
    "store.py": """
        import pathlib, sqlite3
        DB = pathlib.Path(__file__).with_name("rows.db")
        def count(): return sqlite3.connect(DB).execute("select count(*) from r").fetchone()
        def add():
            with sqlite3.connect(DB) as db: db.execute("insert into r values (1)")
    """,
    "counts.py": """
        import multiprocessing
        total = multiprocessing.Value("i")
        def add(): total.value += 1
    """,
    "units.py": """
        import os, sqlite3
        class Net:
            def __init__(self): self.weights = os.urandom(8)
        net = Net()
        class Store:
            _one, _is_open = None, False
            def __new__(cls): cls._one = cls._one or super().__new__(cls); return cls._one
            def __init__(self):
                if not self._is_open: self.db, Store._is_open = sqlite3.connect(":memory:", check_same_thread=False), True
            def count(self): return self.db.execute("select 1").fetchone()
        class Config:
            rate, depth, unused = 1, 1, 1
            class Server: host = "here"
            def scaled(self): return 10 * self.rate
        class Small(Config): pass
    """,
    "sets.py": """
        import decimal, os, random, warnings
        decimal.getcontext().prec, os.environ["STAGE"], os.environ["FILES"] = 6, "dev", __file__
        warnings.simplefilter("ignore")
        random.seed(42)
        def look(): return decimal.Decimal(1) / 3, os.environ["STAGE"], os.environ["FILES"] == __file__, warnings.filters[0][0]
        def is_first(): return random.random() == random.Random(42).random()
    """,
    "warns.py": "import numpy, warnings\nwarnings.warn('old')\nLOG = numpy.log(0.0)\ndef log(): return LOG",
    "captures.py": "import logging\nlogging.captureWarnings(True)\nN = 1",
    "defaults.py": """
        class Train: rate = 1
        class Checked:
            def __init__(self): self._rate = 1
            rate = property(lambda self: self._rate, lambda self, new: setattr(self, "_rate", new))
        train, checked = Train(), Checked()
    """,
    "rates.py": "from defaults import train, checked\ndef both(): return train.rate, checked.rate",
    "bookcase.py": """
        class Shelf:
            is_loaded = False
            def __init__(self): self.items = {}
            def load(self): self.is_loaded = True
        shelf = Shelf()
        class Book: place = shelf
    """,
    "books.py": "from bookcase import shelf, Book\ndef is_same(): return Book.place is shelf",
    "keeps.py": "import plans\ndef keep(rate=plans.rate): return rate",
    "plans.py": "rate, names = 1, []",
    "early.py": "import plans; plans.rate = 3; plans.names.append('a')",
    "settings.py": "rate, options, names, nothing = 1, {'add': 0}, [], object()",
    "work.py": """
        import settings
        from settings import options
        def price(x): return x * settings.rate + options["add"], settings.names
        class Shop:
            def __init__(self, x): self.x = x
            def price(self): return price(self.x)
        def is_nothing(x): return x is settings.nothing
        hooks = {}
        def on(function): hooks[function.__name__] = function
        def fire(name): return hooks[name]()
        class Engine:
            opened = 0
            def __reduce__(self): raise TypeError("an open connection")
            def count(self): self.opened += 1; return self.opened
        engine = Engine()
    """,
    "tables.py": """
        import numpy as np
        numbers, data, words = np.zeros(200_000), bytearray(2_000_000), [0] * 700_000
        def first(): return float(numbers[0]), data[0], words[0]
    """,
    "first_seed.py": """
        import random, statistics
        random.seed(42)
        def by_library(): return statistics.NormalDist().samples(1)
        FIRST = by_library()
        random.seed(42)
    """,
    "then_draws.py": """
        import first_seed, random
        NUMBER = random.random()
        def get(): return NUMBER
    """,
    "box.py": """
        class Box:
            def __init__(self): self.items = {}
            def __getattr__(self, name): return self.items[name]
        box = Box()
        def double(x): return 2 * x
    """,
}


class Ways(unittest.TestCase):
    """Runs programs in these ways."""

    maxDiff = None

    def run_program(self, text, how, *flags, **env):
        with tempfile.TemporaryDirectory() as directory:
            for name, content in {**FILES, "program.py": HEAD + textwrap.dedent(text)}.items():
                pathlib.Path(directory, name).parent.mkdir(exist_ok=True)
                pathlib.Path(directory, name).write_text(textwrap.dedent(content))
            known = {name: value for name, value in os.environ.items() if name not in ("FILCH_SOCKET", "TZ")}
            program = [sys.executable, *flags, pathlib.Path(directory, "program.py"), how, "word"]
            done = subprocess.run(program, capture_output=True, text=True, timeout=120, env={**known, **env}, cwd=directory)
            return done.stdout if done.returncode == 0 else done.stderr

    def compare(self, name, text, *flags):
        ways = [("fork", {}), ("private node", {}), ("node", {"FILCH_SOCKET": str(self.node.socket)})]
        with futures.ThreadPoolExecutor(len(ways)) as threads:
            fork, *others = threads.map(lambda way: self.run_program(text, way[0], *flags, **way[1]), ways)
        self.assertNotIn("Traceback", fork)
        for (how, _), printed in zip(ways[1:], others):
            with self.subTest(name, how=how):
                self.assertEqual(printed, fork)

    def setUp(self):
        self.node = nodes.Node(self, "--slots", "2")


class Same(Ways):
    def prints(self, text, expected):
        for env in {}, {"FILCH_SOCKET": str(self.node.socket)}:
            self.assertEqual(self.run_program(text, "filch", **env), expected)

    def test_a_task_and_the_rest_of_its_module_have_the_same_variables(self):
        module = """
            import contextlib, filch, functools, importlib
            app, RATE = filch.Filch(), 1
            def rate(): return RATE
            class Item:
                def rate(self): return RATE
            @contextlib.contextmanager
            def timed(): yield
            class Traced:
                def __init__(self, f): functools.update_wrapper(self, f)
                def __call__(self, *args): return self.__wrapped__(*args)
                def __reduce__(self): return self.__qualname__
            @app.task
            {decorator}
            def task(item=None):
                global RATE
                RATE = 7
                {end}
            def prepared(Pool):
                def begin():
                    global RATE
                    RATE = 7
                with Pool(initializer=begin) as pool: return pool.submit(rate).result()
        """
        cases = [
            ("", "", "return item.rate()", "task.delay(Item()).get()"),
            ("", "", "return item.rate()", "call(task, Item())"),
            ("", "", "import reader; return reader.rate()", "task.delay().get()"),
            ("", "", "import reader; return reader.rate()", "__import__('reader') and task.delay().get()"),
            ("", "", "return importlib.import_module('reader').rate()", "task.delay().get()"),
            ("", "", "return globals().get('ra' + 'te'.lower(), int)()", "task.delay().get()"),
            ("", "", "return 7 * ('/modules/' in __file__)", "task.delay().get()"),
            ("", "", "pass", "prepared(Pool)"),
            ("", "@timed()", "return RATE", "task.delay().get()"),
            ("", "@Traced", "return RATE", "task.delay().get()"),
            ("site-packages", "", "return rate()", "task.delay().get()"),
            ("site-packages", "", "return rate() - 7 + BASE", "setattr(sys.modules['rated'], 'BASE', 7) or task.delay().get()"),
        ]
        for place, decorator, end, call in cases:
            files = {os.path.join(place, "rated.py"): module.format(decorator=decorator, end=end), "reader.py": "import rated\ndef rate(): return rated.RATE"}
            with self.subTest(end, call=call), mock.patch.dict(FILES, files):
                text = f"sys.path.append({place!r})\nfrom rated import *\nprint({call})"
                self.assertEqual(self.run_program(text, "filch"), "7\n")

    def test_an_attribute_imports_no_module_of_its_name(self):
        files = {
            "till/__init__.py": "",
            "till/report.py": "print('imported')",
            "till/work.py": "def run(job): return job.report\ndef plug():\n    from . import plugins\n    return plugins.csvx.ONE",
            "till/plugins/__init__.py": "",
            "till/plugins/csvx.py": "ONE = 1",
            "till/more.py": "import till as shop\ndef other(): return shop.report.__name__",
        }
        text = """
            import till.more, till.plugins.csvx, till.report, till.work, types
            print(call(till.work.run, types.SimpleNamespace(report=call(till.work.plug))))
            print(call(till.more.other))
        """
        with mock.patch.dict(FILES, files):
            self.prints(text, "imported\n1\nimported\ntill.report\n")

    def test_a_package_that_goes_without_its_data_is_named(self):
        text = """
            import contextlib, pathlib
            pathlib.Path("heavy").mkdir(); pathlib.Path("heavy/__init__.py").write_text("def one(): return 1")
            pathlib.Path("heavy/model.bin").write_bytes(bytes(17 << 20))
            import heavy
            with contextlib.redirect_stderr(sys.stdout): call(heavy.one)
        """
        self.assertIn("heavy goes along without any of its data files", self.run_program(text, "filch"))

    def test_an_exception_with_its_own_arguments_keeps_its_text(self):
        text = """
            import dataclasses, json
            class Far(ConnectionError):
                def __init__(self, *, host): super().__init__(5, "far", host)
            class Bad(json.JSONDecodeError):
                def __init__(self): super().__init__("bad", "x", 0)
            @dataclasses.dataclass(frozen=True)
            class Cold(Exception): code: int
            class Odd(SyntaxError):
                def __init__(self): super().__init__('odd')
            def fail(make): raise make()
            for make in lambda: Far(host="h"), Bad, lambda: Cold(3), Odd: print(first_pool.submit(fail, make).exception())
        """
        self.prints(text, "[Errno 5] far: 'h'\nbad: line 1 column 1 (char 0)\n3\nodd\n")

    def test_what_was_printed_before_stdout_is_replaced_arrives(self):
        self.prints("import io\ndef work():\n print(end='half')\n sys.stdout = io.StringIO()\ncall(work)", "half")

    def test_a_program_hears_what_to_do_about_what_does_not_travel(self):
        cases = {
            "as plain bytes": "sys.stderr = sys.stdout\nview = memoryview(bytes(8)).cast('d')\ncall(lambda: len(view))",
            "would lose its decorator": "import wrapt\n@wrapt.CallableObjectProxy\ndef price(): return 1\ncall(lambda: price())",
            "cannot be unpickled. Make that": "class Page:\n def __new__(cls, text): return object.__new__(cls)\nPAGE = Page('')\ncall(lambda: PAGE)",
            "force=True": "import logging\nsys.stderr = sys.stdout\ndef set_up(): logging.basicConfig(filename='/dev/null')\nset_up(), call(set_up)",
            "without the filters": "import logging\nsys.stderr = sys.stdout\nlogging.getLogger('app').addFilter(lambda _: True)\ncall(lambda: 1)",
            "write kit.rng": "from kit import rng, set_seed\nsys.stderr = sys.stdout\ncall(lambda: set_seed(1) or rng.random())",
            "cannot be pickled any more": "import far\nsys.stderr = sys.stdout\nfor far.F in [2], [(n for n in [])]: call(far.far)",
            "chunksize=1": "sys.stderr = sys.stdout\ndef slow(n): sys.modules['filch_worker'].TOO_LONG = -1\ncall(lambda: slow(0)), [*Pool().map(slow, range(200_000))]",
            "signals do not travel": "import signal\nsignal.signal(signal.SIGALRM, print)\ncall(signal.raise_signal, signal.SIGALRM)",
            "pass each call its seed": "import random\nsys.stderr = sys.stdout\nfor rng in random.Random(1), random.Random(1): call(lambda: rng.random())",
            "LD_LIBRARY_PATH": "import ctypes\ncall(lambda: ctypes.CDLL('libnone.so'))",
        }
        for advice, text in cases.items():
            self.assertIn(advice, self.run_program(text, "filch"))

    def test_a_program_hears_of_an_import_that_finds_another_value(self):
        text = """
            import plans
            sys.stderr, plans.rate = sys.stdout, %d
            import keeps
            print(call(keeps.keep))
        """
        self.assertRegex(self.run_program(text % 9, "filch"), "the import of keeps finds another value of plans.rate on workers")
        self.assertEqual(self.run_program(text % 1, "filch"), "1\n")

    def test_a_program_hears_of_an_import_that_finds_another_entry(self):
        text = """
            import tariffs
            sys.stderr, tariffs.SITE.db[%r] = sys.stdout, "prod"
            import billing
            print(call(billing.host))
        """
        self.assertIn("the import of billing finds another value of tariffs.SITE.db.host", self.run_program(text % "host", "filch"))
        self.assertEqual(self.run_program(text % "user", "filch"), "dev\n")

    def test_a_program_hears_of_an_import_that_changes_what_it_has_sent(self):
        text = """
            import crates, depot
            sys.stderr = sys.stdout
            def early(): import crates
            with Pool(initializer=%s) as pool: print(pool.submit(lambda _: depot.KINDS, crates.Box()).result())
        """
        self.assertIn("workers import crates after they have got depot.KINDS", self.run_program(text % None, "filch"))
        self.assertEqual(self.run_program(text % "early", "filch"), "['box']\n")

    def test_what_is_imported_by_name_is_that_of_a_module_which_comes_later(self):
        text = """
            from tariffs import LOADED, RATES, SITE, load, move, price
            def set_rate(rate): RATES["eu"] = rate
            def look(): len(RATES), len(LOADED)
            def swept(rate): return set_rate(rate) or load() or (price(10), LOADED)
            def late(rate):
                set_rate(rate)
                import tariffs
                return tariffs.price(10)
            with Pool(initializer=set_rate, initargs=(5,)) as pool: print(*pool.map(price, [1, 2]))
            with Pool(initializer=look) as pool: print(*pool.map(swept, [2, 3]))
            print(call(late, 4))
            with Pool(initializer=lambda: setattr(SITE, "debug", True)) as pool: print(pool.submit(move).result())
        """
        self.compare("imported by name", text)

    def test_a_module_that_comes_later_adds_nothing_twice_and_takes_nothing_away(self):
        text = """
            from depot import KINDS
            from tariffs import RATES, price
            from crates import Box
            def keep(): global kept; kept = [KINDS, RATES]
            def change():
                RATES["us"] = 3
                KINDS.append("bag")
                return kept, price(1), Box().kinds()
            with Pool(initializer=keep) as pool: print(pool.submit(change).result())
        """
        self.compare("kept by an initializer", text)

    def test_a_module_has_what_the_program_has_changed_before_it_was_imported(self):
        text = """
            import options
            options.limits["rows"] = 3
            sys.stderr, options.flags.fast, options.flags.safe = sys.stdout, False, True
            options.parser["db"]["host"] = "far"
            import report
            from report import bounds
            def by_name(): return bounds
            def both(): return options.flags.fast, report.flags is options.flags
            print(call(by_name), call(report.report), call(both))
            options.limits["rows"] = 4
            print(call(report.report))
        """
        self.compare("changed before an import", text)
        self.compare("a default and a property", "import defaults\ndefaults.train.rate = defaults.checked.rate = 3\nimport rates\nprint(call(rates.both))")
        self.compare("a default that becomes None", "import defaults\ndefaults.train.rate = None\nimport rates\nprint(call(rates.both))")

    def test_use_before_an_import_does_not_part_an_object_from_its_class(self):
        self.assertEqual(self.run_program("import bookcase\nbookcase.shelf.load()\nimport books\nprint(call(books.is_same))", "filch").strip(), "True")

    def test_what_only_imports_have_changed_stays_the_object_of_its_module(self):
        self.compare("changed by imports", "import views\nprint(call(views.view))")

    def test_a_program_hears_of_an_object_that_it_has_replaced_before_an_import(self):
        text = "import options\nsys.stderr, options.flags = sys.stdout, options.Options(False)\nimport report\ncall(report.report)"
        self.assertIn("another value than this program for options.flags.fast", self.run_program(text, "filch"))

    def test_a_program_hears_of_a_setting_of_an_import_that_workers_do_not_repeat(self):
        text = "sys.stderr = sys.stdout\nimport overrides, report\ncall(report.report)"
        self.assertIn("another value than this program for options.flags.fast.", self.run_program(text, "filch"))

    def test_no_note_for_an_entry_that_an_import_does_not_read(self):
        text = """
            import tariffs
            sys.stderr, tariffs.RATES["eu"] = sys.stdout, 5
            import offers
            tariffs.RATES["us"] = 2
            print(call(offers.rate))
        """
        self.prints(text, "5\n")

    def test_functions_start_processes_as_the_program_does(self):
        text = """
            import multiprocessing
            multiprocessing.set_start_method("spawn")
            print(call(lambda: multiprocessing.get_start_method()), end="")
        """
        self.prints(text, "spawn")

    def test_map_uses_the_submit_of_a_subclass(self):
        text = """
            class Counting(Pool):
                def submit(self, *args): print("call"); return super().submit(*args)
            print(*Counting().map(abs, [-1, -2]))
        """
        self.prints(text, "call\ncall\n1 2\n")

    def test_a_child_can_call_what_another_thread_was_sending_at_the_fork(self):
        text = """
            import filch, multiprocessing, threading
            sending, forked = threading.Event(), threading.Event()
            task = filch.Filch().task(lambda: 7)
            def declare(session): del task.declare; sending.set(); forked.wait(); return task.declare(session)
            task.declare = declare
            threading.Thread(target=lambda: task.delay().get()).start()
            sending.wait()
            child = multiprocessing.get_context("fork").Process(target=lambda: print(task.delay().get()))
            child.start(); forked.set(); child.join()
        """
        self.prints(text, "7\n")

    def test_a_program_ends_well_while_a_daemon_thread_compares_variables(self):
        text = """
            import filch, threading, time
            inside = threading.Event()
            class Data:
                def __reduce__(self):
                    while threading.current_thread().daemon: inside.set(); time.sleep(0)
                    return int, ()
            data = Data()
            task = filch.Filch().task(lambda: data)
            print(task.delay().get(), task.delay().get())
            threading.Thread(target=task.delay, daemon=True).start()
            inside.wait()
        """
        self.prints(text, "0 0\n")

    def test_a_program_hears_that_a_singleton_does_not_stay_prepared(self):
        text = """
            class Config:
                only = None
                def __new__(cls): Config.only = Config.only or super().__new__(cls); return Config.only
            sys.stderr, config = sys.stdout, Config()
            config.model = None
            def prepare(): config.model = "ready"
            with Pool(initializer=prepare) as pool: pool.submit(lambda: config.model).result()
        """
        self.assertIn("the initializer has changed config. If that is a singleton", self.run_program(text, "filch"))

    def test_a_program_hears_that_a_class_registers_under_the_name_of_its_base(self):
        text = """
            import hidden
            sys.stderr = sys.stdout
            class Fast(hidden.Plugin): name = "fast"
            call(lambda: Fast.name)
        """
        self.assertIn("finds 'plain' as Fast.name", self.run_program(text, "filch"))

    def test_what_c_code_prints_arrives(self):
        text = """
            import ctypes
            def speak(): ctypes.CDLL(None).printf(b"from C")
            with Pool() as pool: pool.submit(speak).result()
        """
        self.prints(text, "from C")

    def test_each_call_of_map_has_an_empty_directory_its_retries_and_its_time(self):
        text = """
            import os, time
            from filch import File
            def render(n):
                os.mkdir("files")
                with open("out", "a") as file: file.write(str(n))
                return File("out")
            def flaky(path):
                if not os.path.exists(path): os.mkdir(path); raise ConnectionError
                return 1
            def late(n): time.sleep(0.2 * (n >= 2970))
            with Pool() as pool: print([int(f.read_bytes()) for f in pool.map(render, range(30), chunksize=10)] == list(range(30)))
            with Pool(retries=1) as pool: print(sum(pool.map(flaky, map(os.path.abspath, "ab"))))
            with Pool(timeout=5) as pool: print(len(list(pool.map(late, range(3000)))))
        """
        self.prints(text, "True\n2\n3000\n")

    def test_files_of_globals_and_initializers_serve_all_calls(self):
        text = """
            import pathlib
            from filch import File
            path = pathlib.Path("reference"); path.write_text("a")
            REFERENCE = File(path)
            def use(): return open(REFERENCE).read()
            def begin(file): global kept; kept = file
            def use_kept(): return open(kept).read()
            with Pool(1, initializer=begin, initargs=(File(path),)) as pool:
                print(*[pool.submit(f).result() for f in (use, use_kept) * 4])
                path.write_text("bb")
                print(pool.submit(use).result())
        """
        self.prints(text, "a a a a a a a a\nbb\n")

    def test_an_initializer_prepares_global_variables_and_not_copies(self):
        text = """
            import functools, os, pathlib, random, sys
            pathlib.Path("scoring.py").write_text("class Model:\\n    w = 1\\n    def load(self, w): self.w = w\\nmodel = Model()\\n")
            import scoring
            model, table, rng = scoring.Model(), {"w": 1}, random.Random()
            from scoring import model as alias
            class Heavy(scoring.Model):
                def load(self, w): self.w = 2 * w
                def __load(self): self.w = 10
            heavy, variants = Heavy(), []
            for k in 10, 20:
                def variant(k=k): return k
                variants.append(variant)
            def setup(one, w): one.load(w)
            def replace():
                global slow
                slow = functools.partial(int, 10)
            def slow(): return 1
            for first, args, read in [
                (model.load, (10,), lambda: model.w),
                (setup, (model, 10), lambda: model.w),
                (functools.partial(setup, one=model, w=10), (), lambda: model.w),
                (scoring.model.load, (10,), lambda: scoring.model.w),
                (table.update, ({"w": 10},), lambda: table["w"]),
                (rng.seed, (1,), lambda: 10 * (rng.random() == random.Random(1).random())),
                (os.environ.update, ({"WEIGHT": "10"},), lambda: os.environ.get("WEIGHT")),
                (sys.path.append, ("10",), lambda: sys.path[-1]),
                (replace, (), slow),
                (super(Heavy, heavy).load, (10,), lambda: heavy.w),
                (heavy._Heavy__load, (), lambda: heavy.w),
                (table.__setitem__, ("w", 10), lambda: table["w"]),
                (alias.load, (10,), lambda: alias.w),
                (lambda: variant(), (), variants[0]),
            ]:
                with Pool(1, initializer=first, initargs=args) as pool: print(pool.submit(read).result())
        """
        self.prints(text, "10\n" * 14)

    def test_an_imported_variable_stays_when_its_module_gets_another_one(self):
        text = """
            import pathlib
            pathlib.Path("conf.py").write_text("config = [1]\\ndef load():\\n    global config\\n    config = [2]\\n")
            import conf
            from conf import config
            def read(): return config[0], conf.config[0]
            print(call(read))
            conf.load()
            print(call(read))
            conf.config = config
            print(call(lambda: config is conf.config))
        """
        self.prints(text, "(1, 1)\n(1, 2)\nTrue\n")

    def test_what_an_initializer_prepares_in_vain_is_said(self):
        text = """
            import io, pathlib, sys
            sys.stderr = io.StringIO()
            pathlib.Path("scoring.py").write_text("weights = {}")
            import scoring
            table, rate = {"w": 1}, [1]
            def load(weights): table["w"] = weights["w"] = 10 * rate[0]
            def read(): return table["w"] * rate[0]
            with Pool(1, initializer=load, initargs=(scoring.weights,)) as pool:
                print(pool.submit(read).result())
                rate[0] = 2
                print(pool.submit(read).result())
                table["title"] = "weights"
                print(pool.submit(read).result())
            print(*(line.split(",")[0] for line in sys.stderr.getvalue().splitlines()), sep="\\n")
        """
        self.prints(text, "10\n20\n2\nfilch: the initializer has changed a copy of scoring.weights\nfilch: this program has changed its variable table\n")

    def test_a_loop_variable_with_the_name_of_one_of_the_initializer_is_named(self):
        text = """
            import io, sys
            sys.stderr = io.StringIO()
            def load():
                global model
                model = 5
            def read(): return model
            with Pool(1, initializer=load) as pool:
                for model in "abc":
                    pool.submit(read).result()
            print(sys.stderr.getvalue().split(",")[0])
        """
        self.prints(text, "filch: this program has changed its variable model\n")

    def test_no_call_waits_behind_a_long_one_while_a_slot_is_free(self):
        text = """
            import os, tempfile, time
            def call(number, directory):
                while number == 150 and len(os.listdir(directory)) < 199: time.sleep(0.05)
                open(f"{directory}/{number}", "w").close()
            with Pool(2) as pool:
                for _ in range(4):
                    directory = os.path.abspath(tempfile.mkdtemp(dir="."))
                    print(len([one.result() for one in [pool.submit(call, number, directory) for number in range(200)]]))
        """
        self.prints(text, "200\n" * 4)

    def test_a_module_that_a_later_function_needs_logs_once(self):
        self.prints("import logs\n[*first_pool.map(abs, range(50))]\nprint(call(logs.count))", "1\n")

    def test_typed_dictionaries_of_every_form(self):
        text = """
            from typing import TypedDict
            Row = TypedDict("Row", {"a": int})
            class Scored(Row, total=False): b: int
            def score(row: Row) -> Scored: return Scored(row, b=2), set(Scored.__required_keys__), list(Scored.__annotations__)
            print(call(score, {"a": 1}))
        """
        self.prints(text, "({'a': 1, 'b': 2}, {'a'}, ['a', 'b'])\n")

    def test_a_spawned_process_has_loggers_and_attribute_dictionaries(self):
        text = """
            import contextlib, io, logging, multiprocessing
            log = logging.getLogger("mine"); log.setLevel("INFO"); log.addHandler(logging.StreamHandler())
            class Config(dict):
                def __init__(self, **values): super().__init__(values); self.__dict__ = self
            config = Config(a=1)
            def inner():
                config.update(a=2)
                with contextlib.redirect_stderr(io.StringIO()) as said: log.info("once"), logging.basicConfig(), log.info("once")
                return config.a, log.level, said.getvalue().count("once")
            def outer():
                with multiprocessing.get_context("spawn").Pool(1) as pool: return pool.apply(inner)
            if __name__ == "__main__": print(call(outer))
        """
        self.prints(text, "(2, 20, 2)\n")

    def test_a_dictionary_stays_its_own_attributes(self):
        text = """
            class Config(dict):
                def __init__(self, **values): super().__init__(values); self.__dict__ = self
            config = Config(a=1, b=2)
            def change():
                config.a = 5
                return config["a"], config.b
            print(call(change))
            config.b = 3
            print(call(change))
            class View(dict): __dict__ = property(lambda self: self)
            print(call(len, View(a=1)))
        """
        self.prints(text, "(5, 2)\n(5, 3)\n1\n")

    def test_all_calls_begin_where_the_initializer_has_gone(self):
        text = """
            import os, pathlib
            from filch import File
            os.mkdir("place"); pathlib.Path("place/kept").write_text("k"); pathlib.Path("given").write_text("g")
            def join(file, n):
                pathlib.Path(str(n)).write_text(open(file).read() + open("kept").read())
                return File(str(n))
            with Pool(1, initializer=os.chdir, initargs=(os.path.abspath("place"),)) as pool:
                files = [pool.submit(join, File("given"), n).result() for n in range(2)]
                files += pool.map(join, [File("given")] * 3, range(2, 5), chunksize=3)
            print(*[open(file).read() for file in files], *sorted(os.listdir("place")))
        """
        self.prints(text, "gk gk gk gk gk 0 1 2 3 4 kept\n")

    def test_an_argument_that_a_worker_keeps_stays_as_it_is(self):
        text = """
            import numpy as np, filch
            app, kept = filch.Filch(), []
            @app.task
            def make(v): return np.full(500_000, v)
            @app.task
            def keep(table, other): kept.append(table)
            @app.task
            def mean(): return kept[0].mean() if kept else 1
            keep.delay(np.full(500_000, 1.0), make.delay(2.0)).get()
            print(all(make.delay(v).get().any() and mean.delay().get() == 1 for v in (7.0, 8.0, 9.0)))
        """
        self.prints(text, "True\n")

    def test_changes_reach_tasks_of_tasks_and_methods_of_results(self):
        text = """
            import filch, settings, work
            app, rate = filch.Filch(), 1
            class Order:
                def price(self): return rate
            @app.task
            def leaf(): return rate
            @app.task
            def middle(): return leaf.delay().id
            @app.task
            def order(): return Order()
            @app.task
            def shop(): return work.Shop(1)
            @app.task
            def bill(one): return one.price()
            first, second = order.delay(), shop.delay()
            for rate in 2, 5, 9:
                settings.rate = rate
                print(app.result(middle.delay().get()).get(), bill.delay(first).get(), bill.delay(second).get()[0])
        """
        self.prints(text, "2 2 2\n5 5 5\n9 9 9\n")

    def test_a_logger_writes_as_in_the_program(self):
        text = """
            import logging
            sys.stderr = sys.stdout
            log = logging.getLogger("app"); log.setLevel(logging.INFO); log.addHandler(logging.StreamHandler())
            def work(): logging.getLogger("app.work").info("done"); log.debug("detail")
            call(work)
        """
        self.prints(text, "done\n")

    def test_what_an_initializer_writes_for_one_call_only_is_said(self):
        text = NOTES + """
            import os, tempfile
            def unpack(): open("rules", "w").close()
            def apart(): os.chdir(tempfile.mkdtemp()); unpack()
            def has(_): return os.path.exists("rules")
            said = notes(lambda: [*Pool(1, initializer=unpack).map(has, range(3))])
            print("the initializer has written 'rules'" in said, "has()" in said)
            print(repr(notes(lambda: print([*Pool(1, initializer=apart).map(has, range(3))]))))
        """
        self.prints(text, "True False\n[True, True, True]\n''\n")

    def test_a_seed_at_the_top_of_a_module_serves_imports_but_no_library_in_a_call(self):
        text = """
            import first_seed, then_draws
            def drawn(): return first_seed.by_library(), then_draws.get()
            one, other = [Pool(1, initializer=start).submit(drawn).result() for start in (int, str)]
            print(one[0] != other[0], one[1] == other[1] == then_draws.get())
            with Pool(1) as pool: print(pool.submit(first_seed.by_library).result() != first_seed.FIRST, pool.submit(then_draws.get).result() == then_draws.get())
        """
        self.prints(text, "True True\nTrue True\n")

    def test_a_disabled_logger_is_silent_until_it_is_enabled(self):
        text = """
            import logging
            sys.stderr = sys.stdout
            log = logging.getLogger("app"); log.disabled = True
            def work(): log.warning("noise"); logging.getLogger("app.part").warning("part")
            call(work)
            def enable(): log.disabled = False
            def own(): log.warning("own")
            with Pool(1, initializer=enable) as pool: pool.submit(own).result()
            log.disabled = False
            def later(): log.warning("again")
            call(later)
        """
        self.prints(text, "part\nown\nagain\n")

    def test_a_call_that_runs_late_has_the_settings_of_its_time(self):
        text = """
            import os, pathlib, time, filch, settings
            app = filch.Filch()
            @app.task
            def wait(path):
                while not os.path.exists(path): time.sleep(0.02)
            @app.task
            def read(_): return settings.rate
            gate = wait.delay(os.path.abspath("over"))
            early = [read.delay(gate) for _ in range(8)]
            settings.rate = 2
            print({read.delay(None).get() for _ in range(8)})
            pathlib.Path("over").touch()
            print({one.get() for one in early})
        """
        self.assertEqual(self.run_program(text, "filch", FILCH_SOCKET=str(self.node.socket)), "{2}\n{1}\n")

    def test_what_is_written_in_vain_is_said_whatever_the_result_is(self):
        text = """
            import contextlib, io, sqlite3, numpy as np, store
            sqlite3.connect("rows.db").execute("create table r (i)")
            def short(): open("model", "w").close(); return np.zeros(10_000)
            def long(): open("model", "w").close(); return np.zeros(1_000_000)
            for f in short, long, store.count, store.add:
                with contextlib.redirect_stderr(io.StringIO()) as said: result = call(f)
                print(np.size(result), "has written" in said.getvalue())
        """
        self.prints(text, "10000 True\n1000000 True\n1 False\n1 True\n")

    def test_who_misses_a_class_or_returns_a_temporary_file_is_told(self):
        text = """
            import contextlib, io, pickle, tempfile
            class Model: pass
            try: call(pickle.loads, pickle.dumps(Model()))
            except AttributeError as error: print("'Model'" in str(error), "name this one" in str(getattr(error, "__notes__", "name this one")))
            with contextlib.redirect_stderr(io.StringIO()) as said: call(tempfile.mkdtemp)
            print("temporary directory" in said.getvalue())
        """
        self.prints(text, "True True\nTrue\n")

    def test_a_call_is_over_as_soon_as_it_is_cancelled(self):
        text = """
            import filch, time
            nap = filch.Filch().task(lambda: time.sleep(600))
            def cancelled(ask, by_id):
                result = nap.delay()
                while result.status != "STARTED": time.sleep(0.01)
                result = nap.app.result(result.id) if by_id else result
                return result.cancel() and ask(result)
            print({cancelled(ask, by_id) for ask in [lambda r: r.status == "REVOKED", lambda r: r.ready()] * 3 for by_id in (False, True)})
        """
        self.prints(text, "{True}\n")

    def test_a_callback_that_waits_for_a_call_is_refused(self):
        text = """
            import io, os, queue, time
            said, go = queue.Queue(), os.path.abspath("go")
            def held():
                while not os.path.exists(go): time.sleep(0.01)
            def block():
                sys.stderr = io.StringIO()
                with type(first_pool)() as other: other.submit(abs, 1)
                raise Exception(sys.stderr.getvalue().removeprefix("filch: "))
            one = lambda: first_pool.submit(abs, 1)
            ways = lambda: one().result(), lambda: one().result(60), lambda: one().exception(), lambda: list(first_pool.map(abs, [1], timeout=60)), block
            def then(_):
                for way in ways:
                    try: said.put(repr(way()))
                    except Exception as error: said.put(str(error))
            first_pool.submit(held).add_done_callback(then)
            open(go, "w").close()
            for _ in ways: print(said.get()[:22])
        """
        self.prints(text, "a callback cannot wait\n" * 5)

    def test_a_callback_that_blocks_all_results_is_named(self):
        text = """
            import concurrent.futures, io, os, time
            go, sys.stderr = os.path.abspath("go"), io.StringIO()
            def held():
                while not os.path.exists(go): time.sleep(0.01)
            told = concurrent.futures.Future()
            def then(_): concurrent.futures.wait([first_pool.submit(abs, 1), told], return_when="FIRST_COMPLETED")
            first_pool.submit(held).add_done_callback(then)
            open(go, "w").close()
            while "the callback then() has run" not in sys.stderr.getvalue(): time.sleep(0.05)
            told.set_result(None)
            print("named")
        """
        self.prints(text, "named\n")

    def test_results_arrive_whatever_a_callback_raises(self):
        text = """
            import asyncio, os, time
            go = os.path.abspath("go")
            def held():
                while not os.path.exists(go): time.sleep(0.01)
            def then(_): raise asyncio.CancelledError
            first = first_pool.submit(held)
            for callback in then, sys.exit, lambda _: print("next"): first.add_done_callback(callback)
            open(go, "w").close()
            first.result()
            print(first_pool.submit(abs, -1).result(60))
        """
        self.prints(text, "next\n1\n")

    def test_workers_keep_no_mock(self):
        text = """
            import pathlib
            from unittest import mock
            pathlib.Path("store.py").write_text("import json, threading\\nlock = threading.Lock()\\ndef kinds(): return type(json).__name__, type(lock).__name__, callable(open)")
            import store
            def kinds(): return store.kinds()
            with mock.patch("store.json", 1), mock.patch("store.lock", 2), mock.patch("store.open", 3): print(call(kinds))
            print({call(kinds) for _ in range(8)})
        """
        self.prints(text, "('int', 'int', False)\n{('module', 'lock', True)}\n")

    def test_programs_that_a_function_starts_know_their_directory(self):
        text = """
            import os, subprocess
            def knows(): return os.path.samefile(subprocess.check_output(["printenv", "PWD"]).strip(), ".")
            print(call(knows))
        """
        self.prints(text, "True\n")

    def test_no_name_outlasts_its_call_in_a_batch(self):
        text = """
            import os, time
            def count(n):
                os.makedirs(".data", exist_ok=True)
                open(f".data/{n}", "w").close()
                time.sleep(0.001)
                return len(os.listdir(".data"))
            print(max(first_pool.map(count, range(20), chunksize=10)))
        """
        self.assertEqual(self.run_program(text, "filch", FILCH_SOCKET=str(self.node.socket)), "1\n")

    def test_a_module_is_as_it_was_imported(self):
        text = """
            import importlib, pathlib
            def save(factor): pathlib.Path("model.py").write_text(f"def score(x): return x * {factor}")
            save(1)
            import model
            def run(): return model.score(2) + offset
            save(1000)
            for offset in 0, 1: print(call(run)); import csv, sqlite3
            importlib.reload(model)
            print(call(run))
        """
        self.prints(text, "2\n3\n2001\n")

    def test_texts_bring_tables_for_duckdb_and_nothing_that_cannot_travel(self):
        text = """
            import duckdb, pandas
            def total():
                "@file program.py, for @first_pool and me@secret"
                for query in "select 1", "select sum(y) from df": found = duckdb.connect().sql(query).df()
                return int(found.query("index in@rows").iat[0, 0]), hasattr(sys.modules["__main__"], "SECRET".lower())
            with open(__file__) as file: secret, rows = pandas.DataFrame(), [0]
            for y in 1, 5:
                df = pandas.DataFrame({"y": [y]})
                print(first_pool.submit(total).result())
            df = df * 2
            print(call(lambda query: duckdb.connect().sql(query).fetchall(), "select y from df"))
        """
        self.assertEqual(self.run_program(text, "filch"), "(1, False)\n(5, False)\n[(10,)]\n")

    def test_duckdb_finds_the_present_arrays_and_tables_of_own_classes(self):
        text = """
            import duckdb, numpy, pandas
            class Sales(pandas.DataFrame): pass
            def total(): return duckdb.connect().sql("select column0, x, y from plain, columns_, sales").fetchall()
            for n in 1, 5:
                plain, columns_, sales = numpy.array([n]), {"x": numpy.array([n])}, Sales({"y": [n]})
                print(first_pool.submit(total).result())
        """
        self.assertEqual(self.run_program(text, "filch"), "[(1, 1, 1)]\n[(5, 5, 5)]\n")

    def test_tables_are_found_in_each_form_of_sql(self):
        from filch import _names

        for query in (
            "create table u as from t", "with u as (from t) from u", "-- all\nfrom t", "select x from -- which\n t", "select* from t", 'from"t"', "from 't'",
            "insert into u from t", "select 1 from u, t", "select 1 from /* it */ t", "SELECT 1 FROM u\nJOIN t ON true",
        ):
            self.assertIn("t", _names._words_of(compile(f"sql({query!r})", "", "eval"), None)[1], query)
        self.assertFalse(_names._words_of(compile("print('reading t from part')", "", "eval"), None)[1])

    def test_a_variable_that_only_a_text_names_may_come_late_or_stop_being_a_table(self):
        text = """
            import duckdb, numpy, pandas
            def total(): return duckdb.sql("select sum(x) from orders").fetchall()[0][0]
            def below(): return len(pandas.DataFrame({"x": range(9)}).query("x < @limit"))
            def plain(): return "no data from the file", hasattr(sys.modules["__main__"], "DATA".lower())
            def show(function): print("error" if (future := first_pool.submit(function)).exception() else future.result(), end=" ")
            data = numpy.zeros(3)
            show(total); show(below)
            for limit in 3, 7: show(below)
            for orders in pandas.DataFrame({"x": [2]}), None, pandas.DataFrame({"x": [5]}): show(total)
            print(call(plain)[1])
            orders = duckdb.sql("select 50 x")
            try: call(total)
            except TypeError as error: print("orders" in str(error))
        """
        self.assertEqual(self.run_program(text, "filch"), "error error 3 7 2 error 5 False\nTrue\n")

    def test_the_traceback_of_a_spawned_process_has_file_and_line(self):
        text = """
            import multiprocessing
            def inner(): return 1 / 0
            def outer():
                with multiprocessing.get_context("spawn").Pool(1) as pool:
                    try: pool.apply(inner)
                    except ZeroDivisionError as error: return [word in str(error.__cause__) for word in ("program.py", "return 1 / 0")]
            if __name__ == "__main__": print(call(outer))
        """
        self.prints(text, "[True, True]\n")

    def test_files_that_go_away_fail_no_call(self):
        text = """
            import app.config, far, os, pathlib, filch._pack as pack
            os.mkdir("tmp"); pathlib.Path("tmp/1").touch(); pathlib.Path("spool.py").write_text("DIR = 'tmp'")
            import spool
            os.rename("app/config.py", "app/other.py"); os.remove("far.py")
            archive = pack._archive
            pack._archive = lambda files: pathlib.Path("tmp/1").unlink(True) or archive(files)
            print(call(lambda: (app.config.RATE, far.far(), spool.DIR)))
        """
        self.prints(text, "(1, 1, 'tmp')\n")

    def test_options_of_libraries_that_workers_lack_are_named(self):
        text = """
            import joblib, matplotlib, pandas, re, sklearn
            def set_up():
                pandas.set_option("display.precision", 2)
                sklearn.set_config(transform_output="pandas")
                matplotlib.rcParams["savefig.dpi"] = 300
            def work(): return bool(pandas and sklearn and matplotlib)
            def initialized():
                with Pool(initializer=set_up) as pool: pool.submit(work).result()
            def named(text): print(sorted(re.findall(r"program has [(](.*)[)]", text)))
            pandas.set_option("display.max_rows", 5)
            named(notes(lambda: call(work)))
            set_up()
            for run in lambda: call(work), initialized, lambda: joblib.Parallel(2, backend="filch")([joblib.delayed(work)()]): named(notes(run))
            named(str(first_pool.submit(lambda: work() / 0).exception().__cause__))
        """
        lacking = "['display.precision', 'savefig.dpi', 'transform_output']\n"
        self.assertEqual(self.run_program(NOTES + text, "filch"), f"[]\n{lacking}[]\n[]\n{lacking}")

    def test_who_may_write_into_a_memmap_is_told_that_it_is_a_copy(self):
        text = """
            import numpy as np
            def first(array): return array[0]
            def own(): return out[0]
            out = np.memmap("out", mode="w+", shape=4)
            for args in (first, out), (own,), (first, np.memmap("out", mode="r")):
                print("travels as a copy" in notes(lambda: call(*args)))
        """
        self.prints(NOTES + text, "True\nTrue\nFalse\n")

    def test_who_may_write_into_shared_memory_is_told_that_it_is_a_copy(self):
        text = """
            import mmap, multiprocessing, counts, numpy as np
            from counts import total
            raw, mapped = np.frombuffer(multiprocessing.RawArray("d", 4)), {"part": np.ndarray(4, buffer=mmap.mmap(-1, 32))[1:]}
            private, returned = np.frombuffer(mmap.mmap(-1, 32, access=mmap.ACCESS_COPY)), call(np.ones, 1 << 18)
            def initialized():
                with Pool(initializer=len, initargs=(raw,)) as pool: pool.submit(int).result()
            told = [lambda: call(lambda: raw[0]), lambda: call(lambda: len(mapped)), initialized, lambda: call(counts.add), lambda: call(lambda: total.value)]
            for run in *told, lambda: call(lambda one: one[0], raw), lambda: call(lambda: private[0] + returned[0]):
                print(int("workers share no memory" in notes(run)), end="")
        """
        self.prints(NOTES + text, "1111100")

    def test_what_only_processes_of_one_machine_share_is_refused(self):
        text = """
            import mmap, multiprocessing as mp
            def use(): return shared
            def initialized():
                with Pool(initializer=id, initargs=(shared,)) as pool: pool.submit(int).result()
            said = set()
            with mp.get_context("fork").Manager() as manager:
                for shared in manager.dict(), manager.Queue(), mp.Value("i"), mp.Array("i", 2), mp.RawValue("i"), mp.RawArray("i", 2), mp.Lock(), mp.Queue(), mp.Pipe()[0], mmap.mmap(-1, 8):
                    for run in lambda: call(use), lambda: call(id, [shared]), initialized:
                        try: said.add(run())
                        except TypeError as error: said.add("workers share no memory" in str(error))
            print(said)
        """
        self.prints(text, "{True}\n")

    def test_the_limit_for_digits_reaches_functions_that_were_sent_before(self):
        text = """
            import filch
            def limit(): return sys.get_int_max_str_digits()
            task = filch.Filch().task(limit)
            for digits in 5000, 0, 700:
                sys.set_int_max_str_digits(digits)
                print(task.delay().get(), task.delay().get(), call(limit))
        """
        self.prints(text, "5000 5000 5000\n0 0 0\n700 700 700\n")

    def test_submodules_are_there_for_getattr(self):
        text = """
            import xml.dom, wsgiref.util, wsgiref as web
            def named(name): return getattr(xml, name).__name__
            def renamed(name): return getattr(web, name).__name__
            print(call(named, "dom"), call(renamed, "util"))
        """
        self.prints(text, "xml.dom wsgiref.util\n")

    def test_a_task_has_the_options_of_its_executor_unless_it_has_its_own(self):
        text = """
            import os, filch
            @filch.Filch().task(env={"B": "own"})
            def read(): return os.environ["A"], os.environ["B"]
            with Pool(env={"A": "pool", "B": "pool"}) as pool: print(*pool.submit(read).result())
        """
        self.prints(text, "pool own\n")

    def test_joblib_ends_after_an_item_that_cannot_be_sent_and_after_its_time_limit(self):
        text = """
            import threading, time
            from joblib import Parallel, delayed, parallel_config
            with parallel_config(backend="filch"):
                for options, function, items in ({}, str, [*range(30), threading.Lock(), 1]), ({"timeout": 3}, time.sleep, [600] * 3):
                    try: Parallel(2, batch_size=1, **options)(map(delayed(function), items))
                    except Exception as error: print(type(error).__name__)
                print(Parallel(2)(map(delayed(abs), [-1, -2])))
        """
        self.prints(text, "TypeError\nTimeoutError\n[1, 2]\n")

    def test_all_calls_that_wait_for_max_workers_end_if_they_cannot_be_sent(self):
        text = """
            import os, pathlib, time, filch
            def wait(path):
                while not os.path.exists(path): time.sleep(0.02)
            big = pathlib.Path("big"); big.write_bytes(bytes(2 << 20))
            with Pool(1) as pool:
                pool._limit = 1  # Also on a machine with one core.
                pool.submit(wait, os.path.abspath("over"))
                later = [pool.submit(str, filch.File(big)) for _ in range(500)]
                big.write_bytes(bytes(3 << 20)); pathlib.Path("over").touch()
            print({"RecursionError" not in repr(one.exception()) and one.exception() is not None for one in later})
        """
        self.prints(text, "{True}\n")

    def test_a_program_hears_that_what_it_sets_in_the_classes_of_its_modules_stays_here(self):
        text = """
            import types
            from units import Config, Small
            sys.stderr = types.SimpleNamespace(write=lambda text: print(text.split()[5]), flush=int)
            def read(): return Small().scaled(), Small.depth, Config.Server.host
            with Pool() as pool:
                print(pool.submit(read).result())
                Config.unused = Config.rate = 2; pool.submit(read).result()
                Config.rate = Small.depth = 3; pool.submit(read).result()
                Config.Server.host = "there"; print(pool.submit(read).result())
                Config.of_library = Config.extra = 1; pool.submit(lambda: getattr(Config(), "extra", 0)).result()
        """
        said = "units.Config.rate,\nunits.Small.depth,\nunits.Config.Server.host,\n"
        self.prints(text, f"(10, 1, 'here')\n{said}(10, 1, 'here')\nunits.Config.extra,\nunits.Config.unused,\n")

    def test_joblib_reads_other_results_and_keeps_to_its_numbers(self):
        text = """
            import filch, os, tempfile, time
            from joblib import Parallel, delayed, parallel_config
            here = tempfile.TemporaryDirectory()
            def once(n, place):
                if not os.path.exists(f"{place}/{n}"): raise OSError(open(f"{place}/{n}", "w").close())
                return n
            with filch.Executor() as pool, parallel_config(backend="filch", retries=1):
                first = pool.map(lambda n: time.sleep(0.02) or n, range(40), buffersize=2)
                print(sum(Parallel(2)(delayed(once)(n, here.name) for n in first)))
        """
        self.prints(text, "780\n")

    def test_joblib_may_have_an_initializer(self):
        text = """
            import filch
            from joblib import Parallel, delayed, parallel_config
            def load(name): global model; model = name
            def use(_): return model
            with parallel_config(backend="filch"): print(set(Parallel(2, initializer=load, initargs=("m",))(map(delayed(use), range(4)))))
        """
        self.prints(text, "{'m'}\n")

    def test_caches_of_static_methods_follow_the_variables(self):
        text = """
            import functools
            class Price:
                @staticmethod
                @functools.cache
                def of(x): return x * RATE
            def price(_): return Price.of(10)
            with Pool() as pool:
                for RATE in 1, 2, 3: print(set(pool.map(price, range(8))), end="")
        """
        self.prints(text, "{10}{20}{30}")

    def test_caches_are_found_below_decorators_without_waking_a_proxy(self):
        text = """
            import functools, depot
            def logged(f): return lambda: f()
            class Counted:
                def __init__(self, f): self.f = f
                def __call__(self): return self.f()
            first, second = logged(functools.cache(lambda: RATE)), Counted(functools.cache(lambda: RATE))
            named = {"third": functools.cache(lambda: RATE)}
            def read(_): return first(), second(), named["third"](), depot.db()
            for RATE, depot.DB in (1, "a"), (2, "b"):
                with Pool() as pool: print(*set(pool.map(read, range(8))))
        """
        self.prints(text, "(1, 1, 1, 'a')\n(2, 2, 2, 'b')\n")

    def test_the_module_of_a_warning_is_imported_with_the_environment(self):
        text = """
            import os, warnings
            os.environ["VAT"] = "25"
            import depot
            warnings.simplefilter("error", depot.Stale)
            def check():
                try: warnings.warn("old", depot.Stale)
                except depot.Stale: return depot.VAT
            print(call(check))
        """
        self.prints(text, "['25']\n")

    def test_arguments_are_unpickled_after_the_changes_of_the_program(self):
        text = """
            import os, depot
            for depot.DB, os.environ["REGION"] in ("prod", "eu"), ("test", "us"):
                with Pool() as pool: print(*set(pool.map(depot.Client().where, range(8))), pool.submit(getattr, depot.Client(), "db").result())
        """
        self.prints(text, "('prod', 'eu') ('prod', 'eu')\n('test', 'us') ('test', 'us')\n")

    def test_the_module_of_an_argument_registers_itself_once(self):
        text = """
            import crates, operator
            def keep(box): global kept; kept = box
            with Pool(initializer=keep, initargs=(crates.Box(),)) as pool: print(pool.submit(lambda: kept.kinds()).result())
            print(*first_pool.map(operator.methodcaller("kinds"), [crates.Box()]))
        """
        self.prints(text, "['box']\n['box']\n")

    def test_a_variable_that_is_as_it_once_was_is_new_on_workers(self):
        text = """
            seen = []
            def add(x): seen.append(x); return [*seen]
            def look(): return [*seen]
            [one.result() for one in [first_pool.submit(add, "old") for _ in range(8)]]
            seen.append("mine"); first_pool.submit(look).result(); seen.clear()
            print(first_pool.submit(add, "new").result())
        """
        self.prints(text, "['new']\n")

    def test_a_file_in_a_variable_is_watched_below_links_and_named_in_a_module(self):
        text = """
            import filch, os, pathlib
            sys.stderr = sys.stdout
            for name in "set", "far_away": os.makedirs(name, exist_ok=True)
            os.path.exists("set/train") or os.symlink("../far_away", "set/train")
            DATA = filch.File("set")
            def read(): return pathlib.Path(DATA, "train/a").read_text()
            for content in "one", "other":
                pathlib.Path("far_away/a").write_text(content)
                print(first_pool.submit(read).result())
            import depot
            call(lambda: depot.DATA and None)
        """
        self.prints(text, "one\nother\nfilch: depot.DATA has a File, which does not travel from a module: pass it as an argument\n")

    def test_a_distribution_of_scipy_draws_other_numbers_in_each_call(self):
        text = """
            from scipy import stats
            noise = stats.norm()
            def draw(_): return float(noise.rvs())
            with Pool() as pool: print(len(set(pool.map(draw, range(20)))))
        """
        self.prints(text, "20\n")

    def test_changes_of_modules_that_no_import_finds_arrive(self):
        text = """
            import importlib.util, types
            spec = importlib.util.spec_from_file_location("by_path", "app/config.py")
            spec.loader.exec_module(config := importlib.util.module_from_spec(spec))
            config.more, made = {}, {"a": types.ModuleType("made")}
            Child = type("Child", (type("Base", (), {}),), {})
            def read(): return config.RATE, config.more.get("n"), getattr(made["a"], "n", None), getattr(Child, "n", None)
            for change in "pass", "config.RATE = 2", "config.more['n'] = 3", "made['a'].n = 4", "Child.__base__.n = 5":
                exec(change)
                print(first_pool.submit(read).result() == read(), end=" ")
        """
        self.prints(text, "True " * 5)

    def test_a_module_that_was_loaded_by_its_path_is_itself_and_has_one_set_of_variables(self):
        text = """
            import importlib.util, ways
            spec = importlib.util.spec_from_file_location("ways", "far.py")
            spec.loader.exec_module(other := importlib.util.module_from_spec(spec))
            def trial(value): other.F = value; return other.far(), ways.A
            print(call(lambda module: module.F, other), call(trial, 5))
        """
        self.prints(text, "1 (5, 1)\n")

    @unittest.skipUnless(importlib.util.find_spec("IPython"), "SKIP: needs IPython")
    def test_functions_of_a_script_that_ipython_has_run_can_be_sent_again(self):
        text = """
            import IPython, pathlib
            pathlib.Path("script.py").write_text("import filch\\ndef triple(x): return 3 * x\\nfilch.Executor().submit(triple, 1).result()")
            shell = IPython.InteractiveShell.instance()
            shell.run_cell("%run script.py")
            shell.run_cell("print(filch.Executor().submit(triple, 5).result())")
        """
        self.prints(text, "15\n")

    def test_a_signal_while_a_call_is_sent_reaches_the_program(self):
        text = """
            from unittest import mock
            for signalled in KeyboardInterrupt, SystemExit:
                with Pool(1) as pool:
                    try:
                        with mock.patch("filch._session.Session.call", side_effect=signalled): pool.submit(abs, -1)
                    except signalled: print("caught", pool.submit(abs, -2).result())
        """
        self.prints(text, "caught 2\n" * 2)

    def test_a_signal_at_any_step_of_a_submit_leaves_no_call_open(self):
        text = """
            import itertools, sys
            def interrupt_at(step):
                steps = itertools.count()
                def hook(frame, event, called):
                    # Python runs handlers of signals when a function begins and when a call returns, unless that is the one of `with`.
                    is_ours = frame.f_code.co_filename.endswith(("filch/_executor.py", "filch/_session.py"))
                    if is_ours and (event == "call" or event == "c_return" and called.__name__ != "__enter__") and next(steps) == step:
                        raise SystemExit
                sys.setprofile(hook)
            with Pool(1) as pool:
                pool.submit(abs, 0).result()
                for step in itertools.count():
                    try:
                        interrupt_at(step)
                        future = pool.submit(abs, -1)
                        sys.setprofile(None)
                        break
                    except SystemExit:
                        assert pool.submit(abs, -2).result(60) == 2
            print(step > 10, future.result())
        """
        self.prints(text, "True 1\n")

    def test_a_new_closure_or_object_gets_nothing_of_an_equal_one(self):
        text = """
            import filch
            class Job:
                def __init__(self): self.rows = []
                @filch.Filch().task
                def add(self): return self.rows.append(1) or len(self.rows)
            def fit(pool):
                rows = []
                return pool.submit(lambda: rows.append(1) or len(rows)).result()
            with Pool() as pool: print({fit(pool) for _ in range(6)}, {Job().add.delay().get() for _ in range(6)})
        """
        self.prints(text, "{1} {1}\n")

    def test_packages_of_the_user_that_the_program_ignores_stay_away(self):
        text = """
            import importlib.util, pathlib, site
            site.USER_SITE, site.ENABLE_USER_SITE = str(pathlib.Path("local").absolute()), False
            pathlib.Path("local").mkdir(), pathlib.Path("local/old.py").touch()
            print(call(importlib.util.find_spec, "old"))
        """
        self.prints(text, "None\n")

    def test_batches_of_joblib_grow_however_long_it_takes_to_send_one(self):
        text = """
            from concurrent.futures import Future
            from joblib import Parallel
            from filch.joblib import FilchBackend
            def size(in_worker, on_the_way):
                backend, count = FilchBackend(), 1
                backend.parallel, backend._shortest = Parallel(), 0.125
                for _ in range(20):
                    done = Future()
                    done.set_result([([], None, None, count * in_worker)])
                    backend.retrieve_result_callback(done)
                    backend.batch_completed(count, 0.5 + count * (in_worker + on_the_way))
                    count = backend.compute_batch_size()
                backend.terminate()
                assert backend.compute_batch_size() == 1
                return count
            print(size(0.001, 0), size(1, 0), size(0.001, 0.5))
        """
        self.assertEqual(self.run_program(text, "filch"), "256 1 1\n")

    def test_files_are_like_paths_in_number_permissions_and_copies(self):
        text = """
            import copy, os, pathlib, resource, tempfile
            from filch import File
            os.chdir(tempfile.mkdtemp(dir="."))
            os.umask(0o022)
            def frames():
                resource.setrlimit(resource.RLIMIT_NOFILE, (300, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
                os.mkdir("frames")
                for n in range(600): pathlib.Path(f"frames/{n}").write_bytes(bytes(1 + n % 2 * 2**18))
                os.chmod("frames/0", 0o600)
                return File("frames")
            saved = call(frames).save("saved")
            print(len(os.listdir(saved)), *(oct((saved / name).stat().st_mode)[-3:] for name in "01"))
            settings = copy.deepcopy([File("saved/0")])
            (saved / "0").write_text("new")
            print(call(File.read_bytes, *settings))
        """
        self.prints(text, "600 600 644\nb'new'\n")

    def test_a_variable_that_was_missing_may_become_none(self):
        text = """
            def head(): return [1][:LIMIT]
            print(type(first_pool.submit(head).exception()).__name__)
            LIMIT = None
            print(first_pool.submit(head).result())
        """
        self.prints(text, "NameError\n[1]\n")

    def test_a_pool_may_be_collected_as_garbage_while_its_result_arrives(self):
        text = """
            import gc, threading
            dropped = threading.Event()
            gc.disable()
            gc.callbacks.append(lambda *_: dropped.wait())
            class Result:
                def __reduce__(self): return gc.collect, ()
            def batches():
                with Pool() as pool: yield pool.submit(Result)
            cycle = [batches()]
            cycle.append(cycle)
            future = next(cycle[0])
            del cycle
            dropped.set()
            print(future.result() >= 0)
        """
        self.prints(text, "True\n")

    def test_the_program_keeps_its_locks_on_files_that_travel(self):
        text = """
            import fcntl, pathlib
            from filch import File
            home = pathlib.Path(__file__).parent
            (home / "locking.py").write_text("NAME = 'locked.db'")
            held = open(home / "locked.db", "w", buffering=1)
            print("rows", file=held)
            fcntl.lockf(held, fcntl.LOCK_EX)
            import locking
            FILE = File(held.name)
            def read(file): return {one.read_bytes() for one in (file, FILE, pathlib.Path(locking.__file__).with_name(locking.NAME))}
            for most in None, 1:
                with Pool(most) as pool: print(pool.submit(read, FILE).result())
            print("POSIX" in open(f"/proc/self/fdinfo/{held.fileno()}").read())
        """
        self.prints(text, "{b'rows\\n'}\n" * 2 + "True\n")

    def test_files_that_only_the_script_names_stay_here(self):
        text = """
            import multiprocessing, pathlib
            from filch import _pack
            pathlib.Path(__file__).with_name("credentials.json").write_text("se" + "same")
            print(b"credentials.json" in _pack.modules().archive)
        """
        self.assertEqual(self.run_program(text, "filch"), "False\n")

    def test_a_variable_that_changes_while_it_is_sent_arrives(self):
        text = """
            import ways
            class Growing:
                def __reduce__(self):
                    if len(ways.A) < 5: ways.A[len(ways.A)] = 1
                    return int, ()
            ways.A = {0: Growing(), 1: 1}
            print(call(lambda: len(ways.A)))
        """
        self.prints(text, "5\n")

    def test_a_change_while_a_function_is_packed_arrives_with_the_next_call(self):
        text = """
            class Meanwhile:
                def __reduce__(self):
                    if steps := sys.steps: steps.pop()()
                    return int, ()
            def closure(box, last): return lambda: (box[0], last)[0]
            def variable(): return (FIRST, RATE)[1]
            for n in range(4):
                FIRST, RATE, box = Meanwhile(), 0, [0]
                for function, change in (variable, lambda: globals().update(RATE=1)), (closure(box, FIRST), lambda: box.insert(0, 1)):
                    sys.steps = [change] + [int] * n
                    first_pool.submit(function).result()
                    if sys.steps: sys.steps = change()
                    print(first_pool.submit(function).result(), end="")
        """
        self.prints(text, "1" * 8)

    def test_a_database_that_travels_without_its_latest_rows_is_named(self):
        text = """
            import pathlib
            pathlib.Path(__file__).with_name("rows.py").write_text(
                "import pathlib, sqlite3\\ndef connect(): return sqlite3.connect(pathlib.Path(__file__).with_name('rows.db'))")
            import rows
            here, sys.stderr = rows.connect(), sys.stdout
            here.executescript("pragma journal_mode=wal; create table t(x); insert into t values(7)")
            call(abs, 1)
        """
        self.assertIn("without the rows in rows.db-wal", self.run_program(text, "filch"))

    def test_a_project_that_was_installed_with_e_knows_its_version(self):
        text = """
            import importlib.metadata, json, pathlib, shutil
            top = pathlib.Path(__file__).parent
            about = top / "site-packages/gadget-1.2.dist-info"
            about.mkdir(parents=True)
            (about / "METADATA").write_text("Name: gadget\\nVersion: 1.2\\n")
            (about / "direct_url.json").write_text(json.dumps({"url": top.as_uri(), "dir_info": {"editable": True}}))
            (top / "gadget.py").write_text("import importlib.metadata\\ndef about(): return importlib.metadata.version('gadget'), str(importlib.metadata.distribution('gadget').locate_file(''))")
            sys.path.append(str(about.parent))
            import gadget
            sys.stderr, (version, place) = sys.stdout, call(gadget.about)
            print(version, "modules" in place, call(gadget.about)[0])
        """
        self.prints(text, "1.2 True 1.2\n")

    def test_shared_memory_of_the_program_is_not_left_to_the_tracker_of_a_worker(self):
        text = """
            from multiprocessing import resource_tracker, shared_memory
            def read(name):
                tracked, resource_tracker.register = [], lambda name, _: tracked.append(name)
                block, own = shared_memory.SharedMemory(name), shared_memory.SharedMemory(create=True, size=1)
                resource_tracker.unregister = lambda name, _: tracked.append(name)
                own.unlink()
                return block.buf[0], tracked == [own._name] * 2
            block = shared_memory.SharedMemory(create=True, size=1)
            block.buf[0] = 7
            print(*call(read, block.name))
            block.unlink()
        """
        self.prints(text, "7 True\n")

    def test_a_database_that_has_not_travelled_is_named(self):
        text = """
            import sqlite3
            sys.stderr = sys.stdout
            sqlite3.connect("shop.db").execute("create table t(x)")
            def ask(name, sql): return sqlite3.connect(name, uri=True).execute(sql).fetchall()
            for name in "shop.db", "file:shop.db?mode=ro", ":memory:", "other.db":
                try: call(ask, name, "select * from t")
                except sqlite3.Error as error: print("Pass filch.File('shop.db')" in str(error.__cause__) + str(vars(error)))
        """
        self.prints(text, "True\nTrue\nFalse\nFalse\n")

    def test_a_database_that_gets_rows_after_it_has_travelled_is_named(self):
        text = """
            import importlib, pathlib
            pathlib.Path(__file__).with_name("later.py").write_text(
                "import pathlib, sqlite3\\ndef connect(): return sqlite3.connect(pathlib.Path(__file__).with_name('later.db'))")
            import later
            later.connect().executescript("pragma journal_mode=wal; create table t(x)").connection.close()
            first_pool.submit(abs, 1).result()
            here = later.connect().executescript("insert into t values(7)")
            while not (told := notes(lambda: first_pool.submit(abs, 1).result())): pass
            print(told)
            importlib.reload(later)  # The modules are packed anew.
            sys.stderr = sys.stdout
            call(abs, 1)
        """
        self.assertRegex(self.run_program(NOTES + text, "filch"), "(?s)later.db has changed.*without the rows in later.db-wal")

    def test_the_first_map_sends_calls_together_although_workers_load_something(self):
        text = """
            import time
            from filch import _executor
            _executor._ALONE = _executor._PATIENCE = 60
            sent, send = [], Pool._send
            Pool._send = lambda *args: sent.append(1) or send(*args)
            with Pool(initializer=time.sleep, initargs=(1,)) as pool: print(sum(pool.map(abs, range(5000))), len(sent) < 2500)
        """
        self.prints(text, "12497500 True\n")

    def test_a_file_is_read_whole_whatever_length_it_claims(self):
        from filch import _filch

        for path in map(pathlib.Path, (__file__, "/proc/version", "/sys/devices/system/cpu/possible", os.devnull)):
            if path.exists():
                self.assertEqual(_filch.read_keeping_locks(path), path.read_bytes(), path)

    def test_a_spawned_process_imports_variables_from_its_own_modules(self):
        text = """
            import multiprocessing, os
            from os import environ
            from shelf import MODELS, NONE, get, load
            def inner(): environ["STAGE"] = "b"; return MODELS, get("b") is NONE, os.getenv("STAGE")
            def outer():
                with multiprocessing.get_context("spawn").Pool(1, load) as pool: return pool.apply(inner)
            print(call(outer))
        """
        self.prints(text, "({'a': 1}, True, 'b')\n")

    def test_a_variable_that_cannot_be_unpickled_keeps_no_spawned_pool_waiting(self):
        text = """
            import multiprocessing, tempfile, xml.etree.ElementTree
            class Odd:
                def __reduce__(self): return int, ("x",)
            def inner(): return [xml.etree.ElementTree.fromstring(text).tag for text in ["<a/>"]]
            def outer(make):
                global kept; kept = make()
                with multiprocessing.get_context("spawn").Pool(1, inner) as pool: return pool.apply(inner)
            print(call(outer, tempfile.NamedTemporaryFile), call(outer, Odd))
        """
        self.prints(text, "['a'] ['a']\n")

    def test_a_spawned_pool_names_a_function_that_came_after_it(self):
        text = """
            import multiprocessing
            def start(): global kept; kept = multiprocessing.get_context("spawn").Pool(1)
            def late(): pass
            def use(): return kept.apply(late)
            with Pool(1, initializer=start) as pool: print(str(pool.submit(use).exception())[:29])
        """
        self.prints(text, "late came to the worker after\n")

    @unittest.skipUnless(importlib.util.find_spec("scipy"), "needs SciPy")
    def test_a_ufunc_comes_from_its_library(self):
        text = """
            import multiprocessing
            from scipy.special import erf, expit
            print(call(erf, 0), *first_pool.map(erf, [0]), call(lambda f: f(0), erf), call(lambda: expit(0)), call(lambda: expit) is expit)
        """
        self.prints(text, "0.0 0.0 0.0 0.5 True\n")

    def test_what_a_spawned_process_prints_arrives_though_it_is_killed(self):
        text = """
            import multiprocessing, os, signal
            def inner(): print("last words"), os.kill(os.getpid(), signal.SIGKILL)
            def outer():
                os.environ.pop("PYTHONUNBUFFERED", None)
                child = multiprocessing.get_context("spawn").Process(target=inner)
                child.start(), child.join()
            call(outer)
        """
        self.prints(text, "last words\n")

    def test_forked_processes_draw_their_own_numbers_and_follow_the_seed(self):
        text = """
            import multiprocessing, random
            def draw(): return random.random()
            def experiment(): random.seed(1), print(call(draw), flush=True)
            for _ in "ab":
                child = multiprocessing.get_context("fork").Process(target=experiment)
                child.start(), child.join()
        """
        printed = self.run_program(text, "filch")
        self.assertEqual(len({float(line) for line in printed.split()}), 2)
        self.prints(text, printed)

    def test_forked_processes_have_their_own_classes_also_if_these_were_sent_before(self):
        text = """
            import enum, multiprocessing
            tenant = None
            class Size(enum.Enum): S = 1
            class Model:
                rate = 0
                def who(self): return tenant
            def local():
                class Local(Model): pass
                return Local
            made = local()()
            def look(one): return Model.rate, tenant, Model().who(), one.who(), isinstance(one, Model), Size.S, Model()
            def show():
                *seen, size, model = call(look, made)
                print(*seen, size is Size.S, type(model) is Model, flush=True)
            def child(name):
                global tenant
                tenant = Model.rate = name
                show()
            for name in "ab":
                show()
                process = multiprocessing.get_context("fork").Process(target=child, args=(name,))
                process.start(), process.join()
            show()
        """
        first = "0 None None None True True True\n"
        self.prints(text, first + "".join(f"{name} {name} {name} {name} True True True\n{first}" for name in "ab"))

    def test_forked_processes_find_the_same_objects_in_modules_and_keep_what_functions_have_put_into_classes(self):
        text = """
            import depot, enum, multiprocessing
            class Size(enum.Enum): S = 1
            class Model:
                loaded = None
                @classmethod
                def load(cls):
                    if not cls.loaded: cls.loaded = tenant
                    return cls.loaded
            tenant, UNSET = "parent", object()
            depot.KINDS += Size.S, UNSET
            def look(): return depot.KINDS == [Size.S, UNSET], Size.S.label, Model.load()
            def show(name):
                global tenant
                tenant = Size.S.label = name
                print({call(look) for _ in range(4)}, flush=True)
            for name in "ab":
                show("parent")
                process = multiprocessing.get_context("fork").Process(target=show, args=(name,))
                process.start(), process.join()
        """
        self.prints(text, "".join(f"{{(True, '{name}', '{name}')}}\n" for name in ("parent", "a", "parent", "b")))

    def test_a_context_manager_that_decorates_a_function_of_the_script_is_named(self):
        text = """
            import contextlib
            @contextlib.contextmanager
            def step(): yield
            @step()
            def look(): pass
            call(look)
        """
        self.assertIn("use `with` inside", self.run_program(text, "filch"))

    def test_map_names_the_option_if_it_cannot_copy_arguments(self):
        text = """
            import threading
            class Model:
                def __init__(self): self.n = 1
                def __setstate__(self, state): vars(self).update(state, lock=threading.Lock())
            def look(model): return model.n
            with Pool() as pool:
                try: sum(pool.map(look, (Model() for _ in range(5000))))
                except TypeError as error: print("chunksize=1" in str(getattr(error, "__notes__", error.__cause__)))
                print(sum(pool.map(look, [Model() for _ in range(100)], chunksize=1)))
        """
        self.assertEqual(self.run_program(text, "filch"), "True\n100\n")

    def test_a_class_that_workers_have_twice_is_named(self):
        text = NOTES + """
            import rows
            print("rows.Row" in notes(lambda: call(rows.is_row, rows.Row())))
            rows.Row.__qualname__ = "Row"
            print(call(rows.is_row, rows.Row()))
        """
        self.assertEqual(self.run_program(text, "filch"), "True\nTrue\n")

    def test_a_weak_set_has_its_members(self):
        text = """
            import weakref
            class Sensor:
                all = weakref.WeakSet()
                def __init__(self, value): self.value = value; Sensor.all.add(self); seen.add(self)
            seen = weakref.WeakSet()
            sensors = [Sensor(n) for n in range(4)]
            def total(): return sum(one.value for one in Sensor.all), len(seen)
            print(call(total))
            sensors.pop()
            print(call(total))
        """
        self.prints(text, "(6, 4)\n(3, 3)\n")

    def test_a_spawned_process_opens_its_own_file_and_follows_the_seed(self):
        text = """
            import multiprocessing, os, random
            random.seed(1)
            def start(): global log; log = open(os.devnull, "a")
            def inner(): print(file=log); return random.random()
            def outer():
                start(), random.seed(2)
                with multiprocessing.get_context("spawn").Pool(1, start) as pool: return pool.apply(inner)
            def on_a_new_worker(n):
                with Pool(1, initializer=int, initargs=(n,)) as pool: return pool.submit(outer).result()
            one, other = map(on_a_new_worker, [1, 2])
            assert one != other
            print(one, other)
        """
        self.prints(text, self.run_program(text, "filch"))

    def test_a_variable_that_the_script_names_in_an_argument_travels(self):
        text = "import subprocess\nprint(call(subprocess.getoutput, 'echo /$BUCKET/out; printenv TOKEN'))"
        self.assertEqual(self.run_program(text, "filch", BUCKET="photos", TOKEN="secret", FILCH_SOCKET=str(self.node.socket)), "/photos/out\n")

    def test_a_variable_that_the_script_sets_reaches_functions_from_elsewhere(self):
        text = """
            import os, urllib.request
            os.environ["gopher_proxy"] = "hole"
            print(call(urllib.request.getproxies).get("gopher"))
        """
        self.prints(text, "hole\n")

    def test_functions_that_a_module_imports_from_random_follow_the_seed(self):
        text = "import lottery, random\nrandom.seed(1)\nprint(call(lottery.whole), call(lottery.part))"
        self.prints(text, self.run_program(text, "filch"))

    def test_a_script_finds_the_file_of_its_module(self):
        self.prints("import far, os\nprint(call(lambda: os.path.isfile(far.__file__)))", "True\n")

    def test_a_constant_of_a_library_is_that_of_the_worker(self):
        self.prints("from sys import float_info\nprint(call(lambda: float_info.dig))", "15\n")

    @unittest.skipUnless(os.path.exists("/usr/share/zoneinfo/America/Sao_Paulo"), "needs time zones")
    def test_a_time_zone_travels_with_its_past(self):
        text = """
            import os, shutil, time
            copy = lambda name: os.path.abspath(shutil.copy("/usr/share/zoneinfo/" + name, "."))
            for os.environ["TZ"] in ":America/Sao_Paulo", copy("Asia/Tokyo"), copy("America/Sao_Paulo"), "UTC":
                print(call(lambda: time.localtime(1514764800).tm_hour))
        """
        self.prints(text, "22\n9\n22\n0\n")

    @unittest.skipIf(sys.version_info < (3, 15), "needs Python 3.15")
    def test_what_newer_versions_of_python_bring(self):
        programs = {
            "lazy imports of the script": """
                lazy import far, xml.etree.ElementTree
                lazy from fractions import Fraction
                def look(): return far.F, Fraction(1, 2), xml.etree.ElementTree.fromstring("<a/>").tag
                print(call(look))
                far.F = 2
                print(call(look))
            """,
            "lazy imports of a module": """
                import idle
                print(call(idle.look))
                import far, shelf
                for far.F in 5, 6, 7, 8:
                    shelf.MODELS[str(far.F)] = 1
                    print(call(idle.look), far.F == 6 and idle.look())
            """,
            "names that only a type checker knows": "type Number = int | Decimal\ndef look[T: Decimal](n: Number, t: T): return n\nprint(call(look, 1, 2))",
            "sentinels": """
                from idle import NONE
                MISSING = sentinel("MISSING")
                def look(x=MISSING): return x is MISSING, x is NONE
                def back(x): return x
                print(call(back, MISSING) is MISSING, call(look), call(look, MISSING), call(look, NONE))
            """,
            "an alias that names itself": "type Tree = int | list[Tree]\ndef look(tree: Tree): return repr(Tree.__value__)\nprint(call(look, 1))",
        }
        for name, text in programs.items():
            self.compare(name, text)
        self.compare("all imports are lazy", "import far, json\nfar.F = 2\ndef look(): return json.dumps(far.far())\nprint(call(look))", "-Xlazy_imports=all")
        spawns = """
            import multiprocessing
            STOP = sentinel("STOP")
            def is_stop(x): return x is STOP
            def start():
                with multiprocessing.Pool(1) as pool: return pool.apply(is_stop, [STOP])
            print(call(start))
        """
        self.prints(spawns, "True\n")
        self.assertIn("inside of the function", self.run_program("lazy import nowhere\ncall(lambda: nowhere)", "filch"))

    @unittest.skipIf(sys.version_info < (3, 14), "needs Python 3.14")
    def test_annotations_that_are_computed_on_demand_travel(self):
        text = """
            import ctypes, dataclasses
            class Row: a: int
            class Raw: a: ctypes.c_int * 2
            @dataclasses.dataclass
            class Tree: left: Tree | None = None
            def columns(row: Unknown = None): return Raw and Tree() and Row.__annotations__
            print(call(columns))
        """
        self.prints(text, "{'a': <class 'int'>}\n")

    @unittest.skipIf(sys.version_info < (3, 14), "needs Python 3.14")
    def test_what_is_computed_on_demand_has_its_names(self):
        text = """
            import annotationlib, dataclasses
            from typing import Annotated, ClassVar, Optional
            class Link: next: Optional["Link"]
            def link(): return [type(one).__name__ for one in Link.__annotations__["next"].__args__]
            print(call(link))
            class Result:
                n: int
                frame: Unknown
            def local():
                @dataclasses.dataclass
                class Row:
                    unit: ClassVar[str] = "kg"
                    n: Annotated[int, LIMIT] = 0
                return [field.type for field in dataclasses.fields(Row)]
            def result(): return annotationlib.get_annotations(Result, format=3)["n"]
            for LIMIT in 1, 2: print(call(local))
            print(call(result))
        """
        self.compare("annotations", text)

    def test_a_module_that_is_reloaded_reads_its_data_again(self):
        text = """
            import importlib, os, pathlib
            source, os.environ["MODE"] = pathlib.Path("outside").absolute(), "0"
            source.write_text("0")
            pathlib.Path("reads.py").write_text(f"import os\\nSEEN = open({str(source)!r}).read(), os.environ['MODE']")
            import reads
            def look(): return reads.SEEN
            for n in "123":
                print(call(look))
                source.write_text(n)
                os.environ["MODE"] = n
                importlib.reload(reads)
        """
        self.compare("reloads", text)

    def test_new_files_beside_a_module_are_named(self):
        text = """
            import pathlib
            pathlib.Path("stages.py").write_text("import pathlib\\ndef total(): return len([*pathlib.Path(__file__).with_name('days').rglob('*.csv')])")
            pathlib.Path("days/later").mkdir(parents=True), pathlib.Path("days/1.csv").touch()
            import stages
            print(call(stages.total))
            pathlib.Path("days/later/2.csv").touch()
            while "days has new files" not in notes(lambda: call(stages.total)): pass
        """
        self.prints(NOTES + text, "1\n")

    def test_a_changed_data_file_does_not_part_the_workers_of_two_functions(self):
        text = """
            import filch, os, pathlib
            pathlib.Path("logs.py").write_text("LOG = 'run.log'"), pathlib.Path("run.log").touch()
            import logs
            app = filch.Filch()
            first, second = app.task(lambda: os.getpid()), app.task(lambda: -os.getpid())
            first.delay().get(), pathlib.Path(logs.LOG).write_text("a line")
            import colorsys
            print(len({abs(task.delay().get()) for task in [first, second] * 10}) <= 2)
        """
        self.assertEqual(self.run_program(text, "filch", FILCH_SOCKET=str(self.node.socket)), "True\n")

    def test_a_long_result_stays_for_its_id(self):
        text = """
            import filch, filch._copies, gc, time, weakref
            app = filch.Filch()
            make, size = app.task(bytes), app.task(len)
            def over(id):
                while app.result(id).status != "SUCCESS": time.sleep(0.01)
                return id
            ids = [over(make.delay(2_000_000).id), (late := make.delay(3_000_000)).get() and late.id]
            del late
            gc.collect()
            print([len(app.result(id).result) for id in ids], size.delay(app.result(ids[0])).get())
            class Rows(list): pass
            rows = app.task(lambda: Rows(range(500_000))).delay()
            id, value = rows.id, weakref.ref(rows.get())
            del rows
            while value(): gc.collect()
            app.result(id).get().clear()
            print(len(app.result(id).get()), size.delay(app.result(id)).get())
            filch._copies._HELD = 0
            make.delay(2_000_000).get(), (last := make.delay(2_000_000)).id, last.get()
            while not isinstance((first := app.result(ids[0])).result, filch.NodeError) and app.session.private: gc.collect()
            print(first.status)
        """
        self.prints(text, "[2000000, 3000000] 2000000\n500000 500000\nSUCCESS\n")

    def test_sentinels_of_libraries_stay_themselves(self):
        text = """
            import http.client, multiprocessing, pyparsing, socket
            amount, server = pyparsing.Word("12") + pyparsing.Opt("kg"), http.client.HTTPConnection("localhost")
            def look(): return len(amount.parse_string("12")), server.timeout is socket._GLOBAL_DEFAULT_TIMEOUT
            def spawned():
                with multiprocessing.get_context("spawn").Pool(1) as pool: return pool.apply(look)
            if __name__ == "__main__": print(call(look), call(spawned))
        """
        self.compare("sentinels", text)

    def test_methods_of_a_variable_do_not_change_it_on_the_way(self):
        text = """
            import collections
            class Recent(collections.OrderedDict):
                def __init__(self, most=1): self.most = most
                def __setitem__(self, key, value):
                    super().__setitem__(key, value)
                    if len(self) > self.most: self.popitem(False)
            class Multi(dict):
                def __setitem__(self, key, value): self.setdefault(key, []).append(value)
            class Doubled(list):
                def extend(self, values): super().extend(2 * one for one in values)
            class Percent(float):
                def __new__(cls, value): return super().__new__(cls, value / 100)
            class Config:
                def __init__(self, **values): self.values = values
                def __getattr__(self, name): return self.values[name]
            recent, multi, doubled, tax, config = Recent(3), Multi(), Doubled([1, 2]), Percent(19), Config(a=1)
            def look(): return [*recent], multi, doubled, tax, config.a
            class ById(dict):
                def __setitem__(self, key, value): super().__setitem__(id(key), (key, value))
                def items(self): return iter(self.values())
            by_id = ById()
            by_id[[]] = 1
            def text(): return repr(look()), [id(key) in by_id for key, _ in by_id.items()]
            class Order: tax = Percent(7)
            def of(order): return float(order.tax)
            print(call(of, Order()))
            for n in range(3):
                recent[n] = multi["a"] = config.values["a"] = n
                recent.move_to_end(0)
                print(call(text))
        """
        self.compare("hooks", text)

    def test_a_library_that_was_silenced_stays_so(self):
        text = """
            import cloudpickle, logging
            logging.basicConfig(level=logging.DEBUG)
            logging.getLogger("cloudpickle").setLevel(logging.ERROR)
            logging.getLogger("cloudpickle.loud").setLevel(logging.DEBUG)
            def level(): return [logging.getLogger("cloudpickle." + name).getEffectiveLevel() for name in ("part", "loud")]
            def later(): return level()
            print(call(level))
            logging.getLogger("cloudpickle").setLevel(logging.NOTSET)
            print(call(later))
        """
        self.compare("silenced", text)

    def test_what_stays_behind_of_a_module_or_a_class_is_named(self):
        printed = self.run_program("import weeks; sys.stderr = sys.stdout; weeks.first(self=1), weeks.first.delay(1).get()", "filch")
        self.assertEqual([printed.count(name) for name in ("`calendar.setfirstweekday` in line 4", "csv", "logging")], [1, 0, 0], printed)
        printed = self.run_program("class Job: ids = (n for n in [1])\ncall(lambda: Job)", "filch")
        self.assertIn("Job.ids cannot travel", printed)

    def test_an_installed_project_travels_or_is_named(self):
        text = """
            import importlib.util, library, one, os, tool
            spec = importlib.util.spec_from_file_location("mapped", os.environ["PYTHONUSERBASE"] + "/src/__init__.py")
            mapped = sys.modules["mapped"] = importlib.util.module_from_spec(spec)
            spec.loader.exec_module(mapped)
            sys.stderr = sys.stdout
            for module in mapped, tool, one, library:
                module.RATE = 7
                print(*call(module.look))
        """
        with tempfile.TemporaryDirectory() as base:
            site = pathlib.Path(sysconfig.get_path("purelib", "posix_user", {"userbase": base}))
            code = "import os\nRATE = 1\ndef look(): return RATE, os.getenv('TOOL_DB') if RATE > 1 else ''"
            files = {f"{base}/src/__init__.py": code}
            for name, file, installer in ("tool", "tool/__init__.py", "pip"), ("one", "one.py", "uv"), ("library", "library.py", "conda"):
                info = {"INSTALLER": installer, "RECORD": f"{file},,9", "direct_url.json": '{"dir_info": {}, "url": "file:///src"}'}
                files |= {file: code} | {f"{name}-1.dist-info/{part}": content for part, content in info.items()}
            for name, content in files.items():
                (site / name).parent.mkdir(parents=True, exist_ok=True)
                (site / name).write_text(content)
            printed = self.run_program(text, "node", FILCH_SOCKET=str(self.node.socket), PYTHONUSERBASE=base, PYTHONPATH=str(site), TOOL_DB="prod")
        self.assertEqual(printed.splitlines()[0], "7 prod")
        self.assertEqual([printed.count(f"`{name}` is installed like") for name in ("tool", "one", "library")], [1, 1, 0], printed)

    def test_a_module_may_have_a_class_of_its_own(self):
        text = """
            import colorsys, types
            colorsys.__class__ = type("Special", (types.ModuleType,), {})
            def grey(): return colorsys.rgb_to_hls(1, 1, 1)
            print(call(grey))
        """
        self.compare("module", text)

    def test_a_level_that_a_function_sets_outlasts_the_next_function(self):
        text = """
            import logging
            logging.root.setLevel("ERROR")
            print([call(lambda n=n: logging.basicConfig(level=20) or logging.root.level) for n in range(4)])
        """
        self.prints(text, "[20, 20, 20, 20]\n")

    def test_log_lines_arrive_without_basic_config(self):
        text = """
            import logging, quiet
            sys.stderr = sys.stdout
            logging.root.setLevel("INFO"), quiet.log.addHandler(logging.StreamHandler())
            log = logging.getLogger("mine"); log.addHandler(logging.StreamHandler())
            def load(): log.info("loads with %s", log.handlers)
            with Pool(1, initializer=load) as pool: pool.submit(quiet.work).result()
        """
        self.prints(text, "loads with []\nworks\n")

    def test_to_poll_a_call_changes_nothing(self):
        text = """
            import asyncio, contextlib, filch, time
            sleep = filch.Filch().task(lambda seconds: time.sleep(seconds))
            later = sleep.delay(first := sleep.delay(600))
            async def poll():
                with contextlib.suppress(asyncio.TimeoutError): await asyncio.wait_for(first, 0.01)
                return len(first.future._done_callbacks)
            print(asyncio.run(poll()) == asyncio.run(poll()), "is being sent" in repr(later))
            later.cancel(), first.cancel()
        """
        self.prints(text, "True True\n")

    def test_a_returned_directory_with_a_pipe_is_an_error(self):
        text = """
            import filch, os
            def work(): os.mkdir("out"); os.mkfifo("out/pipe"); return filch.File("out")
            call(work)
        """
        self.assertIn("not a regular file", self.run_program(text, "filch"))

    def test_functions_may_use_joblib(self):
        text = """
            from joblib import Parallel, delayed
            def double(x): return 2 * x
            def work(): return Parallel(n_jobs=2)(delayed(double)(x) for x in range(3))
            print(call(work))
        """
        # Its processes may say that they end.
        self.assertIn("[0, 2, 4]", self.run_program(text, "filch").splitlines())

    def test_an_initializer_that_only_draws_leaves_the_numbers_to_the_seed_of_the_program(self):
        text = """
            import random
            random.seed(1)
            with Pool(initializer=random.random) as pool: print(pool.submit(random.random).result())
        """
        self.prints(text, str(float(self.run_program(text, "filch"))) + "\n")

    def test_random_numbers_differ_between_calls_and_follow_from_the_seeds(self):
        text = """
            import functools, random
            import numpy as np
            random.seed(1)
            np.random.seed(2)
            a, b, c, d = np.random.default_rng(3), np.random.default_rng(3), np.random.RandomState(4), random.Random(5)
            def draw(n): return a.random(), b.random(), c.random_sample(), d.random(), random.random(), np.random.random_sample()
            def one(_, n): return [a.random(), random.random(), np.random.random_sample()]
            with Pool() as pool:
                rows = [*pool.map(draw, range(70)), pool.submit(draw, 1).result(), *pool.map(functools.partial(one, 1), range(9))]
            print(len({number for row in rows for number in row}), rows)
        """
        printed = {self.run_program(text, "filch", **env) for env in ({}, {}, {"FILCH_SOCKET": str(self.node.socket)})}
        self.assertEqual([text.partition(" ")[0] for text in printed], [str(71 * 6 + 9 * 3)])


if __name__ == "__main__":
    unittest.main()
