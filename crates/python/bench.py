"""Calls of Python functions beside Celery with Redis, Dask and Ray: same machine, same run.

    apt-get install redis-server
    python3 -m venv /tmp/bench && /tmp/bench/bin/pip install ./crates/python celery redis 'dask[distributed]' ray numpy pillow
    /tmp/bench/bin/python crates/python/bench.py [filch dask ray celery graph file thumbnails]

Each system runs in a process of its own, for at most LIMIT seconds. What is not installed is left out. The last three are cases for filch alone.
"""

import contextlib
import importlib.util
import io
import os
import pathlib
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import warnings
from concurrent.futures import ProcessPoolExecutor

SLOTS = 2
#: Seconds that a system may take for all its figures. Those that it has until then are printed.
LIMIT = 180


def noop(_=None):
    return None


def nap(_):
    time.sleep(0.02)


def same(array):
    return array


class Filch:
    def __init__(self):
        import filch

        app = filch.Filch()
        self.map = filch.Executor(app=app).map
        self.tasks = {f: app.task(f) for f in (noop, nap, same)}

    def submit(self, function, *args):
        return self.tasks[function].delay(*args)

    def get(self, calls):
        return [call.get() for call in calls]

    def first(self):
        """Returns the seconds that a program takes for its first result, when a node runs already."""
        with own_node() as env:
            text = "import filch; assert filch.Filch().task(lambda: 1).delay().get()"
            return min(1 / rate(1, lambda: subprocess.run([sys.executable, "-c", text], env=env, check=True)) for _ in range(5))


@contextlib.contextmanager
def own_node():
    """Starts a node as a person does. Yields the environment in which programs find it."""
    from filch._session import program

    with tempfile.TemporaryDirectory() as directory:
        env = dict(os.environ, FILCH_SOCKET=f"{directory}/s", FILCH_DATA_DIR=f"{directory}/d")
        subprocess.run([program(), "up", "--detach"], env=env, check=True, capture_output=True)
        try:
            yield env
        finally:
            subprocess.run([program(), "down"], env=env, capture_output=True)


class Dask:
    def __init__(self):
        from dask.distributed import Client

        warnings.simplefilter("ignore")
        self.client = Client(n_workers=SLOTS, threads_per_worker=1, dashboard_address=None)
        self.submit = lambda f, *args: self.client.submit(f, *args, pure=False)
        self.get = self.client.gather

    def map(self, function, values):
        return self.get(self.client.map(function, values, pure=False))


class Ray:
    def __init__(self):
        import ray

        ray.init(num_cpus=SLOTS, include_dashboard=False, log_to_driver=False)
        self.remote = {f: ray.remote(f) for f in (noop, nap, same)}
        self.get = ray.get

    def submit(self, function, *args):
        return self.remote[function].remote(*args)

    def map(self, function, values):
        return self.get([self.submit(function, value) for value in values])


class Celery:
    """Its worker imports this file as the module `bench`, as Celery has it."""

    def __init__(self):
        socket = f"{tempfile.mkdtemp()}/redis"
        redis = ["redis-server", "--port", "0", "--unixsocket", socket, "--save", ""]
        subprocess.Popen(redis, stdout=subprocess.DEVNULL)
        # Celery refuses to unpickle as root, which it is in most containers, unless it is told that this is meant.
        os.environ.update(BENCH_REDIS=f"redis+socket://{socket}", C_FORCE_ROOT="1")
        import bench

        worker = [sys.executable, "-W", "ignore", "-m", "celery", "-A", "bench:celery_app", "worker", "-c", str(SLOTS), "-l", "ERROR"]
        self.worker = subprocess.Popen(worker, cwd=pathlib.Path(__file__).parent, stdout=subprocess.DEVNULL)
        while not bench.celery_app.control.ping(timeout=0.5):
            if self.worker.poll() is not None:
                sys.exit("Celery's worker ended")
        self.tasks = {name: bench.celery_app.tasks[f"bench.{name}"] for name in ("noop", "nap", "same")}

    def submit(self, function, *args):
        return self.tasks[function.__name__].delay(*args)

    def get(self, calls):
        return [call.get() for call in calls]

    def map(self, function, values):
        return self.get([self.submit(function, value) for value in values])


if "BENCH_REDIS" in os.environ:
    from celery import Celery as App

    url = os.environ["BENCH_REDIS"]
    celery_app = App("bench", broker=url, backend=url)
    celery_app.conf.update(task_serializer="pickle", result_serializer="pickle", accept_content=["pickle"])
    for function in (noop, nap, same):
        celery_app.task(function, name=f"bench.{function.__name__}")


def rate(count, work):
    began = time.perf_counter()
    work()
    return count / (time.perf_counter() - began)


def measure(system, many):
    """Returns a row of figures: the best of three, so that what else runs on the machine counts least."""
    system.get([system.submit(noop, 0) for _ in range(20)])
    yield max(rate(many, lambda: list(system.map(noop, range(many)))) for _ in range(3))
    some = min(many, 5000)
    yield max(rate(some, lambda: system.get([system.submit(noop, n) for n in range(some)])) for _ in range(3))
    yield 1000 * statistics.median(1 / rate(1, lambda: system.get([system.submit(noop, 0)])) for _ in range(200))
    ideal = 200 * 0.02 / SLOTS
    yield 100 * ideal * max(rate(1, lambda: list(system.map(nap, range(200)))) for _ in range(3))
    try:
        import numpy
    except ImportError:
        return
    array = numpy.random.default_rng(1).random(8_000_000)
    yield 1000 * min(1 / rate(1, lambda: system.get([system.submit(same, array)])) for _ in range(4))
    if hasattr(system, "first"):
        yield 1000 * system.first()


