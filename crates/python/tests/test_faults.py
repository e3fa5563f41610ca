"""Mistakes and faults: what a person sees, and that calls end once all the same."""

import functools
import json
import os
import pathlib
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import threading
import time
import unittest
from concurrent import futures
from concurrent.futures import CancelledError, wait
from unittest import mock

import nodes
from filch import AsyncResult, Executor, File, Node, NodeError, _app, _fetching, _install, _worker
from filch._session import program as filch


def wait_for(path):
    """Runs until the file exists. Leaves a line in `path`.runs each time it begins."""
    import os
    import time

    with open(path + ".runs", "a") as runs:
        runs.write("begun\n")
    while not os.path.exists(path):
        time.sleep(0.02)
    return "over"


def ask(node, *words):
    """Returns what a command prints."""
    return subprocess.run([filch(), *words, "--socket", node.socket], check=True, capture_output=True, text=True).stdout


class Faults(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.file = pathlib.Path(directory.name, "over")
        self.runs = pathlib.Path(directory.name, "over.runs")

    def count(self):
        return self.runs.read_text().count("begun") if self.runs.exists() else 0

    def program(self, text, node, **env):
        """Starts a program that uses this node."""
        # What a shell starts in the background ignores this signal, and so would what the tests start.
        heard = "import signal\nsignal.signal(signal.SIGINT, signal.default_int_handler)\n"
        pathlib.Path(node.dir, "program.py").write_text(heard + textwrap.dedent(text))
        return subprocess.Popen(
            [sys.executable, node.dir / "program.py"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
            env=dict(os.environ, FILCH_SOCKET=str(node.socket), PYTHONPATH=str(pathlib.Path(__file__).parent), **env),
        )

    def test_a_relative_socket_outlasts_a_change_of_the_directory(self):
        node = nodes.Node(self)
        text = f"""
            import filch, os
            os.chdir({str(node.dir)!r})
            app = filch.Filch(socket={node.socket.name!r})
            app.nodes()
            os.chdir("/")
            print(app.task(abs).delay(-4).get())
        """
        out, err = self.program(text, node, FILCH_RECONNECT="2s").communicate(timeout=nodes.LIMIT)
        self.assertEqual(out, "4\n", err)

    def test_a_long_data_directory_leaves_room_for_sockets(self):
        directory = self.file.with_name("long" * 30)
        directory.mkdir()
        text = """
            import filch, multiprocessing
            app = filch.Filch()
            @app.task
            def double(x):
                with multiprocessing.Manager() as manager, multiprocessing.get_context("forkserver").Pool(1) as pool:
                    return pool.apply(sum, [manager.list([x, x])])
            print(double.delay(double.delay(1)).get())
        """
        out, err = self.program(text, nodes.Node(self, directory=directory)).communicate(timeout=nodes.LIMIT)
        self.assertEqual(out, "4\n", err)

    def test_nobody_else_reads_the_values_of_a_private_node(self):
        start = ["sh", "-c", 'umask 0; exec "$0" up --ephemeral', filch()]
        with subprocess.Popen(start, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as node:
            home = pathlib.Path(node.stdout.readline().strip()).parent
            for place in (home, (home / "memory").resolve()):
                self.assertEqual(place.stat().st_mode & 0o777, 0o700, place)

    def test_a_private_node_is_no_member_although_its_user_has_a_cluster(self):
        with tempfile.TemporaryDirectory() as home:
            settings = pathlib.Path(home, "filch/config.toml")
            settings.parent.mkdir()
            settings.write_text('lan = true\ncluster_key = "key"\nwhen_idle = true\nslots = 0\nresources = { licence = 1 }\n')
            text = "import filch; print(filch.Filch().task(abs, resources={'licence': 1}).delay(-1).get())"
            env = {name: value for name, value in os.environ.items() if name != "FILCH_SOCKET"}
            env.update(XDG_CONFIG_HOME=home, FILCH_DATA_DIR=f"{home}/none")
            done = subprocess.run([sys.executable, "-c", text], env=env, capture_output=True, text=True, timeout=nodes.LIMIT)
        self.assertEqual(done.stdout, "1\n", done.stderr)

    def test_a_program_finds_the_node_by_the_configuration_unless_a_variable_names_one(self):
        node, other = nodes.Node(self), nodes.Node(self, name="other")
        (node.dir / "filch").mkdir()
        (node.dir / "filch/config.toml").write_text('data_dir = "../n0"\n')
        env = {name: value for name, value in os.environ.items() if name not in ("FILCH_SOCKET", "FILCH_DATA_DIR")}
        for more, name in ({}, "n0"), ({"FILCH_SOCKET": str(other.socket)}, "other"):
            line = [sys.executable, "-c", "import filch; print(filch.Filch().session.native.name)"]
            done = subprocess.run(line, env={**env, **more, "XDG_CONFIG_HOME": str(node.dir)}, capture_output=True, text=True, timeout=nodes.LIMIT)
            self.assertEqual(done.stdout, name + "\n", done.stderr)

    def test_a_call_that_finds_the_disk_of_its_node_full_runs_again(self):
        if subprocess.run(["unshare", "-rm", "true"], capture_output=True).returncode:
            self.skipTest("needs user namespaces")
        place = pathlib.Path(tempfile.mkdtemp(prefix="fn"))
        self.addCleanup(shutil.rmtree, place)
        small = ["unshare", "-rm", "sh", "-c", 'mkdir "$0" && mount -t tmpfs -o size=64m,mode=700 small "$0" && exec "$@"', str(place / "n0")]
        app = nodes.Node(self, "--slots", "1", directory=place, prefix=small).app()

        def fill_once(mark):
            if not os.path.exists(mark):
                open(mark, "w").close()
                pathlib.Path("long").write_bytes(bytes(100 << 20))
            return "again"

        self.assertEqual(app.task(fill_once).delay(str(place / "mark")).get(nodes.LIMIT), "again")
        with self.assertRaisesRegex(OSError, "No space left"):
            app.task(lambda: pathlib.Path("/dev/full").write_text("another disk")).delay().get(nodes.LIMIT)
        # More than the node keeps free by itself: earlier results make room.
        long = app.task(os.urandom)
        self.assertEqual([len(long.delay(8 << 20).get(nodes.LIMIT)) for _ in range(9)], [8 << 20] * 9)

    def on_small_disk(self, text, expected):
        """Runs a program whose private node has 220 MB, and little shared memory."""
        if subprocess.run(["unshare", "-rm", "true"], capture_output=True).returncode:
            self.skipTest("needs user namespaces")
        with tempfile.TemporaryDirectory(prefix="fn") as place:
            mounts = 'mount -t tmpfs -o size=220m,mode=700 small "$0" && mount -t tmpfs -o size=4m small /dev/shm && exec "$@"'
            alone = {"PATH": os.environ["PATH"], "HOME": place, "TMPDIR": place}
            line = ["unshare", "-rm", "sh", "-c", mounts, place, sys.executable, "-c", text]
            done = subprocess.run(line, capture_output=True, text=True, timeout=3 * nodes.LIMIT, env=alone)
        self.assertEqual(done.stdout, expected, done.stderr)

    def test_arrays_that_the_program_keeps_leave_room_on_the_disk(self):
        text = """if True:
            import filch, numpy
            with filch.Executor() as pool:
                print(sum([one[-1] for one in [pool.submit(numpy.full, 1 << 19, n).result() for n in range(1, 61)]]))
        """
        self.on_small_disk(text, "1830\n")

    def test_files_of_earlier_closures_leave_a_worker(self):
        text = """if True:
            import filch, os, pathlib
            path = pathlib.Path.home() / "in"
            def copies(file): return pool.submit(lambda: len(os.listdir(file.path.parent.parent))).result()
            def next_one(): path.write_bytes(os.urandom(8 << 20)); return copies(filch.File(path))
            with filch.Executor(1) as pool: print(max(next_one() for _ in range(12)) < 11)
        """
        self.on_small_disk(text, "True\n")

    def test_output_that_finds_no_room_is_not_lost_in_silence(self):
        text = """if True:
            import filch, os, sys
            def full(): sys.stdout.write("lost"); os.environ["LOG"] = str(os.dup(1)); os.dup2(os.open("/dev/full", os.O_WRONLY), 1)
            def back(): os.dup2(int(os.environ.get("LOG", 1)), 1); print("next")
            with filch.Executor(1) as pool:
                print(pool.submit(full).exception().errno, flush=True)
                pool.submit(back).result()
        """
        self.on_small_disk(text, "28\nnext\n")

    def test_earlier_calls_make_room_for_a_large_variable(self):
        text = """if True:
            import filch, os
            def size(): return len(weights)
            with filch.Executor() as pool:
                for _ in range(9):
                    weights = os.urandom(24 << 20)
                    print(pool.submit(size).result() >> 20)
        """
        self.on_small_disk(text, "24\n" * 9)

    def test_zeros_of_results_take_no_room_of_the_node_when_they_are_changed(self):
        if subprocess.run(["unshare", "-rm", "true"], capture_output=True).returncode:
            self.skipTest("needs user namespaces")
        text = """if True:
            import numpy, sys
            from filch import _worker
            value = numpy.zeros(32 << 20, "u1")
            value[9 << 20] = 7
            _worker.write(_worker.pack(value, _worker.pickle.dumps), sys.argv[1], is_sparse=True)
            back = _worker.read(sys.argv[1])
            back += 1
            print((back == value + 1).all())
        """
        with tempfile.TemporaryDirectory() as place:
            small = ["unshare", "-rm", "sh", "-c", 'mount -t tmpfs -o size=16m small "$0" && exec "$@"', place]
            run = subprocess.run([*small, sys.executable, "-c", text, f"{place}/result"], capture_output=True, text=True)
        self.assertEqual(run.stdout, "True\n", run)

    def test_calls_of_an_exit_handler_that_runs_after_that_of_filch_are_not_lost(self):
        node = nodes.Node(self, "--slots", "0")
        text = """
            import atexit, os
            atexit.register(lambda: (f.delay(f.delay(f.delay(1))), os._exit(0)))
            import filch
            f = filch.Filch().task(abs)
            f.delay(1), f.delay(1)
            """
        program = self.program(text, node)
        self.assertEqual((program.communicate(timeout=nodes.LIMIT)[1], program.returncode), ("", 0))
        listed = subprocess.run([filch(), "ls", "--json", "--socket", node.socket], capture_output=True, text=True).stdout
        self.assertEqual(sum(json.loads(line)["counts"]["total"] for line in listed.splitlines()), 5)

    def test_a_call_outlasts_its_node_once_its_id_was_read_or_its_program_has_ended(self):
        node = nodes.Node(self, "--slots", "0")
        for then in "f.delay(data).id; os.kill(int(input()), 9); os._exit(0)", "f.delay(data)":
            text = f"""
                import atexit, os
                atexit.register(lambda: os.kill(int(input()), 9))
                import filch
                f, data = filch.Filch(detached=True).task(len), os.urandom(50_000_000)
                {then}
                """
            self.program(text, node).communicate(str(node.process.pid), nodes.LIMIT)
            node.process.wait(nodes.LIMIT)
            node.start()
        listed = subprocess.run([filch(), "ls", "--json", "--socket", node.socket], capture_output=True, text=True).stdout
        self.assertEqual(sum(json.loads(line).get("jobs", 1) for line in listed.splitlines()), 2, listed)

    def test_a_call_of_a_task_outlasts_the_node_once_that_task_has_ended(self):
        node = nodes.Node(self, "--slots", "1")
        text = """
            import os, filch
            app = filch.Filch(detached=True)
            child = app.task(len, gpus=9)
            @app.task
            def parent():
                child.delay(os.urandom(50_000_000))
                raise ValueError
            pid = int(input())
            parent.delay().future.exception()
            os.kill(pid, 9)
            """
        self.program(text, node).communicate(str(node.process.pid), nodes.LIMIT)
        node.process.wait(nodes.LIMIT)
        node.start()
        self.assertIn("len(", subprocess.run([filch(), "ls", "--calls", "--socket", node.socket], capture_output=True, text=True).stdout)

    def test_a_call_has_the_gpu_and_the_name_that_its_node_gives_it(self):
        (tool := self.file.with_name("nvidia-smi")).write_text('#!/bin/sh\necho "0, 100"\n')
        tool.chmod(0o755)
        node = nodes.Node(self, "--slots", "1", path=f"{tool.parent}:{os.environ['PATH']}")
        text = """
            import os, filch
            app = filch.Filch()
            def look(): return os.environ["CUDA_VISIBLE_DEVICES"], "{FILCH_JOB}:{FILCH_TASK}".format(**os.environ)
            for call in [app.task(look, gpus=gpus).delay() for gpus in (1, 1, 0)]:
                print(call.get()[0], call.get()[1] == call.id)
            """
        printed, _ = self.program(text, node, CUDA_VISIBLE_DEVICES="5,6").communicate(timeout=nodes.LIMIT)
        self.assertEqual(printed, "0 True\n0 True\n5,6 True\n")

    def test_a_forked_child_that_goes_on_with_a_map_removes_nothing(self):
        node = nodes.Node(self, "--slots", "1")
        text = """
            import os, sys, filch
            if input(): del os.environ["FILCH_SOCKET"]
            def values():
                yield from range(3)
                if os.fork(): os.wait()
                yield 3
            try: print(sum(filch.Executor().map(abs, values(), chunksize=1)))
            except filch.NodeError as error: print("forked" in str(error), flush=True); os._exit(0)
            """
        for is_private in "\n", "yes\n":
            printed, said = self.program(text, node, FILCH_DATA_DIR=str(node.dir / "none")).communicate(is_private, nodes.LIMIT)
            self.assertEqual(printed, "True\n6\n", said)
        self.assertTrue(node.answers() and node.log.exists())

    def test_a_detached_graph_goes_on_after_ctrl_c(self):
        node = nodes.Node(self, "--slots", "1")
        text = f"""
            import filch, test_faults
            app = filch.Filch(detached=True)
            @app.task
            def note(_): open({str(self.runs)!r}, "a").write("begun")
            note.delay(app.task(test_faults.wait_for).delay({str(self.file)!r}))
            raise KeyboardInterrupt
            """
        self.program(text, node).communicate(timeout=nodes.LIMIT)
        self.file.touch()
        nodes.until(self, lambda: self.count() == 2, "the call that has waited for the other one runs")

    def test_joblib_runs_no_more_at_once_than_it_is_told(self):
        text = f"""
            import filch, os, time
            from joblib import Parallel, delayed, parallel_config
            def count(n):
                os.makedirs(own := f"{self.file}/{{n}}")
                time.sleep(0.2)
                seen = len(os.listdir("{self.file}"))
                os.rmdir(own)
                return seen
            with parallel_config(backend="filch"): print(max(Parallel(2, pre_dispatch="all")(map(delayed(count), range(12)))) <= 2)
            """
        out, errors = self.program(text, nodes.Node(self, "--slots", "6")).communicate(timeout=nodes.LIMIT)
        self.assertEqual(out, "True\n", errors)

    def test_joblib_is_used_again_inside_itself_and_left_early(self):
        text = """
            import filch, itertools, time
            from joblib import Parallel, delayed, parallel_config
            slow = delayed(lambda n: time.sleep(0.05 * bool(n)) or 6 // n)
            with parallel_config(backend="filch", n_jobs=2):
                again = Parallel()
                for _ in range(3):
                    try: again(map(slow, range(4)))
                    except ZeroDivisionError: print(*again(map(slow, [1, 2])))
                print(sum(Parallel()([slow(n)])[0] for n in Parallel(return_as="generator")(map(slow, [3] * 8))))
            left = Parallel(2, "filch", return_as="generator")(map(slow, itertools.count(1)))
            print(next(left))
            """
        out, errors = self.program(text, nodes.Node(self, "--slots", "2")).communicate(timeout=nodes.LIMIT)
        self.assertEqual(out, "6 3\n" * 3 + "24\n6\n", errors)

    def test_a_program_in_the_only_slot_gets_its_results(self):
        node = nodes.Node(self, "--slots", "1")
        inner = node.dir / "inner.py"
        inner.write_text(textwrap.dedent("""
            import filch
            app = filch.Filch()
            for ask in lambda: app.result("abcd:0"), lambda: app.task(abs, gpus=1).delay(1).get():
                try: ask()
                except Exception as error: print("in a task" in str(error), end=" ")
            with filch.Executor() as pool: print(*pool.map(abs, [-1, -2]))
            """))
        text = f"""
            import subprocess, sys, filch
            run = lambda: subprocess.run([{sys.executable!r}, {str(inner)!r}], capture_output=True, text=True)
            done = filch.Filch().task(run).delay().get()
            print(done.stdout, done.stderr, sep="")
            """
        out, errors = self.program(text, node).communicate(timeout=nodes.LIMIT)
        self.assertRegex(out, "^True True 1 2\nfilch: this program runs in a task", errors)

    def test_a_detached_executor_sends_its_queue_before_the_program_ends(self):
        node = nodes.Node(self, "--slots", "2")
        text = f"""
            import filch
            def note(): open({str(self.runs)!r}, "a").write("begun")
            pool = filch.Executor(1, app=filch.Filch(detached=True))
            for _ in range(10): pool.submit(note)
            """
        self.program(text, node).communicate(timeout=nodes.LIMIT)
        nodes.until(self, lambda: self.count() == 10, "all calls run")

    def test_calls_of_other_processes_of_the_program_are_not_lost_at_their_end(self):
        node = nodes.Node(self, "--slots", "2")
        text = f"""
            import multiprocessing, os, sys, time, filch
            @filch.Filch().task
            def note(data=None): time.sleep(0.05); open({str(self.runs)!r}, "a").write("begun")
            def call(_): note.delay()
            def rename(): multiprocessing.current_process().name = "mine"
            def queue(**options):
                global pool
                pool = filch.Executor(1, app=filch.Filch(**options))
                return [pool.submit(note.run, bytes(5_000_000)) for _ in range(2)]
            if __name__ == "__main__":
                with multiprocessing.Pool(2, rename) as processes: processes.map(call, range(20))
                child = multiprocessing.Process(target=queue)
                child.start(), child.join()
                first, _ = queue(detached=True)
                if not os.fork(): sys.exit()
                os.wait(), first.result()
            """
        said = self.program(text, node).communicate(timeout=nodes.LIMIT)
        nodes.until(self, lambda: self.count() == 24, f"all calls run: {said}")

    def test_the_calls_end_for_which_a_killed_process_of_a_pool_has_waited(self):
        node = nodes.Node(self, "--slots", "1")
        text = f"""
            import multiprocessing, filch, test_faults
            def work(): filch.Filch().task(test_faults.wait_for).delay({str(self.file)!r}).get()
            if __name__ == "__main__":
                with multiprocessing.Pool(1) as pool: pool.apply_async(work), input()
            """
        program = self.program(text, node)
        nodes.until(self, self.count, "the call runs")
        program.communicate("\n", nodes.LIMIT)
        listed = lambda: subprocess.run([filch(), "ls", "--socket", node.socket], capture_output=True, text=True).stdout
        nodes.until(self, lambda: "cancelled" in listed(), "the call is cancelled")

    def test_a_forked_process_reads_the_id_of_a_call_that_runs(self):
        node = nodes.Node(self, "--slots", "0")
        text = """
            import os, filch
            call = filch.Filch().task(abs).delay(1)
            call.logs()
            if not os.fork(): print(call.id, flush=True), os._exit(0)
            os.wait()
            print(call.id)
            """
        child, parent = self.program(text, node).communicate(timeout=nodes.LIMIT)[0].split()
        self.assertEqual(child, parent)

    def test_all_calls_end_together_if_the_node_stays_away(self):
        node = nodes.Node(self, "--slots", "0")
        text = """
            import os, filch
            from concurrent.futures import wait
            f, pid = filch.Filch().task(abs), int(input())
            calls = [call for n in range(400) if (call := f.delay(n)).id]
            os.kill(pid, 9)
            print(len({call.id for call in calls}), len(wait([call.future for call in calls]).done))
            """
        out, err = self.program(text, node, FILCH_RECONNECT="3s").communicate(str(node.process.pid), nodes.LIMIT)
        self.assertEqual(out, "400 400\n", err)

    def test_a_wait_for_a_value_that_stayed_on_a_stopped_node_keeps_its_limit(self):
        node = nodes.Node(self, "--slots", "1")
        text = """
            import asyncio, os, pathlib, signal, time, filch
            def make(go):
                while not os.path.exists(go):
                    time.sleep(0.02)
                return bytes(range(256)) * 12_000
            filch._session.ON_ITS_WAY = 0
            app, pid, go = filch.Filch(), int(input()), os.environ["GO"]
            long = app.task(make).delay(go)
            size = app.task(len).delay(long)
            pathlib.Path(go).touch()
            size.get(), long.future.exception()
            os.kill(pid, signal.SIGSTOP)
            while any(stat.read_text().rpartition(")")[2].split()[0] != "T" for stat in pathlib.Path(f"/proc/{pid}/task").glob("*/stat")):
                time.sleep(0.02)
            for wait in (lambda: long.get(timeout=0.1), lambda: asyncio.run(asyncio.wait_for(long, 0.1))):
                try:
                    wait()
                except (TimeoutError, asyncio.TimeoutError):
                    print("late")
            os.kill(pid, signal.SIGCONT)
            print(len(long.get(timeout=float("inf"))), len(asyncio.run(asyncio.wait_for(long, 600))))
            """
        out, err = self.program(text, node, GO=str(self.file)).communicate(str(node.process.pid), nodes.LIMIT)
        self.assertEqual(out, "late\nlate\n3072000 3072000\n", err)

    def test_many_values_that_stayed_on_the_node_come_on_few_threads(self):
        begun, go = threading.Semaphore(0), threading.Event()
        values = [_fetching.Left("node", lambda n=n: begun.release() or go.wait() and n) for n in range(100)]
        tries = [value.begin() for value in values]
        self.assertLessEqual(sum(thread.name == "filch-fetch" for thread in threading.enumerate()), 40)
        self.assertIsNone(_fetching.Left("another node", list).begin().result(nodes.LIMIT))
        go.set()
        wait(tries)
        self.assertEqual([value.take() for value in values], [*range(100)])
        self.assertEqual(sum(begun.acquire(blocking=False) for _ in range(200)), 100, "each came once")

    def test_cancel_ends_one_call_only(self):
        wait = nodes.Node(self, "--slots", "1").app().task(wait_for)
        calls = [wait.delay(str(self.file)) for _ in range(20)]
        by_job = {}
        for call in calls:
            by_job.setdefault(call.id.partition(":")[0], []).append(call)
        first, second, *_ = max(by_job.values(), key=len)
        nodes.until(self, self.count, "a call runs")
        for call in (calls[0], first, second):
            call.cancel()
            with self.assertRaises(CancelledError):
                call.get(timeout=nodes.LIMIT)
            self.assertEqual(call.status, "REVOKED")
        self.file.touch()
        others = [call for call in calls if call not in (calls[0], first, second)]
        self.assertEqual({call.get(timeout=nodes.LIMIT) for call in others}, {"over"})

    def test_a_future_is_cancelled_if_its_call_has_not_begun(self):
        pool = Executor(app=nodes.Node(self, "--slots", "1").app())
        first = pool.submit(wait_for, str(self.file))
        nodes.until(self, self.count, "a call runs")
        later = [pool.submit(wait_for, str(self.file)) for _ in range(4)]
        self.assertFalse(first.cancel())
        self.assertEqual([call.cancel() for call in later], [True] * 4)
        with self.assertRaises(CancelledError):
            later[0].result()

        after, cancelled = [pool.submit(wait_for, f"{self.file}2") for _ in range(3)], []
        nodes.until(self, lambda: all(call.job for call in pool._app.session.calls.values()), "the calls are sent")
        # It is called where results arrive, and cancels nevertheless what the slot has not begun.
        first.add_done_callback(lambda _: cancelled.extend(call.cancel() for call in after))
        self.file.touch()
        self.assertEqual(first.result(nodes.LIMIT), "over")
        self.assertFalse(first.cancel())
        nodes.until(self, lambda: len(cancelled) == 3, "the callback ends")
        self.assertIn(True, cancelled)
        self.assertEqual([call.cancelled() for call in after], cancelled)
        pathlib.Path(f"{self.file}2").touch()

    def test_calls_that_max_workers_has_let_through_are_dropped_if_they_have_no_slot(self):
        pool = Executor(4, app=nodes.Node(self, "--slots", "0").app())
        self.addCleanup(pool.kill_workers)
        calls = [pool.submit(abs, number) for number in range(8)]
        pool.shutdown(wait=False, cancel_futures=True)
        nodes.until(self, lambda: all(call.cancelled() for call in calls), "all are cancelled")

    def test_a_map_runs_out_of_time_although_its_node_is_stopped(self):
        node = nodes.Node(self, "--slots", "0")
        pool = Executor(2, app=node.app())
        self.addCleanup(pool.shutdown)
        results = pool.map(abs, range(4), timeout=0)
        nodes.until(self, lambda: all(call.job for call in pool._app.session.calls.values()), "the calls are sent")
        node.process.send_signal(signal.SIGSTOP)
        self.addCleanup(node.process.send_signal, signal.SIGCONT)
        self.assertRaises(futures.TimeoutError, list, results)

    def test_half_of_the_shared_memory_is_left_to_others(self):
        for free, fits in (510, True), (509, False):
            with mock.patch("os.statvfs", return_value=mock.Mock(f_blocks=1000, f_bavail=free, f_frsize=1)):
                self.assertEqual(bool(_worker.share([bytes(10)], str(self.file.parent), "value")), fits)

    def test_what_has_not_begun_is_dropped_with_its_pool(self):
        pool = Executor(app=nodes.Node(self, "--slots", "1").app())
        calls = [pool.submit(wait_for, str(self.file)) for _ in range(20)]
        nodes.until(self, self.count, "a call runs")
        pool.shutdown(wait=False, cancel_futures=True)
        self.file.touch()
        ended = [call for call in calls if wait([call], nodes.LIMIT).done and not call.cancelled()]
        self.assertEqual([call.result() for call in ended], ["over"] * len(ended))
        self.assertIn(len(ended), range(1, 5))

    def test_a_call_that_begins_while_the_node_is_asked_is_not_cancelled(self):
        pool = Executor(app=nodes.Node(self, "--slots", "1").app())
        session, other = pool._app.session, pathlib.Path(f"{self.file}2")
        pool.submit(wait_for, str(self.file))
        nodes.until(self, self.count, "a call runs")
        call, native = pool.submit(wait_for, str(other)), session.native

        def state(*place):
            said = native.state(*place)
            self.file.touch()
            nodes.until(self, pathlib.Path(f"{other}.runs").exists, "the next call runs")
            return said

        with mock.patch.object(session, "native", mock.Mock(wraps=native, state=state)):
            is_cancelled = call.cancel()
        other.touch()
        self.assertFalse(is_cancelled)
        self.assertEqual(call.result(nodes.LIMIT), "over")

    def test_no_call_begins_while_the_node_is_told_to_drop_it(self):
        pool = Executor(app=nodes.Node(self, "--slots", "1").app())
        session, told = pool._app.session, []
        calls = [pool.submit(wait_for, str(self.file)) for _ in range(20)]
        nodes.until(self, self.count, "a call runs")
        nodes.until(self, lambda: all(call.job for call in session.calls.values()), "the calls are sent")
        places = {call.future: (call.job, call.task) for call in session.calls.values()}

        def cancel_tasks(job, first, count):
            told.extend((job, first + n) for n in range(count))
            self.file.touch()
            wait(calls, nodes.LIMIT)

        with mock.patch.object(session, "native", mock.Mock(wraps=session.native, cancel_tasks=cancel_tasks)):
            pool.shutdown(cancel_futures=True)
        self.assertEqual(self.count(), 1)
        self.assertEqual([call.result() for call in calls if not call.cancelled()], ["over"])
        self.assertCountEqual(told, [places[call] for call in calls if call.cancelled()])

    def test_the_node_drops_calls_whose_workers_cannot_reach_the_gate(self):
        pool = Executor(app=nodes.Node(self, "--slots", "1").app())
        pool._app.session.gate = b"/nowhere filch"
        self.addCleanup(self.file.touch)
        calls = [pool.submit(wait_for, str(self.file)) for _ in range(20)]
        nodes.until(self, self.count, "a call runs")
        pool.shutdown(wait=False, cancel_futures=True)
        nodes.until(self, lambda: sum(call.cancelled() for call in calls) == 19, "the others are cancelled")
        self.file.touch()
        pool.shutdown()
        self.assertEqual([call.result() for call in calls if not call.cancelled()], ["over"])

    def test_a_program_goes_on_when_its_finished_calls_are_removed(self):
        node = nodes.Node(self, "--slots", "1")
        task = node.app().task(abs)
        for n in range(3):
            result = task.delay(-n)
            self.assertEqual(result.get(nodes.LIMIT), n)
            subprocess.run([filch(), "cancel", "--delete", result.id.partition(":")[0], "--socket", node.socket], check=True, capture_output=True)
            used = lambda: json.loads(task.app.session.ask("nodes", "--this", "--json"))["store_blobs"]
            nodes.until(self, lambda: used() == 0, "its files are removed")

    def test_who_waits_is_told_what_the_slots_are_busy_with(self):
        node = nodes.Node(self, "--slots", "1")
        first = node.app().task(wait_for).delay(str(self.file))
        nodes.until(self, self.count, "a call runs")
        with self.program("import filch; print(filch.Filch().task(abs).delay(-1).get(60))", node) as waiting:
            line = waiting.stderr.readline()
            self.file.touch()
            self.assertRegex(line, rf"the slots are busy with wait_for\(.*\({first.id[:16]}\)")
            self.assertEqual(waiting.stdout.read(), "1\n")

    def test_who_waits_is_told_that_no_machine_can_run_the_call(self):
        node = nodes.Node(self, "--slots", "1")
        stuck = "import filch, time; app = filch.Filch(); stuck = app.task(gpus=99)(abs).delay(-1)\n"
        others = "for _ in range(600): app.task(time.sleep).delay(0.1).get()"
        for text in stuck + "stuck.get(60)", stuck + others:
            with self.program(text, node) as waiting:
                line = waiting.stderr.readline()
                waiting.kill()
                self.assertRegex(line, r"abs\(-1\).* does not begin: .* a node that can run them")

    def test_the_node_knows_of_failures_in_a_map(self):
        node = nodes.Node(self, "--slots", "1")

        def command(*words):
            return subprocess.run([filch(), *words, "--socket", node.socket], capture_output=True, text=True)

        def newest(call):
            with self.program(f"import filch; list(filch.Executor().{call})", node) as program:
                program.communicate()
            return max(map(json.loads, command("ls", "--json").stdout.splitlines()), key=lambda job: job["created_ms"])

        self.assertEqual(newest("map(int, ['x'])")["state"], "failed")
        self.assertIn("ValueError", command("logs", newest("map(int, ['1', 'x'], chunksize=2)")["job"]).stderr)
        # As a failure, it goes to other machines.
        self.assertEqual(newest("map(__import__, ['nowhere', 'os'], chunksize=2)")["state"], "failed")

    def test_who_asks_again_and_again_leaves_the_node_alone(self):
        app = nodes.Node(self, "--slots", "1").app()
        id = app.task(wait_for).delay(str(self.file)).id
        with mock.patch.object(AsyncResult, "_state", autospec=True, side_effect=AsyncResult._state) as asked:
            self.assertFalse(any(app.result(id).ready() for _ in range(1000)))
        self.assertEqual(asked.call_count, 1)
        self.file.touch()
        nodes.until(self, lambda: app.result(id).ready(), "the call ends")
        self.assertEqual(app.result(id).get(nodes.LIMIT), "over")

    def test_what_is_ready_has_a_value_at_once(self):
        node = nodes.Node(self, "--slots", "1")
        ids = [node.app().task(abs).delay(-n).id for n in range(10)]
        text = f"""
            import time, filch
            app = filch.Filch()
            for id in {ids}:
                while not app.result(id).ready():
                    time.sleep(0.01)
                print(app.result(id).get(timeout=0), end="")
            """
        with self.program(text, node) as program:
            self.assertEqual(program.communicate(timeout=nodes.LIMIT), ("0123456789", ""))

    def test_a_time_limit_and_ctrl_c_do_not_wait_for_a_node_that_is_away(self):
        node = nodes.Node(self, "--slots", "0")
        text = """
            import asyncio, filch
            from concurrent.futures import TimeoutError
            with filch.Executor() as pool:
                results, one = pool.map(abs, [1, 2], timeout=0), pool.submit(abs, 3)
                print(filch.Filch().task(abs).delay(1).id, flush=True)
                input()
                async def cancel(): one.cancel()
                asyncio.run(cancel())
                try: list(results)
                except TimeoutError: raise KeyboardInterrupt
            """
        with self.program(text, node, FILCH_RECONNECT="1h") as program:
            try:
                program.stdout.readline()
                node.kill()
                self.assertEqual(program.communicate("\n", timeout=nodes.LIMIT)[1].count("the calls may go on"), 1)
            finally:
                program.kill()

    def test_ctrl_c_under_asyncio_cancels_the_calls_of_an_executor(self):
        text = """
            import asyncio, filch, signal, time
            async def main():
                with filch.Executor() as pool:
                    call = asyncio.get_running_loop().run_in_executor(pool, time.sleep, 900)
                    await asyncio.wrap_future(pool.submit(abs, 1))
                    signal.raise_signal(signal.SIGINT)
                    await call
            signal.signal(signal.SIGINT, signal.default_int_handler)
            asyncio.run(main())
            """
        with self.program(text, nodes.Node(self, "--slots", "2")) as program:
            try:
                self.assertIn("KeyboardInterrupt", program.communicate(timeout=nodes.LIMIT)[1])
            finally:
                program.kill()

    def test_a_call_that_its_node_must_get_again_is_pending(self):
        app = nodes.Node(self, "--slots", "0").app()
        made = app.task(abs).delay(1)
        self.assertTrue(made.id)
        with mock.patch.object(AsyncResult, "_place", ("ab" * 32, 0)):
            self.assertEqual(made.status, "PENDING")
        for ask, answer in (made.logs, ""), (made.cancel, True):
            job, made._call.job = made._call.job, "ab" * 32
            sent_again = mock.Mock(wraps=time, sleep=lambda _: setattr(made._call, "job", job))
            with mock.patch("filch._session.time", sent_again):
                self.assertEqual(ask(), answer)

    def test_a_page_may_poll_with_get_alone(self):
        app = nodes.Node(self).app()
        made = app.task(bytes).delay(3_000_000)
        made.get(nodes.LIMIT)
        with mock.patch.object(_app, "_ANSWER", nodes.LIMIT):
            self.assertEqual(len(app.result(made.id).get(timeout=0)), 3_000_000)

    def test_a_call_that_waits_for_its_next_attempt_has_begun(self):
        app = nodes.Node(self, "--slots", "1").app()
        first, second = f"{self.file}.1", f"{self.file}.2"
        id = app.task(retries=1)(lambda: wait_for(first) / 0).delay().id
        nodes.until(self, lambda: app.result(id).status == "STARTED", "the call runs")
        between = app.task(priority=9)(wait_for).delay(second)
        self.assertTrue(between.id)
        open(first, "w").close()
        nodes.until(self, lambda: between.status == "STARTED", "another call has the slot")
        self.assertEqual(app.result(id).status, "STARTED")
        open(second, "w").close()

    def test_many_open_calls_leave_the_node_to_others(self):
        node = nodes.Node(self, "--slots", "1")
        app = node.app()
        tasks = [app.task(name=name)(wait_for) for name in ("one", "two")]
        # Each is sent by itself, for it has to tell its id.
        ids = [task.delay(str(self.file)).id for _ in range(150) for task in tasks]
        nodes.until(self, self.count, "a call runs")
        self.assertEqual({app.result(id).status for id in ids}, {"PENDING", "STARTED"})
        for id in ids:  # As a page does that asks again and again.
            with self.assertRaises(TimeoutError):
                app.result(id).get(timeout=0.001)
        connections = lambda: subprocess.getoutput(f"ss -xH src unix:{node.socket}").count("ESTAB")
        self.assertLess(connections(), 50)
        nodes.until(self, lambda: connections() < 16, "streams without news close")
        subprocess.run([filch(), "ls", "--socket", node.socket], check=True, capture_output=True)
        self.file.touch()
        self.assertEqual({app.result(id).get(timeout=nodes.LIMIT) for id in ids}, {"over"})

    def take_all_connections(self, node, seconds):
        taken = []
        while not taken or b" 200 " in taken[-1].recv(20):
            taken.append(socket.socket(socket.AF_UNIX))
            taken[-1].connect(str(node.socket))
            taken[-1].sendall(b"GET /v1/events HTTP/1.1\r\nHost: x\r\n\r\n")
        threading.Timer(seconds, lambda: [one.close() for one in taken]).start()

    def test_a_call_waits_until_the_node_has_a_connection_for_it(self):
        node = nodes.Node(self, prefix=["sh", "-c", 'ulimit -n 400; exec "$@"', "sh"])
        self.take_all_connections(node, 2)
        self.assertEqual(node.app().task(abs).delay(-1).get(nodes.LIMIT), 1)

    def test_a_call_waits_for_a_connection_to_read_its_argument(self):
        node = nodes.Node(self, "--slots", "1", prefix=["sh", "-c", 'ulimit -n 400; exec "$@"', "sh"])
        text = f"import filch, test_faults; app = filch.Filch(); print(app.task(len).delay(app.task(test_faults.wait_for).delay({str(self.file)!r})).id)"
        id = self.program(text, node).communicate(timeout=nodes.LIMIT)[0].strip()
        nodes.until(self, self.count, "the first call runs")
        self.take_all_connections(node, 5)
        self.file.touch()
        self.assertEqual(node.app().result(id).get(nodes.LIMIT), 4)

    def test_a_killed_program_cancels_nothing_of_another_one_with_its_number(self):
        box = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--mount-proc", "--kill-child"]
        if subprocess.run([*box, "true"], capture_output=True).returncode:
            print("SKIP programs in containers: needs namespaces")
            self.skipTest("no namespaces")
        node = nodes.Node(self, "--slots", "2")
        text = f"import filch, test_faults; print(filch.Filch(socket={str(node.socket)!r}).task(test_faults.wait_for).delay({str(self.file)!r}).id, flush=True); input()"
        ids = []
        for is_killed in False, True:
            with subprocess.Popen([*box, sys.executable, "-c", text], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=pathlib.Path(__file__).parent) as program:
                ids.append(program.stdout.readline().strip())
                program.kill() if is_killed else program.stdin.write("end\n")
                program.wait() if is_killed else None
        ended, killed = map(node.app().result, ids)
        nodes.until(self, lambda: killed.status == "REVOKED", "the call of the killed one is cancelled")
        self.file.touch()
        self.assertEqual(ended.get(nodes.LIMIT), "over")

    def test_many_searches_wait_for_their_turn(self):
        a, b = self.two_nodes()
        b.process.send_signal(signal.SIGSTOP)

        def error(_):
            with self.assertRaises(NodeError) as raised:
                a.app().result(os.urandom(32).hex() + ":0").ready()
            return str(raised.exception)

        with futures.ThreadPoolExecutor(100) as pool:
            self.assertEqual([text for text in pool.map(error, range(100)) if "ask again" not in text], [])

    def test_a_file_comes_back_after_a_cleaner_has_removed_the_place_for_it(self):
        text = """
            import filch, shutil
            make = filch.Filch().task(lambda: open("f", "w").close() or filch.File("f"))
            shutil.rmtree(make.delay().get().path.parent.parent)
            print(make.delay().get().name)
        """
        self.assertEqual(self.program(text, nodes.Node(self)).communicate(timeout=nodes.LIMIT), ("f\n", ""))

    def test_prune_leaves_a_result_that_an_open_call_waits_for(self):
        node = nodes.Node(self, "--slots", "1")
        text = "import filch; app = filch.Filch(); first = app.task(abs).delay(-1); print(app.task(str, on='none').delay(first).id); first.get()"
        ask(node, "pause")
        program = self.program(text, node)
        self.addCleanup(program.kill)
        program.stdout.readline()
        ask(node, "resume")
        program.communicate(timeout=nodes.LIMIT)
        ask(node, "prune", "--yes")
        self.assertEqual(sorted(json.loads(line)["state"] for line in ask(node, "ls", "--calls", "--json").splitlines()), ["active", "succeeded"])

    def test_a_call_that_was_deleted_is_not_called_cancelled(self):
        node = nodes.Node(self, "--slots", "1")
        result = node.app().task(wait_for).delay(str(self.file))
        ask(node, "cancel", "--delete", result.id.partition(":")[0])
        self.assertRaisesRegex(NodeError, "deleted", result.get, nodes.LIMIT)
        self.assertTrue(result.ready() and isinstance(result.result, NodeError))
        self.assertRaisesRegex(NodeError, "deleted", node.app().task(len).delay(result).get, nodes.LIMIT)

    def test_a_function_remembers_what_it_has_loaded_by_a_file(self):
        self.file.write_text("model")
        load = functools.cache(lambda file: os.urandom(8))
        task = nodes.Node(self, "--slots", "1").app().task(lambda file: load(file))
        self.assertEqual(len({task.delay(File(self.file)).get(nodes.LIMIT) for _ in range(3)}), 1)

    def test_a_program_whose_first_connection_is_dropped_gets_no_private_node(self):
        node = nodes.Node(self)
        os.rename(node.socket, node.dir / "aside")
        with socket.socket(socket.AF_UNIX) as busy:
            busy.bind(str(node.socket))
            busy.listen()
            program = self.program("import filch; print(filch.Filch().session.private)", node)
            with busy.accept()[0]:
                os.rename(node.dir / "aside", node.socket)
        self.assertEqual(program.communicate(timeout=nodes.LIMIT), ("None\n", ""))

    def two_nodes(self):
        key = self.file.with_name("key")
        subprocess.run([filch(), "keygen", key], check=True, capture_output=True)
        options = "--cluster-key", key, "--listen", "/ip4/127.0.0.1/tcp/0"
        b = nodes.Node(self, *options, name="b")
        address = next(word for word in ask(b, "nodes", "--this").split() if word.startswith("/ip4/"))
        a = nodes.Node(self, *options, "--bootstrap", address, name="a")
        nodes.until(self, lambda: len(a.app().nodes()) == 2, "the nodes find each other")
        return a, b

    def test_ids_that_an_absent_node_may_know_keep_no_call_from_being_sent(self):
        a, b = self.two_nodes()
        b.kill()
        program = self.program(
            """
            import filch, os
            app = filch.Filch(detached=True)
            unknown = [app.result(os.urandom(32).hex() + ":0").future for _ in range(100)]
            task = app.task(abs)
            unknown += [task.delay(app.result(os.urandom(32).hex() + ":0")).future for _ in range(40)]
            print({task.delay(-1).get() for _ in range(20)}, any(future.done() for future in unknown))
            for id in "a" * 64 + ":0", "a" * 20:
                try:
                    app.result(id).ready()
                except filch.NodeError as error:
                    print(type(error).__name__, "ask again" in str(error), flush=True)
            os._exit(0)
            """,
            a, FILCH_RECONNECT="1h",
        )
        self.addCleanup(program.kill)
        self.assertEqual(program.communicate(timeout=nodes.LIMIT)[0], "{1} False\n" + "NodeError True\n" * 2)

    def test_a_call_waits_without_a_slot_while_the_keepers_of_its_argument_are_away(self):
        a, b = self.two_nodes()
        made = b.app(detached=True).task(bytes, on="b", copies=1).delay(100_000)
        made.get(nodes.LIMIT)
        ask(a, "pause")
        id = b.app(detached=True).task(len, on="a").delay(made).id
        nodes.until(self, lambda: json.loads(ask(a, "show", "--json", id.partition(":")[0]))["summary"]["copies"] == 2, "both nodes keep the call")
        b.kill()
        ask(a, "resume")
        nodes.until(self, lambda: "an earlier call cannot be had" in ask(a, "explain", id.partition(":")[0]), "the call gives its slot back")
        b.start()
        self.assertEqual(a.app().result(id).get(nodes.LIMIT), 100_000)

    def test_a_task_can_make_a_call_while_its_node_goes_down(self):
        a, b = self.two_nodes()
        program = self.program(
            f"""
            import filch
            from test_faults import wait_for
            app = filch.Filch(detached=True)
            inner = app.task(abs, on="a")
            @app.task(on="b")
            def outer():
                wait_for({str(self.file)!r})
                return inner.delay(-3).id
            print(app.result(outer.delay().get()).get())
            """,
            a,
        )
        self.addCleanup(program.kill)
        nodes.until(self, self.count, "the task runs")
        down = subprocess.Popen([filch(), "down", "--grace", "1h", "--socket", b.socket], stderr=subprocess.DEVNULL)
        self.addCleanup(down.kill)
        nodes.until(self, lambda: json.loads(ask(b, "nodes", "--this", "--json"))["draining"], "the node goes down")
        self.file.touch()
        self.assertEqual((program.communicate(timeout=nodes.LIMIT)[0], self.count()), ("3\n", 1))

    def test_a_call_that_is_lost_while_its_state_is_asked_has_not_failed(self):
        app = nodes.Node(self, "--slots", "1").app()
        for look, want in (lambda r: r.status, "STARTED"), (AsyncResult.ready, False), (lambda r: r.result, None):
            result = app.task(wait_for).delay(str(self.file))
            nodes.until(self, lambda: result.id and result.status == "STARTED", "the call runs")

            def lose(future):
                if future is result._call.future and not future.done():
                    result._call.lost = True
                    future.set_exception(NodeError("the node has stayed away"))

            with mock.patch.object(_app._session, "let_results_come", lose):
                self.assertEqual(look(result), want)
            result.cancel()

    def test_a_call_waits_for_the_keeper_of_its_argument(self):
        a, b = self.two_nodes()
        app = a.app(detached=True)
        data = app.task(os.urandom, on="a", copies=1).delay(2 << 20)
        data.get(nodes.LIMIT)
        ask(b, "pause")
        id = app.task(len, on="b", copies=2).delay(data).id
        nodes.until(self, lambda: " 2/2 " in ask(a, "ls"), "both have the call")
        a.kill()
        ask(b, "resume")
        length = b.app().result(id)
        nodes.until(self, lambda: length.status != "PENDING", "it begins")
        self.assertRaises(TimeoutError, length.get, 5)
        a.start()
        self.assertEqual(length.get(nodes.LIMIT), 2 << 20)

    def test_a_lost_connection_is_no_failure_of_the_call(self):
        node = nodes.Node(self, "--slots", "1")
        program = self.program(
            f"""
            import sys
            from filch import Filch, NodeError
            from test_faults import wait_for
            call = Filch().task(wait_for).delay({str(self.file)!r})
            print(call.id, flush=True)
            sys.stdin.readline()
            try:
                call.get(propagate=False)
            except NodeError as error:
                print("lost", flush=True)
            sys.stdin.readline()
            print(call.status, call.get(), call.status)
            """,
            node, FILCH_RECONNECT="1s",
        )
        id = program.stdout.readline().strip()
        nodes.until(self, self.count, "the call runs")
        node.kill()
        program.stdin.write("go on\n")
        program.stdin.flush()
        self.assertEqual(program.stdout.readline(), "lost\n")
        node.start()
        self.file.touch()
        nodes.until(self, lambda: node.app().result(id).status == "SUCCESS", "the call has ended")
        output, errors = program.communicate("go on\n", timeout=60)
        self.assertEqual(output, "SUCCESS over SUCCESS\n", errors)

    def test_calls_that_were_not_sent_when_the_node_stayed_away_say_so(self):
        node = nodes.Node(self, "--slots", "2")
        program = self.program(
            f"""
            import os, time
            from filch import Executor, Filch, NodeError
            from test_faults import wait_for
            app, pool = Filch(), Executor(1)
            first = app.task(wait_for).delay({str(self.file)!r})
            second = app.task(len).delay(first)
            queued = [pool.submit(wait_for, {str(self.file)!r}) for _ in range(1000)]
            while first.status != "STARTED": time.sleep(0.02)
            os.kill({node.process.pid}, 9)
            for ask in second.get, lambda: second.id:
                try: ask()
                except NodeError as error: print("was not sent" in str(error))
            print({{type(one.exception()).__name__ for one in queued}})
            """,
            node, FILCH_RECONNECT="1s",
        )
        output, errors = program.communicate(timeout=120)
        self.assertEqual(output, "True\nTrue\n{'NodeError'}\n", errors)

    def test_a_cancelled_call_is_revoked_also_by_its_id(self):
        app = nodes.Node(self, "--slots", "1").app()
        running, waiting = (app.task(wait_for).delay(str(self.file)) for _ in range(2))
        nodes.until(self, self.count, "a call runs")
        for call in waiting, running:
            call.cancel()
            self.assertRaises(CancelledError, call.get, nodes.LIMIT)
            self.assertEqual((app.result(call.id).status, app.result(call.id).traceback), ("REVOKED", None))

    def test_a_call_that_has_succeeded_by_its_id_has_a_result_while_that_is_on_its_way(self):
        app = nodes.Node(self, "--slots", "1").app()
        call = app.task(abs).delay(-3)
        self.assertEqual(call.get(nodes.LIMIT), 3)
        found = app.result(call.id)
        # As when an earlier poll has asked for the value, and it has not come.
        with mock.patch.object(AsyncResult, "ready", lambda _: False):
            self.assertEqual((found.status, found.result), ("SUCCESS", 3))

    def test_the_node_restarts_while_get_waits(self):
        node = nodes.Node(self, "--slots", "1")
        task = node.app().task(wait_for)
        calls = [task.delay(str(self.file)) for _ in range(3)]
        nodes.until(self, self.count, "a call runs")
        node.kill()
        node.start()
        self.file.touch()
        self.assertEqual([call.get(timeout=nodes.LIMIT) for call in calls], ["over"] * 3)
        self.assertEqual(task.delay(str(self.file)).get(timeout=nodes.LIMIT), "over", "new calls work, too")

    def test_a_returned_file_keeps_its_holes_on_the_node(self):
        def make():
            import filch

            with open("sparse", "wb") as file:
                file.seek(9_000_000), file.write(b"abc"), file.truncate(100_000_001)
            return filch.File("sparse")

        node = nodes.Node(self, "--slots", "1")
        back = node.app().task(make).delay().get(timeout=nodes.LIMIT)
        self.assertEqual(back.path.read_bytes(), bytes(9_000_000) + b"abc" + bytes(90_999_998))
        stored = [file.stat() for file in (node.dir / node.name / "blobs").rglob("*")]
        self.assertEqual([file.st_blocks < 20_000 for file in stored if file.st_size > 100_000_000], [True])

    def after_loss_of_data(self, *more):
        """Returns a call with further arguments whose node has come back with an empty data directory while it ran."""
        node = nodes.Node(self, "--slots", "1")
        call = node.app().task(lambda path, *_: wait_for(path)).delay(str(self.file), *more)
        nodes.until(self, self.count, "a call runs")
        node.kill()
        shutil.rmtree(node.dir / node.name, ignore_errors=True)
        node.start()
        self.file.touch()
        return call

    def test_a_call_runs_again_on_a_node_that_has_lost_its_data(self):
        self.assertEqual(self.after_loss_of_data().get(timeout=nodes.LIMIT), "over")

    def test_a_call_whose_long_argument_is_lost_with_the_data_is_not_called_cancelled(self):
        with self.assertRaises(NodeError):
            self.after_loss_of_data(bytes(3_000_000)).get(timeout=2 * nodes.LIMIT)

    def test_the_node_restarts_while_a_long_argument_is_sent(self):
        node = nodes.Node(self, "--slots", "1")
        size = node.app().task(len)
        self.assertEqual(size.delay(b"x").get(timeout=nodes.LIMIT), 1)
        node.kill()
        start = threading.Thread(target=node.start)
        start.start()
        self.assertEqual(size.delay(bytes(3_000_000)).get(timeout=nodes.LIMIT), 3_000_000)
        start.join()

    def test_the_node_restarts_while_a_call_with_a_long_argument_waits_for_a_result(self):
        node = nodes.Node(self, "--slots", "1")
        app = node.app()
        call = app.task(lambda first, long: len(long)).delay(app.task(wait_for).delay(str(self.file)), bytes(3_000_000))
        nodes.until(self, self.count, "the first call runs")
        node.kill()
        node.start()
        self.file.touch()
        self.assertEqual(call.get(timeout=nodes.LIMIT), 3_000_000)

    def test_the_node_has_gone(self):
        node = nodes.Node(self, "--slots", "1")
        program = self.program(
            f"""
            import os, signal
            from filch import Filch, NodeError
            double = Filch().task(lambda x: 2 * x)
            print(double.delay(1).get())
            os.kill({node.process.pid}, signal.SIGKILL)
            call = double.delay(2)
            for timeout in 0.1, 60:
                try:
                    call.get(timeout)
                except (NodeError, TimeoutError) as error:
                    print(type(error).__name__, error)
            """,
            node, FILCH_RECONNECT="2s",
        )
        output, errors = program.communicate(timeout=60)
        self.assertRegex(output, r"^2\nTimeoutError .*the node does not run any more.*\nNodeError no node is running here", errors)
        self.assertEqual(program.returncode, 0, errors)

    def test_ctrl_c_cancels_what_is_not_detached(self):
        node = nodes.Node(self, "--slots", "2")
        for detached in (False, True):
            program = self.program(
                f"""
                import time
                from filch import Filch
                from test_faults import wait_for
                call = Filch(detached={detached}).task(wait_for).delay({str(self.file)!r})
                print(call.id, flush=True)
                for _ in range(6000):  # Python notices a signal that comes just before a sleep only after it.
                    time.sleep(0.1)
                """,
                node,
            )
            call = node.app().result(program.stdout.readline().strip())
            begun = self.count()
            nodes.until(self, lambda: self.count() > begun or self.count(), "the call runs")
            program.send_signal(signal.SIGINT)
            program.communicate()
            if detached:
                self.file.touch()
                self.assertEqual(call.get(timeout=nodes.LIMIT), "over")
            else:
                with self.assertRaises(CancelledError):
                    call.get(timeout=nodes.LIMIT)

    def test_ctrl_c_that_is_caught_cancels_wherever_filch_waits(self):
        node = nodes.Node(self, "--slots", "2")
        waits = [
            "result.get()", "result.future.result()", "result.future.exception()", "app.result(other).future.result()", "next(as_completed([result]))",
            "next(app.as_completed([result], progress=True))", "futures[0].result()", "futures[0].exception()", "next(as_completed(futures))",
            "next(pool.map(wait_for, [path]))", "pool.shutdown()", "kept.get()",
        ]
        other = node.app().task(wait_for, on="nowhere").delay(str(self.file))
        for line in waits:
            with self.subTest(line):
                program = self.program(
                    f"""
                    import linecache, sys, threading, time
                    from concurrent.futures import wait
                    from filch import Executor, Filch, as_completed
                    from test_faults import wait_for
                    path, other, app, pool = {str(self.file)!r}, {other.id!r}, Filch(), Executor(1)
                    result, futures = app.task(wait_for).delay(path), [pool.submit(wait_for, path) for _ in range(3)]
                    kept = Filch(detached=True).task(wait_for, on="nowhere").delay(path)
                    result.id, kept.id
                    main, ready, heard = threading.get_ident(), threading.Event(), []
                    def once(*_):
                        if not heard:
                            heard.append(True)
                            raise KeyboardInterrupt
                    def press():  # Python notices a signal that comes just before a wait only with the next one.
                        ready.wait()
                        while not heard:
                            frame = sys._current_frames()[main]
                            line = linecache.getline(frame.f_code.co_filename, frame.f_lineno or 0)
                            if frame.f_code is threading.Condition.wait.__code__ or "waiter.ended.get(" in line and frame.f_code is as_completed.__code__:
                                signal.pthread_kill(main, signal.SIGINT)
                            time.sleep(0.01)
                    signal.signal(signal.SIGINT, once)
                    threading.Thread(target=press, daemon=True).start()
                    try:
                        ready.set()
                        {line}
                    except KeyboardInterrupt:
                        calls = [result.future, *futures]
                        wait(calls, {nodes.LIMIT})
                        print([call.cancelled() for call in calls], kept.status, app.result(other).status, flush=True)
                    """,
                    node,
                )
                with program:
                    said = program.stdout.readline()
                    program.kill()
                    self.assertEqual(said, "[True, True, True, True] PENDING PENDING\n", program.stderr.read())

    def test_a_program_that_has_caught_ctrl_c_says_why_it_does_not_end(self):
        for call in "filch.Filch().task(time.sleep).delay(3600)", "pool.submit(time.sleep, 3600)":
            text = f"import filch, signal, time; signal.signal(2, signal.default_int_handler); pool = filch.Executor(); {call}; raise SystemExit(1)"
            terminal, stderr = os.openpty()
            self.addCleanup(os.close, terminal)
            env = {name: value for name, value in os.environ.items() if name != "FILCH_SOCKET"}
            with self.subTest(call), subprocess.Popen([sys.executable, "-c", text], stderr=stderr, env=env) as program:
                try:
                    os.close(stderr)
                    self.assertTrue(select.select([terminal], [], [], nodes.LIMIT)[0], "it says something")
                    self.assertIn(b"Ctrl-C cancels them", os.read(terminal, 1000))
                    program.send_signal(signal.SIGINT)
                    program.wait(nodes.LIMIT)
                finally:
                    program.kill()

    def test_ctrl_c_ends_a_program_whose_threads_wait(self):
        node = nodes.Node(self, "--slots", "2")
        # The thread of the pool goes on to further calls.
        for line in "threading.Thread(target=work).start()", "pool = futures.ThreadPoolExecutor(1); [pool.submit(work) for _ in range(3)]":
            with self.subTest(line):
                program = self.program(
                    f"""
                    import threading
                    from concurrent import futures
                    from filch import Filch
                    task, called = Filch().task(on="nowhere")(abs), threading.Event()
                    def work():
                        result = task.delay(1)
                        called.set()
                        try:
                            result.get()
                        except futures.CancelledError:
                            print("cancelled")
                    {line}
                    called.wait()
                    raise KeyboardInterrupt
                    """,
                    node,
                )
                self.addCleanup(program.kill)
                output, errors = program.communicate(timeout=nodes.LIMIT)
                self.assertEqual(set(output.split()), {"cancelled"}, errors)

    def test_a_keyboard_interrupt_of_a_function_cancels_nothing(self):
        def stop():
            raise KeyboardInterrupt

        app = nodes.Node(self, "--slots", "2").app()
        other = app.task(wait_for).delay(str(self.file))
        with self.assertRaises(KeyboardInterrupt):
            app.task(stop).delay().get(timeout=nodes.LIMIT)
        self.file.touch()
        self.assertEqual(other.get(timeout=nodes.LIMIT), "over")

    def test_what_each_call_used_is_known(self):
        def work(seconds):
            memory, end = bytearray(50 << 20), time.process_time() + seconds
            while time.process_time() < end:
                pass
            return len(memory)

        node = nodes.Node(self, "--slots", "1")
        task = node.app().task(work)
        for seconds in (0.2, 0.05):
            call = task.delay(seconds)
            call.get(timeout=nodes.LIMIT)
            used = node.used(call)
            self.assertGreaterEqual(used["cpu_us"], seconds * 1e6)
            self.assertGreater(used["memory"], 50 << 20)

    def test_memory_of_processes_that_a_call_starts_counts(self):
        def start(size):
            hold = f"import time; held = b'x' * {size}; print('ready', flush=True); time.sleep(600)"
            child = subprocess.Popen([sys.executable, "-c", hold], stdout=subprocess.PIPE)
            child.stdout.readline()
            time.sleep(0.2)  # Shorter calls may have the memory of the one before.

        node = nodes.Node(self, "--slots", "1")
        call = node.app().task(start).delay(100 << 20)
        call.get(timeout=nodes.LIMIT)
        self.assertGreater(node.used(call)["memory"], 100 << 20)

    def test_no_node_has_this_python(self):
        node = nodes.Node(self, path="/no/such/directory")
        with self.assertRaisesRegex(NodeError, r"runs with python3\.\d+; n0 has none.*Install python3"):
            node.app().task(wait_for).delay("x")
        jobs = subprocess.run([filch(), "ls", "--socket", node.socket], capture_output=True, text=True)
        self.assertNotIn("wait_for", jobs.stdout, "nothing was sent")

    def test_a_variable_that_only_the_program_has(self):
        name = "_".join(["LIBRARY", "URL"])  # No word of any code.
        os.environ[name] = "pg://x"
        self.addCleanup(os.environ.pop, name)
        app = nodes.Node(self).app()

        def url():
            return os.environ["_".join(["LIBRARY", "URL"])]

        with self.assertRaises(KeyError) as caught:
            app.task(url).delay().get(timeout=nodes.LIMIT)
        self.assertIn(f"add env={{{name!r}: os.environ[{name!r}]}}", str(caught.exception.__cause__))
        self.assertEqual(app.task(env={name: "pg://y"})(url).delay().get(timeout=nodes.LIMIT), "pg://y")

    def test_some_nodes_have_another_python(self):
        here = "python%d.%d" % sys.version_info[:2]
        machines = [Node("desk", 2, [here]), Node("attic", 2, ["python3.8"]), Node("nas", 1, [])]
        with self.assertWarnsRegex(UserWarning, rf"runs with {here}; attic has python3\.8; nas has none"):
            self.assertEqual(_app._python(machines), here)

    def test_a_node_keeps_a_bounded_number_of_environments(self):
        with tempfile.TemporaryDirectory() as cache:
            places = [os.path.join(cache, str(n)) for n in range(_install.ENVIRONMENTS + 3)]
            for age, place in enumerate(places):
                os.mkdir(place)
                os.utime(place, (1e9 - age, 1e9 - age))
            oldest = os.open(places[-1], os.O_RDONLY)
            self.addCleanup(os.close, oldest)
            import fcntl

            fcntl.flock(oldest, fcntl.LOCK_SH)
            _install.prune(cache)
            left = {int(name) for name in os.listdir(cache)}
            self.assertEqual(left, {*range(_install.ENVIRONMENTS - 1), len(places) - 1}, "the latest, and the one in use")
            for place in places[:3]:
                pathlib.Path(place, "large").write_bytes(bytes(100))
            for age, place in enumerate(places[:3]):
                os.utime(place, (2e9 - age, 2e9 - age))
            with mock.patch.object(shutil, "disk_usage", lambda _: mock.Mock(free=250)):
                _install.prune(cache)
            self.assertEqual({int(name) for name in os.listdir(cache)}, {0, 1, len(places) - 1}, "no more than is free")


if __name__ == "__main__":
    unittest.main()
