"""Three nodes in network namespaces of their own, one of which is killed while they work. Needs root and `ip`."""

import base64
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import threading
import unittest
import urllib.request

import nodes
from filch import Executor
from filch._session import program
from test_examples import EXAMPLES, blocks, needs, photo

NODES = 3


def can_run():
    if os.geteuid() != 0 or not shutil.which("ip"):
        return "needs root and iproute2"
    name = f"filch-probe-{os.getpid()}"
    if subprocess.run(["ip", "netns", "add", name], capture_output=True).returncode:
        return "network namespaces are not allowed here"
    subprocess.run(["ip", "netns", "del", name])
    return None


class Cluster(unittest.TestCase):
    def setUp(self):
        why = can_run()
        if why:
            print(f"SKIP test_cluster: {why}")
            self.skipTest(why)
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="fc"))
        self.addCleanup(shutil.rmtree, self.dir, ignore_errors=True)
        self.bridge = f"fpy{os.getpid() % 100000}"
        self.ip("link", "add", self.bridge, "type", "bridge")
        self.addCleanup(self.ip, "link", "del", self.bridge)
        self.ip("link", "set", self.bridge, "up")
        subprocess.run([program(), "keygen", self.dir / "key"], check=True, capture_output=True)
        self.nodes = [self.start(n) for n in range(NODES)]
        self.app = self.nodes[0].app()
        nodes.until(self, lambda: len(self.app.nodes()) == NODES, "the nodes find each other")

    def ip(self, *words):
        subprocess.run(["ip", *words], check=True, capture_output=True)

    def start(self, n):
        name, inside, outside = f"{self.bridge}-{n}", f"{self.bridge}i{n}", f"{self.bridge}o{n}"
        self.ip("netns", "add", name)
        self.addCleanup(self.ip, "netns", "del", name)
        self.ip("link", "add", outside, "type", "veth", "peer", "name", inside, "netns", name)
        # The system removes a namespace some time after it was deleted, and the next test has the same names.
        self.addCleanup(self.ip, "link", "del", outside)
        self.ip("link", "set", outside, "master", self.bridge, "up")
        self.ip("-n", name, "addr", "add", f"10.77.0.{n + 1}/24", "dev", inside)
        for device in (inside, "lo"):
            self.ip("-n", name, "link", "set", device, "up")
        self.ip("-n", name, "route", "add", "224.0.0.0/4", "dev", inside)
        options = ["--lan", "--cluster-key", self.dir / "key", "--slots", "1"]
        return nodes.Node(self, *options, name=f"n{n}", directory=self.dir, prefix=("ip", "netns", "exec", name))

    def test_a_call_gets_a_result_of_which_its_node_has_not_heard_yet(self):
        make = self.app.task(lambda n: __import__("time").sleep(0.05) or bytes([n]) + os.urandom(8000), name="make")
        use = self.app.task(lambda data: data[0], name="use")
        used = [use.delay(made) for made in [make.delay(n) for n in range(200)]]
        self.assertEqual([one.get(timeout=120) for one in used], [*range(200)])

    def test_a_killed_node_loses_no_call(self):
        def where(n):
            import os
            import time

            time.sleep(0.2)
            return n, os.environ["FILCH_NODE"]

        task = self.app.task(retries=3, timeout=60)(where)
        with Executor(app=self.app) as pool:
            calls = [pool.submit(where, n) for n in range(45)] + [task.delay(n).future for n in range(45, 90)]
            done = [call.result(120) for call in calls[:10]]
            self.nodes[2].kill()
            done += [call.result(120) for call in calls[10:]]
        self.assertEqual([n for n, _ in done], list(range(90)))
        self.assertGreaterEqual(len({node for _, node in done}), 2, "several machines took part")

    def test_a_call_whose_keeper_is_away_is_no_unknown_one(self):
        first, second, third = self.nodes
        subprocess.run([program(), "down", "--socket", second.socket], check=True, capture_output=True)
        second.process.wait()
        name = self.app.task(abs).delay(-1).id
        first.kill(), third.kill(), second.start()
        env = dict(os.environ, FILCH_SOCKET=str(second.socket), FILCH_RECONNECT="1s")
        for ask in ("get", "logs"):
            said = subprocess.run([sys.executable, "-c", f"import filch; filch.Filch().result({name!r}).{ask}()"], env=env, capture_output=True, text=True).stderr
            self.assertRegex(said, "NodeError: .*may know it")

    def test_the_first_blocks_of_the_page_run_as_printed(self):
        env = dict(os.environ, FILCH_SOCKET=str(self.nodes[0].socket))
        programs = []
        for n, text in enumerate(blocks()[:2] * 2):
            file = self.dir / f"block{n}.py"
            file.write_text(text)
            programs.append(subprocess.Popen([sys.executable, file], env=env, stderr=subprocess.PIPE, text=True))
        nodes.until(self, lambda: "active" in self.jobs(), "a call runs")
        self.nodes[2].kill()
        for one in programs:
            error = one.communicate(timeout=600)[1]
            self.assertEqual(one.returncode, 0, error)

    def jobs(self):
        list_them = [program(), "ls", "--json", "--socket", self.nodes[0].socket]
        return subprocess.run(list_them, capture_output=True, text=True).stdout

    @needs("starlette", "uvicorn", "PIL")
    def test_a_killed_node_loses_no_thumbnail(self):
        server = subprocess.Popen(
            [sys.executable, EXAMPLES / "thumbnails.py", "8017"], stdout=subprocess.PIPE, text=True,
            env=dict(os.environ, FILCH_SOCKET=str(self.nodes[0].socket)),
        )
        self.addCleanup(server.stdout.close)
        self.addCleanup(server.wait)
        self.addCleanup(server.terminate)
        url = server.stdout.readline().split()[-1]
        nodes.until(self, lambda: answers(url), "the page answers")

        # If photos came no faster than one machine works, the others would get none.
        photos = [b"no photo" if n == 7 else photo((2000, 1500 + n)) for n in range(60)]
        first = ["--socket", self.nodes[0].socket]
        subprocess.run([program(), "pause", *first], check=True, capture_output=True)

        def upload():
            for n, one in enumerate(photos):
                urllib.request.urlopen(f"{url}/photos/me/{n}.jpg", one, timeout=120).close()

        sender = threading.Thread(target=upload)
        sender.start()
        self.addCleanup(sender.join)
        seen, done = set(), {}
        with urllib.request.urlopen(f"{url}/events/me", timeout=120) as events:
            while len(done) < 60:
                line = events.readline()
                if not line.startswith(b"data: "):
                    continue
                event = json.loads(line[6:])
                if "nodes" in event:
                    seen.add(len(event["nodes"]))
                    continue
                done[event["name"]] = event
                if len(done) == 15:
                    self.nodes[2].kill()
                    subprocess.run([program(), "resume", *first], check=True, capture_output=True)
        self.assertIn("cannot identify image", done.pop("7.jpg")["error"])
        self.assertEqual(len(done), 59)
        self.assertTrue(all(base64.b64decode(event["image"]).startswith(b"\xff\xd8") for event in done.values()))
        self.assertGreaterEqual(len({event["node"] for event in done.values()}), 2, "several machines took part")
        self.assertIn(NODES, seen)


def answers(url):
    try:
        return urllib.request.urlopen(url, timeout=60).status == 200
    except OSError:
        return False


if __name__ == "__main__":
    unittest.main()
