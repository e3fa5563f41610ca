"""Results as arguments of other calls, and programs that end before their calls."""

import asyncio
import dataclasses
import enum
import functools
import gc
import locale
import multiprocessing
import os
import pathlib
import subprocess
import sys
import tempfile
import textwrap
import time
import types
import typing
import unittest
import warnings
import weakref
from array import array
from concurrent import futures
from unittest import mock

import nodes
from filch import Executor, File, Filch, NodeError, NoSuchJob, TaskFailed, TaskTimeout, _pack, _worker, as_completed

app = Filch()
LIMIT = 60
RATE = 0


class Rated:
    def rate(self):
        return RATE


@app.task
def add(a, b=0):
    return a + b


@app.task
def total(values):
    return sum(values.values() if isinstance(values, dict) else values)


@app.task
def fail(text):
    raise ValueError(text)


@app.task
def read(file):
    return pathlib.Path(file).read_text()


@app.task
def write(text):
    pathlib.Path("note.txt").write_text(text)
    return File("note.txt")


def stays_away(test, app, size):
    """Checks that a result which another call needs is not unpickled here before `get`."""
    with tempfile.TemporaryDirectory() as directory:
        gate, mark = pathlib.Path(directory, "gate"), pathlib.Path(directory, "read by %d" % os.getpid())

        def make():
            class Witness:
                def __reduce__(self):
                    return eval, ("open(%r %% __import__('os').getpid(), 'w').close()" % f"{directory}/read by %d",)

            while not gate.exists():
                time.sleep(0.01)
            return "x" * size, Witness()

        long = app.task(make).delay()
        length = app.task(lambda pair: len(pair[0])).delay(long)
        gate.touch()
        test.assertEqual(length.get(LIMIT), size)
        test.assertEqual((long.status, mark.exists()), ("SUCCESS", False))
        test.assertEqual((long.get(LIMIT), mark.exists()), (("x" * size, None), True))
        test.assertIs(long.get(), long.get())


def stays_here(test, app):
    """Checks that calls get a result as it was returned, whatever its length."""
    count = app.task(len)
    for length in (10, 50_000, 600_000):
        made = app.task(lambda length: [*range(length)]).delay(length)
        del made.get(LIMIT)[5:]
        test.assertEqual([count.delay(one).get(LIMIT) for one in (made, app.result(made.id))], [length] * 2)


