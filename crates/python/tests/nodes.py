"""Nodes for tests, each with a data directory of its own."""

import json
import os
import pathlib
import shutil
import subprocess
import tempfile
import time

from filch import Filch
from filch._session import program

#: Seconds after which something that should happen counts as failed.
LIMIT = 60


def until(test, condition, what):
    """Waits for a condition. `what` says what is missing if it never holds."""
    end = time.monotonic() + LIMIT
    while not condition():
        test.assertLess(time.monotonic(), end, what)
        time.sleep(0.05)


class Node:
    """A node that ends with its test. It can be killed and started again."""

    def __init__(self, test, *options, name="n0", directory=None, prefix=(), path=None):
        self.test, self.prefix = test, prefix
        self.dir = directory
        if directory is None:
            self.dir = pathlib.Path(tempfile.mkdtemp(prefix="fn"))
            test.addCleanup(shutil.rmtree, self.dir, ignore_errors=True)
        self.name, self.socket, self.log = name, self.dir / f"{name}.s", self.dir / f"{name}.log"
        self.options = [*options, "--name", name, "--data-dir", self.dir / name, "--socket", self.socket]
        self.env = dict(os.environ, PATH=path or os.environ["PATH"])
        self.start()
        test.addCleanup(self.kill)

    def start(self):
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(
                [*self.prefix, program(), "up", *self.options], stdin=subprocess.DEVNULL, stderr=log, env=self.env
            )
        until(self.test, self.answers, f"{self.name} answers; its log: {self.log.read_text()}")

    def answers(self):
        return self.socket.exists() and subprocess.run([program(), "nodes", "--socket", self.socket], capture_output=True).returncode == 0

    def kill(self):
        self.process.kill()
        self.process.wait()

    def used(self, call):
        """Returns what `filch show` says that a call used."""
        show = [program(), "show", call.id.partition(":")[0], "--tasks", "--json", "--socket", self.socket]
        return json.loads(subprocess.run(show, capture_output=True, text=True).stdout.splitlines()[0])["used"]

    def app(self, **options):
        return Filch(socket=str(self.socket), **options)
