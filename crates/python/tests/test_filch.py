"""What `docs/python.md` promises, against a private node or the one that FILCH_SOCKET names."""

import asyncio
import contextlib
import importlib.util
import io
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import textwrap
import threading
import time
import unittest
from concurrent import futures
from unittest import mock

import filch
from filch import Executor, File, Filch, TaskFailed, _imports, _session, _surroundings, _worker, progress
from nodes import Node, until

app = Filch()


class Point:
    def __init__(self, x):
        self.x = x


@app.task(retries=3, timeout=60)
def add(a, b=0):
    print("adding", a)
    return a + b


@app.task
def fail(text):
    raise ValueError(text)


class Refused(Exception):
    def __init__(self, code, text):
        super().__init__(f"{code}: {text}")
        self.code = code


@app.task
def refuse(code):
    raise Refused(code, "not today")


@app.task
def move(point):
    return Point(point.x + 1)


@app.task
def upper(file):
    pathlib.Path("out.txt").write_text(pathlib.Path(file).read_text().upper())
    return File("out.txt")


class Calls(unittest.TestCase):
    def test_a_call_and_all_that_is_known_of_it(self):
        result = add.delay(4, 4)
        self.assertEqual(result.get(timeout=60), 8)
        self.assertEqual((result.status, result.ready(), result.successful()), ("SUCCESS", True, True))
        self.assertEqual(result.logs(), "adding 4\n")
        self.assertRegex(result.id, r"^[0-9a-f]{64}:\d+$")
        self.assertEqual(app.result(result.id).get(timeout=60), 8)
        self.assertEqual(add(4, 4), 8, "called directly it stays a function")

    def test_the_functions_own_exception_with_its_traceback(self):
        result = fail.delay("on purpose")
        with self.assertRaisesRegex(ValueError, "on purpose") as caught:
            result.get(timeout=60)
        self.assertIn("in fail", str(caught.exception.__cause__))
        self.assertTrue(result.failed())
        self.assertIn("in fail", result.traceback)

    def test_filch_ls_shows_all_calls_of_a_program_as_one(self):
        for n in range(3):
            add.delay(n, 1).get()
        node = "--socket", app.session.native.socket()
        listed = lambda *options: subprocess.run([_session.program(), "ls", *options, *node], capture_output=True, text=True).stdout
        # The column is cut, the sooner the more calls other tests have made.
        name = _surroundings.program()[:10]
        self.assertRegex(listed(), rf"\d+ calls in {name}")
        self.assertEqual(1, listed().count(f" in {name}"))
        self.assertIn("add(2, 1) in", listed("--calls"))

    def test_the_line_of_filch_ls_means_all_calls_of_a_program(self):
        program = f"import filch\napp = filch.Filch(socket={str(app.session.native.socket())!r})\n@app.task\ndef say(n): print('said', n)\n"
        subprocess.run([sys.executable, "-c", program + "for n in range(3): say.delay(n).get()"], check=True)

        def ask(*words):
            done = subprocess.run([_session.program(), *words, "--socket", app.session.native.socket()], capture_output=True, text=True)
            return done.stdout

        newest = json.loads(ask("ls", "--json").splitlines()[0])
        self.assertEqual(newest["jobs"], 3)
        earlier = ask("ls", "--calls").splitlines()[2].split()[0]
        self.assertEqual((ask("logs", earlier), ask("logs", earlier[:10])), ("said 1\n", "said 0\nsaid 1\nsaid 2\n"))
        self.assertEqual(ask("show", earlier[:10], "--tasks", "failed"), "")
        for job, calls in (newest["job"][:8], range(3)), (newest["job"], [2]):
            self.assertEqual([n for n in range(3) if f"say({n})" in ask("show", job) + ask("show", job, "--tasks")], [*calls])
            for words in ("logs",), ("wait", "-q"):
                self.assertEqual(ask(*words, job), "".join(f"said {n}\n" for n in calls))
            self.assertEqual(ask("logs", f"{job}:0"), "said 2\n")

    def test_filch_cancel_ends_all_calls_of_a_program(self):
        node = str(app.session.native.socket())
        program = f"import filch, time\nnap = filch.Filch(socket={node!r}, detached=True).task(lambda: time.sleep(600))\n"
        said = subprocess.run([sys.executable, "-c", program + "for n in range(3): print(nap.delay().id)"], check=True, stdout=subprocess.PIPE, text=True)
        ids = said.stdout.split()
        subprocess.run([_session.program(), "cancel", ids[1][:10], "--socket", node], check=True, capture_output=True)
        self.assertEqual([app.result(one).status for one in ids], ["REVOKED"] * 3)

    def test_a_call_that_has_not_started_has_printed_nothing(self):
        call = Node(self).app().task(lambda: print("late"), name="late").apply_async(on=["absent"])
        self.addCleanup(call.revoke)
        self.assertEqual(call.logs(), "")

    def test_what_a_call_has_printed_stays_while_it_ends(self):
        talk = app.task(lambda: (print("hi"), time.sleep(0.05)), name="talk")
        for _ in range(20):
            call, seen = talk.delay(), []
            while not call.ready():
                seen.append(call.logs())
            self.assertEqual(seen, sorted(seen))

    def test_named_data_of_the_cluster(self):
        with tempfile.TemporaryDirectory() as here:
            pathlib.Path(here, "words.txt").write_text("few\n")
            put = [_session.program(), "data", "put", f"{here}/words.txt", "--name", "words", "--socket", app.session.native.socket()]
            subprocess.run(put, check=True, capture_output=True)
        self.assertEqual("FEW\n", upper.delay(filch.data("words")).get(timeout=60).read_bytes().decode())
        with self.assertRaisesRegex(filch.NodeError, "no data `nowhere`"):
            upper.delay(filch.data("nowhere")).get(timeout=60)

    def test_filch_show_says_which_call_it_is(self):
        for call, text in (add.delay(1, b=2), "add(1, b=2)"), (fail.delay("why"), "fail('why')"):
            call.future.exception(60)
            show = [_session.program(), "show", call.id.partition(":")[0], "--tasks", "--socket", app.session.native.socket()]
            self.assertIn(text, subprocess.run(show, capture_output=True, text=True).stdout)

    def test_exceptions_that_need_other_arguments(self):
        for call in (lambda: refuse.delay(403).get(timeout=60), lambda: list(Executor().map(refuse.run, [403]))):
            with self.assertRaisesRegex(Refused, "403: not today") as caught:
                call()
            self.assertEqual(caught.exception.code, 403)
        self.assertIsInstance(refuse.delay(404).get(timeout=60, propagate=False), Refused)

    def test_an_exception_says_which_call_it_was_and_where(self):
        calls = [
            (lambda: fail.delay(text="x y").get(timeout=60), "fail(text='x y')"), (lambda: list(Executor().map(fail.run, "ab")), "fail('a')"),
            (lambda: Executor().submit(Point(1).__init__, [2, (3,)], 3).result(60), "Point.__init__([2, (3)], 3)"),
        ]
        for call, text in calls:
            with self.assertRaises((ValueError, TypeError)) as caught:
                call()
            cause = caught.exception.__cause__
            self.assertEqual(cause.call, text)
            self.assertIn(cause.node, [node.name for node in app.nodes()])
            if sys.version_info >= (3, 11):
                self.assertIn(f"{text} ran on {cause.node}", caught.exception.__notes__)

    def test_a_result_says_which_call_it_is(self):
        class Silent:
            def __repr__(self):
                raise AssertionError("it may take long")

        def take(*args, **kwargs):
            return len(args)

        task, many = app.task(take), dict.fromkeys(range(1000))
        for args, kwargs, text in [
            ((1, "a"), {"b": 2.5}, "take(1, 'a', b=2.5)"), ((File(__file__), Silent()), {}, "<Silent>)"), (([1, (2, 3)], many), {}, "take([1, (2, 3)], <dict>)"),
            ((b"x" * 9999,), {}, "xx'…)"), ((10**5000,), {}, "of a call"), (range(1000), {}, "take(0, 1, 2"),
        ]:
            call = task.delay(*args, **kwargs)
            self.assertLess(len(repr(call)), 200)
            self.assertIn(text.replace("of a call", ""), repr(call))
            self.assertEqual(call.get(timeout=60), len(args))

    def test_classes_of_this_program_keep_their_identity(self):
        point = move.delay(Point(3)).get(timeout=60)
        self.assertIsInstance(point, Point)
        self.assertEqual(point.x, 4)

    def test_a_call_says_what_it_needs(self):
        @app.task(cpus=2, memory="200MB", on=["linux"])
        def threads():
            return os.environ["OMP_NUM_THREADS"], os.environ["FILCH_CPUS"]

        self.assertEqual(threads.delay().get(timeout=60), ("2", "2"))
        with self.assertRaisesRegex(ValueError, "memory: `many` is no size"):
            threads.apply_async(memory="many")

    def test_a_call_beyond_its_memory_is_not_blamed_on_the_machine(self):
        @app.task(memory="100MB")
        def greedy():
            return len(kept := b"x" * 600_000_000), __import__("time").sleep(60), kept[0]

        with self.assertRaisesRegex(TaskFailed, "^its worker was ended, for it took .* its limit is 100 MB"):
            greedy.delay().get(timeout=60)

    def test_the_results_of_other_calls_of_a_map_do_not_count_for_the_memory_of_one(self):
        with Executor(memory="150MB") as pool:
            self.assertEqual(sum(map(len, pool.map(lambda _: b"x" * 4_000_000, range(200)))), 800_000_000)

    def test_workers_let_the_program_go_first(self):
        told = pathlib.Path("/proc/self/autogroup")
        if not told.exists() or not told.read_text():
            self.skipTest("SKIP: this kernel does not share processors between sessions")
        nice = app.task(lambda: int(told.read_text().split()[-1]))
        until(self, lambda: nice.delay().get(timeout=60) >= 10, "the worker's session is not nice")

    def test_files_travel(self):
        with tempfile.TemporaryDirectory() as directory:
            given = pathlib.Path(directory, "a name with spaces.txt")
            given.write_text("hello")
            back = upper.delay(File(given)).get(timeout=60)
            self.assertEqual(back.save(directory).read_text(), "HELLO")

    def test_files_travel_whose_names_are_not_utf8(self):
        name = os.fsdecode(b"caf\xe9.txt")
        read = app.task(lambda file, directory: (file.name, file.read_bytes(), os.listdir(directory), file))
        with tempfile.TemporaryDirectory() as directory:
            given = pathlib.Path(directory, name)
            given.write_text("hello")
            *seen, back = read.delay(File(given), File(directory)).get(timeout=60)
        self.assertEqual((seen, back.name, back.read_bytes()), ([name, b"hello", [name]], name, b"hello"))

    def test_each_call_gets_a_large_file_as_it_is_then(self):
        first = app.task(lambda file: file.read_bytes()[:1])
        with tempfile.NamedTemporaryFile(dir="/var/tmp", buffering=0) as large:
            large.write(b"a" * (16 << 20))
            until(self, lambda: time.time() - os.stat(large.name).st_ctime > 1, "the file gets no older")  # Only then is it remembered.
            calls = [first.delay(File(large.name)) for _ in range(3)]
            os.pwrite(large.fileno(), b"b", 0)
            calls.append(first.delay(File(large.name)))
            self.assertEqual([call.get(timeout=60) for call in calls], [b"a", b"a", b"a", b"b"])

    def test_directories_travel(self):
        @app.task
        def copy(directory):
            names = sorted(str(path.relative_to(directory.path)) for path in directory.path.rglob("*"))
            pathlib.Path("out/empty").mkdir(parents=True)
            pathlib.Path("out/joined").write_text("".join((directory.path / name).read_text() for name in ("a", "in/b")))
            pathlib.Path("out/joined").chmod(0o755)
            return names, File("out")

        with tempfile.TemporaryDirectory() as place:
            given = pathlib.Path(place, "given")
            (given / "in" / "none").mkdir(parents=True)
            (given / "a").write_text("A")
            (given / "in" / "b").write_text("B")
            names, back = copy.delay(File(given)).get(timeout=60)
            self.assertEqual(names, ["a", "in", "in/b", "in/none"])
            saved = back.save(pathlib.Path(place, "saved"))
            self.assertEqual((saved / "joined").read_text(), "AB")
            self.assertTrue((saved / "empty").is_dir())
            self.assertTrue(os.access(saved / "joined", os.X_OK), "a program stays one")

    def test_a_directory_is_saved_in_the_same_place_each_time(self):
        with tempfile.TemporaryDirectory() as place:
            made, model = pathlib.Path(place, "made"), pathlib.Path(place, "model")
            made.mkdir()
            for text in "old", "new":
                (made / "weights").write_text(text)
                self.assertEqual(File(made).save(model), model)
                self.assertEqual((os.listdir(model), (model / "weights").read_text()), (["weights"], text))
            for end in "/", "/.":
                self.assertEqual(File(made).save(f"{model}{end}"), model / "made")

    def test_await(self):
        async def main():
            return await asyncio.gather(add.delay(1, 1), add.delay(2, 2))

        self.assertEqual(asyncio.run(main()), [2, 4])

    def test_a_coroutine_runs_to_its_end(self):
        async def later(n):
            await asyncio.sleep(0)
            return n + 1

        self.assertEqual(app.task(later).delay(1).get(timeout=60), 2)
        self.assertEqual(list(Executor().map(later, range(3))), [1, 2, 3])

    def test_long_arguments_and_results(self):
        data = os.urandom(3 << 20)
        self.assertEqual(add.delay(data, b"x").get(timeout=60), data + b"x")

    def test_arrays_can_be_changed_on_both_sides(self):
        import numpy

        @app.task
        def double(arrays):
            for array in arrays:
                array *= 2
            return arrays

        # In the pickle, behind it in one piece, and in a file that is mapped.
        given = [numpy.arange(count, dtype=float) for count in (3, 20_000, 300_000)]
        for arrays in [given[:1], given[1:2], given[2:], given]:
            for old, new in zip(arrays, double.delay(arrays).get(timeout=60)):
                numpy.testing.assert_array_equal(new, old * 2)
                new += 1
        self.assertEqual(given[2][7], 7, "the caller's own array stays as it is")

    def test_read_only_arrays_can_be_changed_on_the_other_side(self):
        import numpy

        def make(count):
            return numpy.frombuffer(bytes(count), numpy.uint8)

        def change(array):
            array += 1
            return int(array.sum())

        with Executor() as pool:
            for count in 3, 100_000, 2_000_000:
                self.assertEqual(pool.submit(change, make(count)).result(60), count)
                self.assertEqual(change(pool.submit(make, count).result(60)), count)
                self.assertEqual([*map(change, pool.map(make, [count] * 2, chunksize=2))], [count] * 2)

    @unittest.skipIf("FILCH_SOCKET" in os.environ, "only private nodes pass long values in memory")
    def test_long_values_go_to_no_directory_that_is_made_anew(self):
        """systemd empties /dev/shm at a logout, and any user can then take the name that all could see."""
        program = """if True:
            import pathlib, shutil, filch
            app = filch.Filch()
            seen = pathlib.Path(*pathlib.Path(app.session.memory).parts[:4])
            shutil.rmtree(seen)
            seen.mkdir()
            before = seen.stat().st_mtime_ns
            assert len(app.task(lambda data: data * 2).delay(bytes(3 << 20)).get(timeout=60)) == 6 << 20
            assert seen.stat().st_mtime_ns == before
        """
        subprocess.run([sys.executable, "-c", program], check=True)

    @unittest.skipIf("FILCH_SOCKET" in os.environ, "only private nodes pass long values in memory")
    def test_long_values_leave_memory_with_their_call(self):
        memory = pathlib.Path(app.session.memory)

        def empty():
            return not any(memory.iterdir())

        @app.task
        def back(data, wait=0):
            time.sleep(wait)
            return data

        call = back.delay(bytes(3 << 20))
        self.assertEqual(len(call.get(timeout=60)), 3 << 20)
        self.assertIs(app.result(call.id).get(timeout=60), call.get())
        until(self, empty, "a call has ended")
        stopped = back.delay(bytes(3 << 20), 600)
        stopped.cancel()
        self.assertRaises(futures.CancelledError, stopped.get, timeout=60)
        until(self, empty, "a call was cancelled")

    def test_long_values_in_use_stay_as_they_are(self):
        import numpy

        @app.task
        def keep(array, n):
            import builtins

            builtins.__dict__.setdefault("kept", []).append((array, n))
            return array, [n for array, n in builtins.kept if (array != n).any()]

        kept = []
        for n in range(12):
            array, changed = keep.delay(numpy.full(400_000, n), n).get(timeout=60)
            self.assertEqual(changed, [], "in the worker")
            if n % 3:
                kept.append((n, array))
        for n, array in kept:
            self.assertTrue((array == n).all(), n)

    def test_results_as_they_end(self):
        calls = {add.delay(n): n for n in range(5)}
        self.assertEqual({calls[done]: done.get() for done in filch.as_completed(calls, 60)}, {n: n for n in range(5)})
        with self.assertRaisesRegex(TypeError, "filch.as_completed takes results"):
            futures.wait(list(calls))

    def test_a_call_that_imports_does_not_say_how_long_others_take(self):
        sys.modules.pop("colorsys", None)
        took = [_worker.call_each(lambda n: __import__("colorsys") and n, [[(7,)], 0, None], "", None, None)[3] for _ in range(2)]
        self.assertIsNone(took[0])
        self.assertGreaterEqual(took[1], 0)

    def test_a_worker_prepares_itself_once(self):
        def load(word):
            global model
            model = [word]

        def use(number):
            model.append(number)
            return model[0], len(model)

        with Executor(initializer=load, initargs=("loaded",)) as pool:
            words, lengths = zip(*pool.map(use, range(50), chunksize=1))
        self.assertEqual(set(words), {"loaded"})
        self.assertGreater(max(lengths), 2, "one worker serves several calls")