class Arguments(unittest.TestCase):
    def test_a_result_stands_anywhere_in_the_arguments(self):
        one, two = add.delay(1), add.delay(2)
        self.assertEqual(add.delay(one, b=two).get(LIMIT), 3)
        self.assertEqual(total.delay([one, two, 4]).get(LIMIT), 7)
        self.assertEqual(total.delay({"a": one, "b": add.delay(two, two)}).get(LIMIT), 5)
        self.assertEqual(add.delay([one], [[two, one]]).get(LIMIT), [1, [2, 1]])
        self.assertEqual(str(add.delay(one).call), "add(add(…))")
        with Executor() as pool:
            self.assertEqual(pool.submit(sum, [one, two]).result(LIMIT), 3)

    def test_loops_through_several_functions(self):
        sums = [add.delay(add.delay(add.delay(n), n), n) for n in range(300)]
        self.assertEqual([one.get(LIMIT) for one in sums], [3 * n for n in range(300)])
        self.assertEqual(total.delay(sums).get(LIMIT), 3 * sum(range(300)))

    def test_a_call_sees_each_change_since_the_one_before(self):
        """The native part looks for them if all arguments are plain."""
        step = 0

        def see(default=0):
            import locale, warnings

            return RATE, step, default, see.mark, Limits.most, os.environ.get("SEEN"), sys.getrecursionlimit(), len(warnings.filters), locale.setlocale(locale.LC_TIME)

        class Limits:
            most = 0

        see.mark = 0
        task, limit = app.task(see), sys.getrecursionlimit()
        self.addCleanup(sys.setrecursionlimit, limit)
        self.addCleanup(locale.setlocale, locale.LC_TIME, locale.setlocale(locale.LC_TIME))
        self.addCleanup(os.environ.pop, "SEEN", None)

        def next_step():
            nonlocal step
            step += 1

        changes = [
            lambda: globals().update(RATE=RATE + 1), next_step, lambda: setattr(see, "__defaults__", (7,)), lambda: setattr(see, "mark", 1),
            lambda: setattr(Limits, "most", 1), lambda: os.environ.update(SEEN="a"), lambda: os.environ.update(SEEN="b"), lambda: os.environ.pop("SEEN"),
            lambda: sys.setrecursionlimit(limit + 1), lambda: warnings.simplefilter("ignore", BytesWarning, 7), lambda: locale.setlocale(locale.LC_TIME, "C.UTF-8"),
        ]
        for number, change in enumerate(changes):
            task.delay(), task.delay()
            change()
            self.assertEqual(task.delay().get(LIMIT), see(), number)

    def test_a_function_is_sent_once_whatever_it_names(self):
        @dataclasses.dataclass
        class Point:
            near: list = dataclasses.field(default_factory=list)

        class Pair(typing.NamedTuple):
            x: int

        class Kind(enum.Enum):
            A = 1

        for named in Point, Point(), Pair(1), Kind.A, functools.singledispatch(lambda x: x), types.MappingProxyType({}), types.MappingProxyType:
            task = app.task(lambda: named is None)
            task.delay().get(LIMIT)
            known = task.known()
            self.assertIs(task.delay().get(LIMIT), False)
            self.assertIs(task.known(), known, named)

    def test_classes_of_results_go_along_once_and_see_what_changes(self):
        factor = 2

        @dataclasses.dataclass
        class Point:
            x: int

            def scaled(self):
                return self.x * factor

        make, same, use = app.task(lambda n: Point(n)), app.task(lambda point: point), app.task(lambda point: point.scaled())
        for factor in 2, 3:
            self.assertEqual(use.delay(same.delay(make.delay(1))).get(LIMIT), factor)
            with mock.patch.object(_pack, "arguments", side_effect=AssertionError("the classes are packed for each call")):
                calls = [use.delay(same.delay(make.delay(n))) for n in range(20)]
            self.assertEqual([call.get(LIMIT) for call in calls], [n * factor for n in range(20)])

    def test_methods_of_results_see_the_variables_of_their_call_wherever_the_class_came_from(self):
        global RATE
        make, same = app.task(lambda kind: kind()), app.task(lambda one: one)
        ways = [lambda: make.delay(Rated), lambda: same.delay(Rated()), lambda: same.delay([make.delay(Rated)]), lambda: app.result(make.delay(Rated).id)]
        for number, way in enumerate(ways):
            made, use, calls = way(), app.task(lambda one: (one[0] if isinstance(one, list) else one).rate()), []
            for RATE in range(4):
                calls.append(use.delay(made))
            self.assertEqual([call.get(LIMIT) for call in calls], [0, 1, 2, 3], number)

    def test_a_long_result_that_was_found_by_its_id_is_an_argument(self):
        long = app.task(lambda: b"x" * 2_000_000).delay()
        long.get(LIMIT)
        self.assertEqual(app.task(len).delay(app.result(long.id)).get(LIMIT), 2_000_000)

    def test_a_worker_reads_ahead_in_many_jobs_that_take_turns(self):
        asked = []

        def read(job, lo, count, waits):
            asked.append(count)
            return [(job, {"state": "succeeded", "task": task}) for task in range(lo, lo + count)]

        with mock.patch.dict(sys.modules, filch_worker=_worker):
            from filch import _results
        with mock.patch.object(_results, "read", read):
            for task in range(1000):
                for job in range(40):
                    self.assertEqual(_results.results([job, task, task + 1])[0][1]["task"], task)
        self.assertLess(len(asked), 400)
        self.assertLess(sum(asked), 60_000)

    def test_a_failed_call_is_not_kept_by_its_own_traceback(self):
        def look():
            failed = fail.delay("no paper")
            try:
                failed.get(LIMIT)
            except ValueError:
                return weakref.ref(failed)

        kept = look()
        add.delay(1).get(LIMIT)
        gc.collect()
        self.assertIsNone(kept())

    def test_tables_travel_without_further_copies(self):
        import polars, pyarrow

        numbers = polars.int_range(100_000, eager=True)
        frame = polars.DataFrame({"n": numbers, "x": numbers / 2, "text": numbers.cast(str), "gaps": numbers.shift(1), "day": numbers.cast(polars.Date)})
        same = app.task(lambda value: value)
        self.assertTrue(same.delay(numbers.sort()).get(LIMIT).flags["SORTED_ASC"])
        for value in frame, frame.rename({"n": "", "x": "column_0"}), frame[:5], frame["x"], frame[70_000:], polars.concat([frame, frame], rechunk=False), frame.to_arrow().slice(10, 3):
            back = same.delay(same.delay(value)).get(LIMIT)
            self.assertTrue(back.equals(value) and getattr(back, "schema", None) == getattr(value, "schema", None), back)
            self.assertLess(len(_pack.arguments((value,), {}, "same")[0]), 10_000)
        self.assertEqual(len(_pack.arguments((pyarrow.array(range(100_000))[5:9],), {}, "same")), 1)

    def test_plain_values_arrive_as_they_are(self):
        """The native part packs them, and says the call as the worker would."""
        same = app.task(lambda *values: values, name="same")
        values = [None, True, False, 0, -1, 2**31, -(2**63), 2**63, 1.5, float("inf"), "", "ä'\"\n", "\ud800", "x" * 300, b"", b"\0\xff" * 200, "y" * 70_000]
        for some in [*((value,) for value in values), tuple(values), range(300)]:
            call = same.delay(*some)
            self.assertEqual(call.call, _worker.called("same", tuple(some)))
            self.assertEqual([*map(repr, call.get(LIMIT))], [*map(repr, some)])
        self.assertEqual(same.delay(call, 1).call, _worker.called("same", (call, 1)))

    def test_long_results_and_files_arrive(self):
        long = app.task(lambda count: array("d", [1.5]) * count).delay(1_000_000)
        text = app.task(lambda: "x" * 2_000_000).delay()
        length = app.task(lambda values, text: (len(values), values[-1], len(text)))
        for _ in range(2):
            self.assertEqual(length.delay(long, text).get(LIMIT), (1_000_000, 1.5, 2_000_000))
        text = app.task(lambda: "x" * 2_000_000).delay()
        text.get(LIMIT)
        self.assertEqual(length.delay(long, text).get(LIMIT)[2], 2_000_000)
        self.assertEqual(read.delay(write.delay("hello")).get(LIMIT), "hello")

    def test_a_long_result_comes_to_the_program_only_if_it_asks(self):
        for size in 5000, 2_000_000:
            stays_away(self, app, size)

    def test_what_the_program_does_to_a_result_stays_there(self):
        stays_here(self, app)

    def test_a_call_that_waits_gets_its_files_as_they_were(self):
        with tempfile.TemporaryDirectory() as directory, Executor(max_workers=1) as pool:
            gate, small, large = (pathlib.Path(directory, name) for name in ("gate", "small", "large"))

            def wait():
                while not gate.exists():
                    time.sleep(0.01)

            first, second = app.task(wait).delay(), app.task(lambda _, file: file.read_bytes())
            pool.submit(wait)
            large.write_bytes(bytes(2_000_000))
            calls, changed = [], second.delay(first, File(large))
            for text in (b"1", b"2"):
                small.write_bytes(text)
                calls += [second.delay(first, File(small)).future, pool.submit(File.read_bytes, File(small))]
            small.unlink()
            large.write_bytes(bytes(2_000_001))
            gate.touch()
            self.assertEqual([call.result(LIMIT) for call in calls], [b"1", b"1", b"2", b"2"])
            with self.assertRaisesRegex(OSError, "was changed after the call"):
                changed.get(LIMIT)

    def test_who_cannot_get_a_result_is_told(self):
        async def stop():
            return await app.task(lambda: next(iter(()))).delay()

        with self.assertRaisesRegex(RuntimeError, "StopIteration"):
            asyncio.run(asyncio.wait_for(stop(), LIMIT))
        slow, told = app.task(lambda: time.sleep(600)).delay(), futures.Future()
        after = add.delay(slow)

        def wait(_):
            try:
                add.delay(1).get()
            except RuntimeError as error:
                told.set_result(str(error))

        if not (child := os.fork()):
            try:
                after.get(LIMIT)
            except NodeError as error:
                os._exit(0 if "forked before" in str(error) else 1)
            finally:
                os._exit(1)
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        slow.future.add_done_callback(wait)
        slow.cancel()
        self.assertIn("a callback cannot wait", told.result(LIMIT))

    def test_a_call_ends_like_the_first_one_that_it_needs(self):
        failed = fail.delay("no paper")
        last = total.delay([add.delay(1), add.delay(failed)])
        with self.assertRaisesRegex(ValueError, "no paper") as caught:
            last.get(LIMIT)
        self.assertEqual(caught.exception.__cause__.call, "fail('no paper')")
        self.assertEqual(last.id, failed.id)

        slow = app.task(lambda: __import__("time").sleep(600)).delay()
        after = add.delay(slow)
        self.assertTrue(after.cancel())
        self.assertEqual(after.status, "REVOKED")
        later = add.delay(slow)
        slow.cancel()
        with self.assertRaises(futures.CancelledError):
            later.get(LIMIT)
        with self.assertRaisesRegex(futures.CancelledError, "before it was sent"):
            after.id
        self.assertIn("was not sent", repr(later))

        # The cluster waits for the first one.
        slow = app.task(lambda: __import__("time").sleep(600)).delay()
        later = add.delay(add.delay(slow))
        self.assertTrue(later.id and slow.cancel())
        with self.assertRaisesRegex(futures.CancelledError, "^a call whose result this one needs was cancelled"):
            later.get(LIMIT)
        self.assertEqual(later.status, "REVOKED")

    def test_a_forked_process_waits_for_the_calls_on_its_own_node(self):
        with tempfile.TemporaryDirectory() as directory:
            mark = pathlib.Path(directory, "mark")
            add.delay(1).get(LIMIT)
            process = multiprocessing.get_context("fork").Process(target=lambda: app.task(lambda: mark.touch()).delay())
            process.start()
            process.join(LIMIT)
            self.assertTrue(mark.exists())