def graph():
    """seconds until a node has 100,000 elements through three functions on disk while it runs them: best, median and worst of five; until
    the last of them has all results"""
    import filch

    took = []
    for last in False, False, False, False, True:
        with own_node() as env:
            said = subprocess.run([sys.executable, "-c", CHAINS, *["wait"] * last], env=env, check=True, stdout=subprocess.PIPE)
            accepted, *ended = map(float, said.stdout.split())
            took.append(accepted)
    yield from (min(took), statistics.median(took), max(took), *ended)


#: Prints the seconds until the node has all calls, and with an argument those until all have ended.
CHAINS = """
import filch, os, sys, time

app = filch.Filch()
one, two, three = (app.task(name=name)(lambda value: value) for name in ("one", "two", "three"))
three.delay(two.delay(one.delay(0))).get()
began = time.perf_counter()
calls = [three.delay(two.delay(one.delay(n))) for n in range(100_000)]
app.session.send_all()  # As at the end of a program.
print(time.perf_counter() - began, flush=True)
if sys.argv[1:]:
    assert [call.get() for call in calls] == list(range(100_000))
    print(time.perf_counter() - began, flush=True)
os._exit(0)
"""


def file():
    """seconds until the node has 1,000 calls with the same file of 500 MB, and until all have ended"""
    import filch

    task = filch.Filch().task(noop)
    task.delay().get()
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as large:
        for _ in range(500):
            large.write(os.urandom(1_000_000))
        large.flush()
        os.fsync(large.fileno())
        time.sleep(1)  # A file that has just changed is read each time.
        began = time.perf_counter()
        calls = [task.delay(filch.File(large.name)) for _ in range(1000)]
        assert all(call.id for call in calls)
        yield time.perf_counter() - began
        [call.get() for call in calls]
        yield time.perf_counter() - began


def thumbnail(photo):
    from PIL import Image

    image, small = Image.open(photo), io.BytesIO()
    image.thumbnail((128, 128))
    image.save(small, "JPEG")
    return small.getvalue()


def thumbnails():
    """time for 2,000 thumbnails of files of 200 KB, as a multiple of that of ProcessPoolExecutor"""
    import filch
    from PIL import Image

    photo = io.BytesIO()
    Image.effect_noise((700, 500), 64).convert("RGB").save(photo, "JPEG")
    with tempfile.TemporaryDirectory() as directory:
        paths = [pathlib.Path(directory, f"{n}.jpg") for n in range(2000)]
        for path in paths:
            path.write_bytes(photo.getvalue() + path.name.encode())  # No two are equal.
        rates = []
        for make, photos in (ProcessPoolExecutor, paths), (filch.Executor, [filch.File(path) for path in paths]):
            with make(SLOTS) as pool:
                list(pool.map(thumbnail, photos[:20]))
                rates.append(rate(1, lambda: list(pool.map(thumbnail, photos))))
        yield rates[0] / rates[1]


CASES = {"graph": (graph, "filch"), "file": (file, "filch"), "thumbnails": (thumbnails, "PIL")}
HEAD = ["map, calls/s", "one by one, calls/s", "one call, ms", "20 ms calls, % of ideal", "64 MB there and back, ms", "a program with one call, ms"]
SYSTEMS = {"filch": (Filch, "filch", 100_000), "dask": (Dask, "distributed", 1000), "ray": (Ray, "ray", 2000)}
SYSTEMS["celery"] = (Celery, "celery", 1000)


def show(figure):
    return f"{figure:,.0f}" if figure >= 100 else f"{figure:.3g}"


def figures(name):
    """Measures one system in a process group of its own, which ends with it. Returns as many figures as there are."""
    child = subprocess.Popen([sys.executable, __file__, "--only", name], stdout=subprocess.PIPE, text=True, start_new_session=True)
    try:
        out, _ = child.communicate(timeout=LIMIT)
        if child.returncode:
            print(f"{name} failed", file=sys.stderr)
    except subprocess.TimeoutExpired:
        print(f"{name} did not end within {LIMIT} s", file=sys.stderr)
    finally:
        try:
            os.killpg(child.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass
    out, _ = child.communicate()
    return [line.removeprefix("= ") for line in out.splitlines() if line.startswith("= ")]


def main():
    if sys.argv[1:2] == ["--only"]:
        name = sys.argv[2]
        for figure in CASES[name][0]() if name in CASES else measure(SYSTEMS[name][0](), SYSTEMS[name][2]):
            print("=", show(figure), flush=True)
        return
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Ends what was started, too.
    print("| |", " | ".join(HEAD), "|\n|", " | ".join(["---"] * (len(HEAD) + 1)), "|")
    every = {**SYSTEMS, **CASES}
    for name in sys.argv[1:] or every:
        if not importlib.util.find_spec(every[name][1]) or name == "celery" and not shutil.which("redis-server"):
            print(f"SKIP {name}: not installed", file=sys.stderr)
            continue
        row = figures(name)
        if name in CASES:
            print(f"\n{' '.join(CASES[name][0].__doc__.split())}:", ", ".join(row), flush=True)
            continue
        print(f"| {name} |", " | ".join(row + [""] * (len(HEAD) - len(row))), "|", flush=True)


if __name__ == "__main__":
    main()