numbers = None


class Mistakes(unittest.TestCase):
    def test_what_others_call_by_another_name(self):
        with self.assertRaisesRegex(TypeError, "no option 'bind': `retries=3` calls the function again"):
            app.task(bind=True, max_retries=3)(add.run)
        with self.assertRaisesRegex(TypeError, "no option 'colour'. Options are name, retries"):
            Executor(colour="red")
        with self.assertRaisesRegex(AttributeError, "`f.delay"):
            add.s(1, 2)
        for one in app, add:
            for name, line in {"chain": "`g.delay.f.delay.x..`", "group": "`.f.delay.x. for x in values.`", "chord": "`g.delay..f.delay.x. for x in values..`"}.items():
                with self.assertRaisesRegex(AttributeError, line):
                    getattr(one, name)
        with self.assertRaisesRegex(AttributeError, "`f.apply_async..1, 2., priority=5.`"):
            app.apply_async(add, 1, 2)
        with self.assertRaisesRegex(ImportError, "`.f.delay.x. for x in values.`"):
            from filch import group  # noqa: F401
        with self.assertRaisesRegex(TypeError, "no option 'broker'.*finds the node"):
            Filch("tasks", broker="redis://")
        with self.assertRaisesRegex(TypeError, "`app.result.id.`"):
            filch.AsyncResult("9f3c:0")
        with self.assertRaisesRegex(AttributeError, "`app.result.id.`"):
            app.AsyncResult("9f3c:0")
        with self.assertRaisesRegex(ValueError, "retries=-1: expected a number"):
            app.task(retries=-1)(add.run)

    def test_a_task_that_calls_a_task(self):
        with self.assertRaisesRegex(filch.NodeError, "Call the function itself"):
            app.task(lambda: add.delay(1, 2).get()).delay().get(timeout=60)
        with self.assertRaisesRegex(filch.NodeError, "Call the function itself"):
            app.task(lambda: add.delay(1, 2).ready()).delay().get(timeout=60)
        self.assertEqual(app.task(lambda: add(1, 2)).delay().get(timeout=60), 3)

    def test_an_argument_that_cannot_travel_is_named(self):
        with self.assertRaisesRegex(TypeError, r"argument 2 of add\(\) \(lock\)"):
            add.delay(1, threading.Lock())
        with self.assertRaisesRegex(TypeError, r"argument 'b' of add\(\)"):
            add.delay(1, b=threading.Lock())
        with Executor() as pool:
            with self.assertRaisesRegex(TypeError, r"argument 1 of abs\(\) \(lock\)"):
                pool.map(abs, [1, 2, threading.Lock()])
            with self.assertRaisesRegex(TypeError, "pass what `f.delay"):
                pool.submit(add, pool.submit(add, 1))
        with self.assertRaisesRegex(FileNotFoundError, "/no/such/file"):
            upper.delay(File("/no/such/file"))

    def test_a_variable_that_cannot_travel_is_named(self):
        global numbers
        numbers = (n for n in range(3))  # One that the import makes would be on workers, too.
        with self.assertRaisesRegex(TypeError, "cannot pickle 'generator' object. It is in the global variable 'numbers'"):
            app.task(lambda: next(numbers)).delay()

    def test_results_and_pools_do_not_travel(self):
        pool, call = Executor(), add.delay(1)
        with self.assertRaisesRegex(TypeError, "still to come"):
            pool.submit(lambda: call.get())
        with self.assertRaisesRegex(TypeError, "cannot use a pool"):
            pool.submit(lambda: pool.submit(add, 1))
        with self.assertRaisesRegex(filch.NodeError, "no such job"):
            app.result("abcd:0").ready()

    def test_a_result_that_cannot_travel(self):
        with self.assertRaisesRegex(TypeError, "the result cannot be sent back: .*generator.*; return a list"):
            app.task(lambda: (n for n in "ab")).delay().get(timeout=60)

    def test_a_missing_module_comes_with_a_hint(self):
        def missing():
            import no_such_module  # noqa: F401

        with self.assertRaises(ModuleNotFoundError) as caught:
            app.task(missing).delay().get(timeout=60)
        text = " ".join([str(caught.exception), *getattr(caught.exception, "__notes__", [])])
        self.assertIn('requirements=["no_such_module"]', text)

    def test_a_missing_module_is_named_by_its_package(self):
        def missing(name):
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)

        def advice(name):
            with self.assertRaises(ModuleNotFoundError) as caught:
                list(Executor().map(missing, [name]))
            return str(caught.exception.__cause__)

        with tempfile.TemporaryDirectory() as directory:
            about = pathlib.Path(directory, "scikit_fish-1.0.dist-info")
            about.mkdir()
            about.joinpath("METADATA").write_text("Name: scikit-fish\nVersion: 1.0\n")
            about.joinpath("top_level.txt").write_text("skfish\n")
            pathlib.Path(directory, "own_fish.py").touch()
            sys.path.append(directory)
            self.addCleanup(sys.path.remove, directory)
            self.assertIn('requirements=["scikit-fish"]', advice("skfish.net"))
            self.assertIn("`import own_fish`", advice("own_fish"))
            about = pathlib.Path(directory, "seafood-1.0.dist-info")
            about.mkdir()
            about.joinpath("METADATA").write_text("Name: seafood\nVersion: 1.0\nRequires-Dist: Scikit_Fish>=1\nRequires-Dist: x; extra == 'a'\n")
            about.joinpath("top_level.txt").write_text("seafood\n")
            pathlib.Path(directory, "seafood.py").touch()
            _imports.advice.cache_clear()
            with mock.patch.object(sys.modules["__main__"], "sea", importlib.import_module("seafood"), create=True):
                self.assertIn('requirements=["seafood"]', advice("skfish"))
                self.assertIn('environment="same"', advice("skfish"))
        self.assertIn("standard library", advice("tkinter"))
        self.assertIn("standard library", advice("urllib.request"))
        self.assertIn("check its name", advice("urllib.requests"))

    def test_a_file_that_is_there_is_not_asked_for(self):
        def move():
            open("a", "w").close()
            os.rename("a", "sub/b")

        self.assertNotIn("filch.File", str(Executor().submit(move).exception(60).__cause__))

    def test_the_exception_of_a_signal_handler_is_not_taken_for_a_timeout(self):
        class Deadline(TimeoutError):
            pass

        result = app.task(lambda: time.sleep(600)).delay()
        self.addCleanup(result.cancel)
        for error in Deadline(), TimeoutError("mine"):
            with mock.patch.object(result.future, "result", side_effect=error), self.assertRaises(TimeoutError) as caught:
                result.get(600)
            self.assertIs(caught.exception, error)

    def test_the_first_call_does_not_import_the_native_part(self):
        subprocess.run([sys.executable, "-c", "import filch, sys; sys.modules['filch._filch']"], check=True)

    def test_a_device_is_no_file(self):
        with self.assertRaisesRegex(TypeError, "a pipe or a device"):
            Executor().submit(str, filch.File(os.devnull)).result(60)

    def test_a_path_of_this_machine_comes_with_a_hint(self):
        with self.assertRaises(FileNotFoundError) as caught:
            app.task(lambda: open("photo.jpg")).delay().get(timeout=60)
        trace = str(caught.exception.__cause__)
        self.assertNotIn("_worker.py", trace, "only the function's own lines")
        if sys.version_info >= (3, 11):
            self.assertIn('to read "photo.jpg", pass it as a filch.File', trace)

    def test_a_time_limit_and_a_crash(self):
        with self.assertRaises(filch.TaskTimeout) as caught:
            app.task(timeout=0.5)(lambda: time.sleep(600)).delay().get(timeout=60)
        self.assertNotIsInstance(caught.exception, TimeoutError, "a loop that waits would go on for ever")
        ends = [
            (lambda: os.kill(os.getpid(), 9), "killed .signal 9"), (lambda: os.kill(os.getpid(), 11), "crashed .signal 11: Segm"),
            (lambda: os._exit(3), "exit code 3"), (lambda: os._exit(0), "^the worker ended without an answer$"),
        ]
        for function, text in ends:
            with self.assertRaisesRegex(filch.TaskFailed, text):
                app.task(function).delay().get(timeout=60)
        self.assertEqual(add.delay(1, 1).get(timeout=60), 2, "the next call is not harmed")

    def test_the_log_has_the_traceback(self):
        call = app.task(lambda n: 1 / n).delay(0)
        call.get(60, propagate=False)
        self.assertRegex(call.logs(stderr=True), r"(?s)<lambda>\(0\) on .*\nTraceback.*ZeroDivisionError")
        with contextlib.redirect_stderr(io.StringIO()) as said, filch.Executor() as pool:
            self.assertIsInstance(pool.submit(lambda: 1 / 0).exception(60), ZeroDivisionError)
        self.assertEqual(said.getvalue(), "")

    def test_output_and_stack_outlast_a_time_limit_and_a_crash(self):
        def stuck(signal):
            print("so far")
            os.kill(os.getpid(), signal)
            time.sleep(600)

        # The limit includes the start of a worker.
        for call in app.task(timeout=20)(stuck).delay(0), app.task(stuck).delay(11):
            error = call.get(120, propagate=False)
            self.assertEqual(call.logs(), "so far\n")
            self.assertRegex(call.logs(stderr=True), r'test_filch.py", line \d+ in stuck')
            if sys.version_info >= (3, 11):
                self.assertRegex(error.__notes__[0], r'first:\n  File ".*test_filch.py", line \d+ in stuck$')