def zeros(size, gate):
    while not os.path.exists(gate):
        time.sleep(0.01)
    return bytearray(size)


class ById(unittest.TestCase):
    """Who knows a call by its id learns the same as who has made it."""

    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.gate = pathlib.Path(directory.name, "gate")

    def test_each_reader_gets_the_value_as_it_was_returned(self):
        async def awaited(result):
            return await result

        for one in app, nodes.Node(self, "--slots", "1").app():
            for size in 3, 100_000, 4_000_000:
                with self.subTest(private=one is app, size=size):
                    self.gate.unlink(missing_ok=True)
                    made = one.task(zeros).delay(size, str(self.gate))
                    early = [one.result(made.id) for _ in range(3)]
                    self.assertFalse(any(result.future.done() for result in early))
                    self.assertFalse(one.result(made.id).ready())
                    self.gate.touch()
                    self.assertCountEqual(as_completed(early, LIMIT), early)
                    values = [made.get(LIMIT), early[0].get(0), early[1].get(0), asyncio.run(awaited(early[2]))]
                    for value in values:
                        self.assertEqual(value[0], 0)
                        value[0] = 7
                    self.assertEqual(one.result(made.id).get(LIMIT)[0], 0)
                    self.assertIs(early[0].get(), values[1])

    def test_each_future_that_was_taken_before_the_end_has_its_own_value(self):
        made = app.task(zeros).delay(3, str(self.gate))
        found = [app.result(made.id) for _ in range(2)]
        read = futures.Future()
        found[0].future.add_done_callback(lambda _: read.set_result(found[1].get()))
        early = [result.future for result in found]
        self.gate.touch()
        early[0].result(LIMIT)[0] = 7
        self.assertEqual((early[1].result(LIMIT)[0], made.get(LIMIT)[0]), (0, 0))
        self.assertIs(read.result(LIMIT), early[1].result())
        self.assertIs(found[0].future, early[0])
        self.assertIs(found[0].get(), early[0].result())

    def test_each_reader_gets_an_exception_of_its_own(self):
        async def awaited(result):
            return await result

        def caught(read):
            try:
                read()
            except (KeyError, ValueError) as error:
                return error

        class Unreadable:
            def __reduce__(self):
                return int, ("text",)

        for one in app, nodes.Node(self, "--slots", "1").app():
            for name, end in ("raised", lambda: {}["key"]), ("unreadable", Unreadable):
                with self.subTest(name, private=one is app):
                    self.gate.unlink(missing_ok=True)
                    made = one.task(lambda gate, end: zeros(1, gate) and end()).delay(str(self.gate), end)
                    waiting, early = one.result(made.id), [one.result(made.id).future for _ in range(2)]
                    self.gate.touch()
                    reads = [waiting.get, *(future.result for future in early), made.get, lambda: asyncio.run(awaited(one.result(made.id)))]
                    errors = [*map(caught, [*reads, *(one.result(made.id).get for _ in range(2))])]
                    self.assertEqual(len({*map(id, errors)}), 7)
                    self.assertEqual(len({(type(error), str(error), str(error.__cause__)) for error in errors}), 1)
                    self.assertIs(caught(waiting.get), errors[0])
                    self.assertEqual(waiting.status, made.status)

    def test_callbacks_read_results_by_their_id(self):
        made = app.task(zeros).delay(100_000, str(self.gate))
        read = [futures.Future(), futures.Future()]
        for to in read:
            found = app.result(made.id)
            found.future.add_done_callback(lambda _, found=found, to=to: to.set_result(len(found.get())))
        self.gate.touch()
        self.assertEqual([to.result(LIMIT) for to in read], [100_000] * 2)

    def test_a_call_whose_argument_was_cancelled_is_revoked(self):
        first = app.task(zeros).delay(1, str(self.gate))
        second = add.delay(first)
        id = second.id
        first.cancel()
        futures.wait([second.future], LIMIT)
        self.assertEqual((second.status, app.result(id).status), ("REVOKED", "REVOKED"))

    def test_a_call_that_raises_cancelled_error_has_failed(self):
        def gives_up():
            raise futures.CancelledError

        call = app.task(gives_up).delay()
        futures.wait([call.future], LIMIT)
        self.assertEqual((call.status, app.result(call.id).status), ("FAILURE", "FAILURE"))

    def test_a_call_whose_argument_took_too_long_says_so(self):
        second = add.delay(app.task(timeout=1)(zeros).delay(1, str(self.gate)))
        self.assertRaises(TaskTimeout, app.result(second.id).get, LIMIT)

    def test_a_call_whose_argument_has_crashed_says_so(self):
        def crash(gate):
            zeros(1, gate)
            os.kill(os.getpid(), 9)

        second = add.delay(app.task(crash).delay(str(self.gate)))
        self.assertTrue(second.id)
        self.gate.touch()
        self.assertRaisesRegex(TaskFailed, "has failed: signal 9", second.get, LIMIT)

    def test_a_bar_keeps_the_time_limit(self):
        waits = app.task(zeros).delay(1, str(self.gate))
        self.addCleanup(waits.cancel)
        with mock.patch("sys.stderr"), self.assertRaises(futures.TimeoutError):
            list(app.as_completed([waits], 0.1, progress=True))

    def test_an_id_that_nobody_knows_is_no_lost_connection(self):
        with self.assertRaisesRegex(NoSuchJob, "^no such job"):
            app.result("0" * 64 + ":0").get(LIMIT)

    def test_a_number_that_its_job_lacks_is_an_id_that_nobody_knows(self):
        for one in app, nodes.Node(self, "--slots", "1").app():
            echo = one.task(lambda value: value)
            job = echo.delay(1).id.partition(":")[0]
            asks = {"status": lambda r: r.status, "get": lambda r: r.get(LIMIT), "cancel": lambda r: r.cancel(), "logs": lambda r: r.logs()}
            for name, ask in {**asks, "argument": lambda r: echo.delay(r).get(LIMIT)}.items():
                with self.subTest(name, private=one is app), self.assertRaises(NoSuchJob):
                    ask(one.result(f"{job}:99999"))
            self.assertRaisesRegex(ValueError, "no id", one.result, f"{job}:{2**32}")

    def test_a_short_result_is_found_by_its_id_after_it_was_an_argument(self):
        first = app.task(lambda: time.sleep(0.3) or 42).delay()
        name = first.id
        self.assertEqual(add.delay(first, b=2).get(LIMIT), 44)
        self.assertEqual(app.result(name).get(LIMIT), 42)

    def test_an_exception_may_be_longer_than_a_frame(self):
        broken = app.task(lambda: (b"a" * 70_000_000 + b"\xff").decode()).delay()
        for result in broken, add.delay(broken):
            self.assertRaises(UnicodeDecodeError, result.get, LIMIT)


class Ends(unittest.TestCase):
    """With a node that stays."""

    def setUp(self):
        self.node = nodes.Node(self, "--slots", "2")

    def program(self, text):
        """Runs a program with a task `add` to its end, and returns what it prints."""
        head = """
            import time
            from filch import Filch
            app = Filch(socket=%r)
            @app.task
            def add(a, b=0):
                time.sleep(0.2)
                return a + b
            @app.task
            def fail(text):
                time.sleep(0.2)
                raise ValueError(text)
        """ % str(self.node.socket)
        # In a directory of its own: what is beside a program is imported, and travels.
        with tempfile.TemporaryDirectory() as place, open(f"{place}/program.py", "w") as file:
            file.write(textwrap.dedent(head) + textwrap.dedent(text))
            file.flush()
            line = [sys.executable, "-Wignore:This process", file.name]  # Of `fork`.
            # One makes a thousand calls, each behind the other, which takes a minute on a busy machine.
            done = subprocess.run(line, capture_output=True, text=True, timeout=10 * LIMIT)
        # On a slow machine it has time to say that the node is paused.
        said = [line for line in done.stderr.splitlines() if not line.endswith("paused or in use")]
        self.assertEqual((done.returncode, said), (0, []))
        return done.stdout.split()

    def test_the_cluster_goes_on_when_the_program_has_ended(self):
        ids = self.program("""
            parts = [add.delay(add.delay(n), 1) for n in range(5)]
            print(add.delay(parts, [add.delay(7)]).id)
            broken = add.delay([add.delay(1), fail.delay("no ink")])
            print(broken.id)
            add.delay(add.delay(broken))
        """)
        app = self.node.app()
        self.assertEqual(app.result(ids[0]).get(LIMIT), [1, 2, 3, 4, 5, 7])
        with self.assertRaisesRegex(ValueError, "no ink") as caught:
            app.result(ids[1]).get(LIMIT)
        self.assertEqual(caught.exception.__cause__.call, "fail('no ink')")
        # What another program has called is an argument, too.
        self.assertEqual(app.task(lambda a: a[0]).delay(app.result(ids[0])).get(LIMIT), 1)

    def test_a_long_result_comes_to_the_program_only_if_it_asks(self):
        for size in 5000, 2_000_000:
            stays_away(self, self.node.app(), size)

    def test_what_the_program_does_to_a_result_stays_there(self):
        stays_here(self, self.node.app())

    def test_prune_leaves_what_a_program_may_use_and_what_has_an_id(self):
        prune = [nodes.program(), "prune", "--yes", "--socket", str(self.node.socket)]
        (kept,) = self.program("""
            import subprocess
            got = add.delay(b"x" * 100_000, b"")
            got.get()
            subprocess.run(%r, check=True, capture_output=True)
            assert len(add.delay(got, b"y").get()) == 100_001
            named = add.delay(1)
            print(named.id)
            named.get()
        """ % prune)

        def has_only_one_job():
            subprocess.run(prune, check=True, capture_output=True)
            return len(self.node.app().session.ask("ls", "--calls", "--json").splitlines()) == 1

        nodes.until(self, has_only_one_job, "the others go when the program has ended")
        self.assertEqual(self.node.app().result(kept).get(LIMIT), 1)

    def test_results_that_were_fetched_make_room_before_those_that_have_stayed_on_the_node(self):
        config = self.node.dir / "small.toml"
        config.write_text('disk = "100MiB"')
        app = nodes.Node(self, "--slots", "2", "--config", config, name="small").app()
        made, length = app.task(lambda n: time.sleep(0.2) or os.urandom(n)), app.task(lambda data: len(data))
        stays = made.delay(10_000_000)
        self.assertEqual(length.delay(stays).get(LIMIT), 10_000_000)
        for _ in range(12):
            made.delay(10_000_000).get(LIMIT)
        self.assertEqual(len(stays.get(LIMIT)), 10_000_000)

    def test_a_result_of_another_session_is_an_argument_or_refused(self):
        go = self.node.dir / "go"

        def waits():
            while not go.exists():
                time.sleep(0.01)
            return 1

        first = self.node.app().task(waits).delay()
        second = Filch(socket=f"{self.node.dir}/./{self.node.socket.name}").task(lambda n: n + 1).delay(first)
        self.assertRaisesRegex(ValueError, "from another node", add.delay, first)
        go.touch()
        self.assertEqual(second.get(LIMIT), 2)

    def test_a_callback_cannot_wait_for_results_as_they_end(self):
        self.assertEqual(["RuntimeError"], self.program("""
            import filch, queue
            said = queue.Queue()
            def waits(_):
                try:
                    list(filch.as_completed([add.delay(2)]))
                except RuntimeError as error:
                    said.put(type(error).__name__)
            add.delay(add.delay(add.delay(1))).future.add_done_callback(waits)
            print(said.get())
        """))

    def test_a_table_of_tasks_in_a_module_is_the_same_on_workers(self):
        self.assertEqual(["2"], self.program("""
            import os, pathlib
            pathlib.Path(__file__).with_name("steps.py").write_text(
                "import filch\\napp = filch.Filch()\\nsame = app.task(abs)\\nTABLE = {1: same}\\ndef handle(n): return TABLE[1](n)")
            import steps
            print(app.task(lambda n: steps.handle(n)).delay(2).get())
        """))

    def test_a_file_is_a_path_for_a_memory_map(self):
        numbers = self.node.dir / "numbers"
        numbers.write_bytes(b"abc")
        whole = self.node.app().task(lambda file: file.resolve().read_bytes())
        self.assertEqual(whole.delay(File(numbers)).get(LIMIT), b"abc")

    def test_as_completed_leaves_nothing_behind_at_its_time_limit(self):
        late = self.node.app().task(lambda: time.sleep(LIMIT)).delay()
        self.assertRaises(futures.TimeoutError, list, as_completed([late], 0))
        self.assertEqual(late.future._waiters, [])
        late.cancel()
        self.assertEqual(list(as_completed([late], LIMIT)), [late])

    def test_a_forked_process_reads_the_id_of_a_call_that_has_ended(self):
        self.assertEqual(["True"], self.program("""
            import os
            ended = add.delay(1)
            ended.get()
            if not os.fork():
                os.write(1, b"True" * bool(ended.id))
                os._exit(0)
            os.wait()
        """))

    def test_a_path_among_the_variables_is_for_the_function_only(self):
        path = self.node.app().task(lambda: os.environ["PATH"], env={"PATH": "/opt/tools/bin"})
        self.assertIn("/opt/tools/bin", path.delay().get(LIMIT).split(":"))

    def test_a_call_takes_any_number_of_finished_results_by_their_ids(self):
        ids = self.program("""
            same = app.task(abs)
            for n in range(1030):
                result = same.delay(n)
                print(result.id)
                result.get()
        """)
        app = self.node.app()
        self.assertEqual(app.task(sum).delay([app.result(id) for id in ids]).get(LIMIT), sum(range(1030)))

    def test_a_call_that_needs_too_many_jobs_stays_until_some_have_ended(self):
        """The parts wait for the note."""
        [id] = self.program("""
            import filch._graph, os, sys, tempfile, types
            filch._graph.MOST_JOBS, told = 2, tempfile.mktemp()
            sys.stderr = types.SimpleNamespace(write=lambda text: "stays in this program" in text and open(told, "w").close(), flush=int)
            def part(n):
                while not os.path.exists(told): time.sleep(0.02)
                return n
            parts = [result for n in range(4) if (result := app.task(part).delay(n)).id]
            print(app.task(sum).delay(parts).id)
        """)
        self.assertEqual(self.node.app().result(id).get(LIMIT), 6)

    def test_a_large_graph_outlives_its_program(self):
        subprocess.run([nodes.program(), "pause", "--socket", self.node.socket], check=True, capture_output=True)
        ids = self.program("""
            step = app.task(lambda n, long=False: 1 // (n - 2000) * 0 + n + 1 if not long else "x" * (5000 + n), name="step")
            ends = [step.delay(step.delay(step.delay(n))) for n in range(3000)]
            length = app.task(len).delay(step.delay(ends[4], True))
            print(length.id, *(end.id for end in ends))
        """)
        self.assertLess(len({id.partition(":")[0] for id in ids}), 100, "the calls are sent together")
        subprocess.run([nodes.program(), "resume", "--socket", self.node.socket], check=True, capture_output=True)
        app = self.node.app()
        self.assertEqual(app.result(ids[0]).get(LIMIT), 5007)
        for n in [*range(0, 3000, 7), *range(1995, 2005)]:
            end = app.result(ids[1 + n]).get(LIMIT, propagate=False)
            self.assertEqual(type(end) if 1998 <= n <= 2000 else end, ZeroDivisionError if 1998 <= n <= 2000 else n + 3)

    def test_no_call_waits_in_a_program_that_has_very_many(self):
        subprocess.run([nodes.program(), "pause", "--socket", self.node.socket], check=True, capture_output=True)
        self.program("""
            import time
            step = app.task(lambda n: n, name="step")
            ends = [step.delay(step.delay(n)) for n in range(10_100)]
            while app.session.calling.counts()[1]:
                time.sleep(0.01)
            app.session.cancel_all()
        """)

    def test_files_of_calls_that_wait_outlive_the_program_and_leave_nothing(self):
        with tempfile.TemporaryDirectory() as directory:
            self.program("""
                import os, pathlib, tempfile
                from filch import File
                os.chdir(%r)
                os.mkdir("temp")
                tempfile.tempdir = os.path.abspath("temp")
                pathlib.Path("in").write_text("early")
                app.task(lambda _, file, to: file.save(to)).delay(add.delay(1), File("in"), os.path.abspath("out"))
                os.unlink("in")
            """ % directory)
            out = pathlib.Path(directory, "out")
            nodes.until(self, lambda: out.exists() and out.read_text() == "early", "the call runs")
            self.assertEqual(os.listdir(f"{directory}/temp"), [])

    def test_commands_take_the_id_of_a_result(self):
        slow = self.node.app().task(lambda seconds: time.sleep(seconds), name="nap").delay(600)
        said = [subprocess.run([nodes.program(), verb, slow.id, "--socket", self.node.socket], capture_output=True, text=True) for verb in ("show", "cancel")]
        self.assertIn("nap(600)", said[0].stdout, said)
        with self.assertRaises(futures.CancelledError):
            slow.get(LIMIT)

    def test_a_forked_process_gets_the_results_too(self):
        out = self.program("""
            import os
            call = add.delay(4)
            call.id
            if os.fork():
                os.wait()
            else:
                print(call.get(30), flush=True)
                os._exit(0)
        """)
        self.assertEqual(out, ["4"])

    def test_calls_of_a_process_that_has_ended_go_on(self):
        [id] = self.program("""
            import multiprocessing
            def call():
                print(app.task(lambda: time.sleep(5) or 7).delay().id, flush=True)
            process = multiprocessing.get_context("fork").Process(target=call)
            process.start()
            process.join()
        """)
        self.assertEqual(self.node.app().result(id).get(LIMIT), 7)

    def test_calls_of_a_killed_program_end_unless_they_are_detached(self):
        text = """
            import time
            from filch import Filch
            for detached in (False, True):
                app = Filch(socket=%r, detached=detached)
                print(app.task(lambda: time.sleep(600)).delay().id, flush=True)
            time.sleep(600)
        """ % str(self.node.socket)
        program = subprocess.Popen([sys.executable, "-c", textwrap.dedent(text)], stdout=subprocess.PIPE, text=True)
        self.addCleanup(program.stdout.close)
        ended, goes_on = (self.node.app().result(program.stdout.readline().strip()) for _ in range(2))
        program.kill()
        program.wait()
        nodes.until(self, lambda: ended.status == "REVOKED", "the call ends")
        self.assertIn(goes_on.status, ("PENDING", "STARTED"))
        goes_on.cancel()

    def test_the_first_digits_of_an_id_are_enough(self):
        [alone, _] = self.program("print(add.delay(4).id, add.delay(5).id.replace(':', ' '))")[:2]
        app = self.node.app()
        self.assertEqual(app.result(alone[:10]).get(LIMIT), 4)
        for wrong in ("4", "add", "abcd:x", "abcd-0"):
            with self.assertRaisesRegex(ValueError, "no id of a result"):
                app.result(wrong)
        with self.assertRaisesRegex(NodeError, "no such job"):
            app.result("abcdabcd")
        same = app.task(lambda n: n)
        many = [same.delay(n) for n in range(500)]
        self.assertEqual([one.get(LIMIT) for one in many], [*range(500)])
        job = next(id.partition(":")[0] for id in (one.id for one in many) if id.endswith(":1"))
        with self.assertRaisesRegex(ValueError, r"are \d+ calls: add the number of one"):
            app.result(job[:12])


if __name__ == "__main__":
    unittest.main()