class Programs(unittest.TestCase):
    """Whole programs in a process of their own."""

    def run_program(self, text, **files):
        with tempfile.TemporaryDirectory() as directory:
            for name, content in {"program": text, **files}.items():
                path = pathlib.Path(directory, name if name == "package/two" else name + ".py")
                path.parent.mkdir(exist_ok=True)
                path.write_text(textwrap.dedent(content))
            program = [sys.executable, str(pathlib.Path(directory, "program.py"))]
            return subprocess.run(program, capture_output=True, text=True, timeout=300)

    def test_own_modules_travel(self):
        done = self.run_program(
            """
            from tasks import double
            print(double.delay(4).get())
            """,
            tasks="""
            import package
            from filch import Filch
            app = Filch()

            @app.task
            def double(x):
                import helper
                return helper.twice(x)
            """,
            helper="""
            import pathlib
            import package
            def twice(x): return x * int((pathlib.Path(package.__file__).parent / "two").read_text())
            """,
            **{"package/__init__": "", "package/two": "2"},
        )
        self.assertEqual((done.stdout, done.returncode), ("8\n", 0), done.stderr)

    def test_a_script_that_nothing_imports_sends_no_data(self):
        program = """
            import os, filch, helper
            print(filch.Filch().task(lambda: "package" in os.listdir(os.path.dirname(helper.__file__)) if os.path.isfile(helper.__file__) else False).delay().get())
        """
        for helper, travels in ("", False), ("def later(): import other", True):
            done = self.run_program(program, helper=helper, other="x = 'package'", **{"package/two": "secret"})
            self.assertEqual(done.stdout, f"{travels}\n", done.stderr)

    def test_a_notebook_may_change_what_a_function_uses(self):
        text = """
            from filch import Filch
            app, factor = Filch(), 2
            scale = app.task(lambda n: factor * n)
            print(scale.delay(1).get())
            factor = 3
            print(scale.delay(1).get())
        """
        done = subprocess.run(
            [sys.executable, "-i", "-q", "-"], input=textwrap.dedent(text), capture_output=True, text=True, timeout=120
        )
        self.assertEqual(done.stdout, "2\n3\n", done.stderr)

    def test_a_server_may_fork_after_the_import(self):
        done = self.run_program(
            """
            import os
            from filch import Filch
            app = Filch()
            add = app.task(lambda a, b: a + b)
            print(add.delay(1, 1).get(), flush=True)
            if os.fork() == 0:
                print(add.delay(2, 2).get(), flush=True)
                os._exit(0)
            os.wait()
            print(add.delay(3, 3).get())
            """
        )
        self.assertEqual((done.stdout, done.returncode), ("2\n4\n6\n", 0), done.stderr)

    def test_a_call_is_not_kept_for_its_id(self):
        done = self.run_program(
            """
            import gc, weakref
            from filch import Filch
            same = Filch().task(lambda n: n)
            calls = weakref.WeakSet()
            for n in range(50):
                result = same.delay(n)
                result.id, result.get()
                calls.add(result.future)
            gc.collect()
            print(len(calls))
            """
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertLess(int(done.stdout), 5)

    MAKES_FILES = """
        import pathlib
        from filch import File, Filch

        @Filch().task
        def make(text):
            pathlib.Path("made").write_text(text)
            return File("made")
        """

    def test_each_process_removes_only_the_files_that_it_has_got(self):
        done = self.run_program(
            """
            import os, sys
            from tasks import make
            first = make.delay("first").get()
            if os.fork() == 0:
                sys.exit()
            os.wait()
            print(first.read_bytes(), make.delay("second").get().read_bytes(), flush=True)
            (got, has_got), (gone, is_there) = os.pipe(), os.pipe()
            if os.fork():
                os.close(has_got)
                os.read(got, 1)
                sys.exit(print(first.path, flush=True))
            os.close(is_there)
            own = make.delay("own").get()
            os.write(has_got, b".")
            os.read(gone, 1)
            print(own.path, own.read_bytes(), sep="\\n")
            """,
            tasks=self.MAKES_FILES,
        )
        self.assertRegex(done.stdout, r"^b'first' b'second'\n/.*\n/.*\nb'own'\n$", done.stderr)
        self.assertEqual([path for path in done.stdout.splitlines()[1:3] if os.path.exists(path)], [])

    def test_a_returned_file_goes_with_its_object_unless_others_may_use_it(self):
        done = self.run_program(
            """
            import gc, os, pickle
            from tasks import make
            file = make.delay("text").get()
            home, packed = file.path.parent.parent, pickle.dumps(file)
            uses = [
                lambda file: (file.name, file.read_bytes(), file.save(home / "saved").unlink()),
                lambda file: file.path, os.fspath, repr, lambda file: os.wait() if os.fork() else os._exit(0),
            ]
            for use in uses:
                before = len(os.listdir(home))
                use(pickle.loads(packed))  # As a result arrives.
                gc.collect()
                print(len(os.listdir(home)) - before, end="")
            """,
            tasks=self.MAKES_FILES,
        )
        self.assertEqual(done.stdout, "01111", done.stderr)

    def test_a_module_that_calls_a_task_at_import_hears_what_to_do(self):
        for call in "add.delay(1, 2).get()", "add.delay(1, 2)", "filch.Executor().submit(add, 1, 2).result()":
            # A worker imports it before the function, or in the function.
            for program in "import tasks; tasks.add.delay(1, 2).get()", "import filch\ndef late(): import tasks\nfilch.Filch().task(late).delay().get()":
                with self.subTest(call=call, program=program):
                    done = self.run_program(program, tasks=f"import filch\n@filch.Filch().task\ndef add(a, b): return a + b\n{call}")
                    self.assertRegex(done.stderr, r"NodeError: the module tasks uses filch while it is imported.*__main__")

    @unittest.skipUnless(importlib.util.find_spec("gevent"), "SKIP: gevent is not installed")
    def test_greenlets_wait_for_calls(self):
        done = self.run_program(
            """
            from gevent import monkey; monkey.patch_all()
            import faulthandler, os, gevent
            from filch import Executor, Filch
            faulthandler.dump_traceback_later(60, exit=True)
            add = Filch().task(lambda a, b: a + b)
            def work(n):
                first = add.delay(n, b=1)
                return add.delay(first, b=1).get() + Executor().submit(abs, -1).result()
            asked = add.delay(1, 1)
            while not asked.ready():
                pass
            print([one.get() for one in [gevent.spawn(work, n) for n in range(3)]], flush=True)
            if os.fork() == 0:
                print(work(3), flush=True)
                os._exit(0)
            os.wait()
            print(work(4))
            """
        )
        self.assertEqual((done.stdout, done.returncode), ("[3, 4, 5]\n6\n7\n", 0), done.stderr)

    @unittest.skipUnless(importlib.util.find_spec("gevent"), "SKIP: gevent is not installed")
    def test_gevent_has_to_come_first(self):
        done = self.run_program(
            """
            import faulthandler, filch
            from gevent import monkey; monkey.patch_all()
            faulthandler.dump_traceback_later(60, exit=True)
            filch.Filch().task(abs).delay(1).get()
            """
        )
        self.assertRegex(done.stderr, r"NodeError: gevent .* before filch is imported")

    def test_log_messages_have_the_level_of_the_program(self):
        done = self.run_program(
            """
            import logging
            from filch import Filch
            logging.basicConfig(level=logging.INFO)
            log = logging.getLogger("mine")
            call = Filch().task(lambda: (log.debug("hidden"), log.info("seen"))).delay()
            call.get()
            print(call.logs(stderr=True), end="")
            """
        )
        self.assertEqual((done.stdout, done.returncode), ("INFO:mine:seen\n", 0), done.stderr)

    def test_many_results_use_bounded_memory(self):
        done = self.run_program(
            """
            from filch import Filch
            double = Filch().task(lambda n: 2 * n)
            results = [double.delay(n) for n in range(20_000)]
            assert sum(result.get() for result in results) == 399_980_000
            print(next(int(line.split()[1]) >> 10 for line in open("/proc/self/status") if line.startswith("VmHWM")))
            """
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertLess(int(done.stdout), 200, "MiB, most of it Python and its futures")

    def test_functions_and_runs_of_a_script_that_are_gone_use_no_memory(self):
        done = self.run_program(
            """
            import gc, pathlib, runpy, tempfile
            from filch import Filch
            app = Filch()
            def used():
                gc.collect()
                return next(int(line.split()[1]) >> 10 for line in open("/proc/self/status") if line.startswith("RssAnon"))
            with tempfile.TemporaryDirectory() as directory:
                page = pathlib.Path(directory, "page.py")
                page.write_text("table = b'x' * (1 << 20)\\nassert app.task(lambda: n).delay().get() == n")
                for n in range(300):
                    runpy.run_path(str(page), {"app": app, "n": n}, "__main__")
                    before = used() if n == 50 else n > 50 and before
            print(used() - before)
            """
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertLess(int(done.stdout), 50, "MiB after 250 runs with 1 MiB each")

    def test_a_program_that_ends_waits_for_its_calls(self):
        with tempfile.TemporaryDirectory() as directory:
            mark = pathlib.Path(directory, "mark")
            done = self.run_program(
                f"""
                import pathlib, time
                from filch import Executor
                def late(n):
                    time.sleep(0.5)
                    pathlib.Path({str(mark)!r} + str(n)).write_text("done")
                pool = Executor(1)
                for n in range(3):
                    pool.submit(late, n)
                """
            )
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertEqual([path.read_text() for path in mark.parent.iterdir()], 3 * ["done"])


class Pools(unittest.TestCase):
    def test_many_short_calls(self):
        with Executor() as pool:
            self.assertEqual(sum(pool.map(lambda x: 2 * x, range(100_000))), 9_999_900_000)

    def test_options_and_methods(self):
        with Executor(2, retries=1) as pool:
            self.assertEqual(list(pool.map("-".join, [["a", "b"], ["c", "d"]])), ["a-b", "c-d"])
            self.assertEqual(pool.submit(add, 1, 2).result(60), 3)

    def test_buffersize_reads_no_further(self):
        read = []
        with Executor() as pool:
            results = pool.map(abs, (read.append(n) or n for n in range(1000)), buffersize=4)
            self.assertEqual(next(results), 0)
            self.assertLess(len(read), 10)
            results.close()

    def test_progress(self):
        class Screen:
            text = ""

            def write(self, text):
                self.text += text

            def flush(self):
                pass

            def isatty(self):
                return False

        screen = Screen()
        calls = [add.delay(n) for n in range(5)]
        self.assertEqual(sorted(done.get() for done in progress(calls, file=screen)), list(range(5)))
        self.assertIn("5/5", screen.text)
        self.assertTrue(all(isinstance(call.future, futures.Future) for call in calls))


class Joblib(unittest.TestCase):
    def test_backend(self):
        try:
            import joblib
        except ImportError:
            self.skipTest("joblib is not installed")
        with joblib.parallel_config(backend="filch"):
            squares = joblib.Parallel(n_jobs=-1)(joblib.delayed(pow)(n, 2) for n in range(50))
        self.assertEqual(squares, [n * n for n in range(50)])
        # `filch` came first here, and second there.
        late = "import joblib, filch; joblib.parallel_config(backend='filch')"
        subprocess.run([sys.executable, "-c", late], check=True)


if __name__ == "__main__":
    unittest.main()
