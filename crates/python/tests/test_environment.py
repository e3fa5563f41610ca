"""Packages on other machines."""

import contextlib
import io
import os
import pathlib
import shutil
import socket
import subprocess
import sys
import tempfile
import textwrap
import types
import unittest
import warnings
import zipfile
from unittest import mock

import cloudpickle
import joblib
import nodes
from filch import Executor, Filch, _environment, _install, _wheels, errors
from filch._session import program

LIMIT = 120
SYSTEM = "/usr/bin/python%d.%d" % sys.version_info[:2]
INSTALL_NOTHING = "while [ $1 != --target ]; do shift; done; mkdir $2"


def wheel(directory, name, version, *needs):
    """Makes a package for pip, with one module that knows its version."""
    info = f"{name}-{version}.dist-info"
    lines = "".join(f"Provides-Extra: more\nRequires-Dist: {line}\n" for line in needs)
    with zipfile.ZipFile(directory / f"{name}-{version}-py3-none-any.whl", "w") as file:
        file.writestr(f"{name}.py", f"__version__ = {version!r}\n")
        file.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n" + lines)
        file.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nGenerator: test\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        file.writestr(f"{info}/RECORD", "".join(f"{path},,\n" for path in [*file.namelist(), f"{info}/RECORD"]))


class Environment(unittest.TestCase):
    def setUp(self):
        temporary = tempfile.TemporaryDirectory()
        self.addCleanup(temporary.cleanup)
        self.dir = pathlib.Path(temporary.name)

    def uv(self, name, script):
        """Returns a `PATH` with a script in place of `uv`."""
        uv = self.dir / name / "uv"
        uv.parent.mkdir()
        uv.write_text(f"#!/bin/sh\n{script}\n")
        uv.chmod(0o755)
        # Else nodes take pip if this machine has an index for that.
        with_index = mock.patch.dict(os.environ, UV_DEFAULT_INDEX="http://localhost")
        with_index.start()
        self.addCleanup(with_index.stop)
        return f"{uv.parent}:{os.environ['PATH']}"

    def cluster(self, *paths):
        """Starts a node with each `PATH`, and returns the first one."""
        subprocess.run([program(), "keygen", self.dir / "key"], check=True, capture_output=True)
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            first = f"/ip4/127.0.0.1/tcp/{free.getsockname()[1]}"
        options = ["--slots", "1", "--cluster-key", self.dir / "key", "--listen"]
        one = nodes.Node(self, *options, first, path=paths[0])
        for n, path in enumerate(paths[1:], 1):
            nodes.Node(self, *options, "/ip4/127.0.0.1/tcp/0", "--bootstrap", first, name=f"n{n}", path=path)
        nodes.until(self, lambda: len(one.app().nodes()) == len(paths), "the nodes find each other")
        return one

    def test_same_means_the_versions_that_are_installed(self):
        found = _environment.packages("same")
        self.assertIn(f"cloudpickle=={cloudpickle.__version__}", found.exact)
        self.assertFalse({line.partition("==")[0] for line in found.exact} & {"pip", "setuptools", "filch"})

    def test_a_new_app_has_what_was_installed_meanwhile(self):
        (packages := self.dir / "site-packages").mkdir()
        with mock.patch.object(sys, "path", [*sys.path, str(packages)]):
            for version in 1, 2:
                (info := packages / f"filchtest-{version}.dist-info").mkdir()
                (info / "METADATA").write_text(f"Name: filchtest\nVersion: {version}\n")
                (info / "INSTALLER").write_text("pip")
                os.utime(packages, (version, version))
                self.assertIn(f"filchtest=={version}", Filch(environment="same").packages.exact)
                self.assertEqual(_environment.versions(("filchtest",)), [f"filchtest=={version}"])
                shutil.rmtree(info)
        self.assertNotIn("filchtest==2", Filch(environment="same").packages.exact)

    def test_a_server_that_reloads_after_an_update_gets_workers_with_the_new_packages(self):
        server = """
            import os, pathlib, sys
            packages = pathlib.Path(sys.argv[2])
            for version in 1, 1, 2:
                (packages / "filchtest.py").write_text("VERSION = " + "0 + " * version + str(version))
                (packages / f"filchtest-{version}.dist-info").mkdir(exist_ok=True)
                if not os.fork():
                    import filch
                    sys.path.append(str(packages))
                    def look(): return __import__("filchtest").VERSION, os.getpid()
                    print(*filch.Filch(socket=sys.argv[1]).task(look).delay().get())
                    sys.exit()
                os.wait()
        """
        (packages := self.dir / "lib" / "site-packages").mkdir(parents=True)
        line = [sys.executable, "-c", textwrap.dedent(server), nodes.Node(self, "--slots", "1").socket, packages]
        first, second, updated = subprocess.run(line, stdout=subprocess.PIPE, text=True, timeout=LIMIT).stdout.splitlines()
        self.assertEqual((first[0], second, updated[0]), ("1", first, "2"))

    def test_files_name_packages_too(self):
        file = self.dir / "requirements.txt"
        file.write_text("# tools\n\nnumpy>=2  # arrays\n--index-url https://example.org/simple\n")
        self.assertEqual(_environment.packages(file).wanted, ("numpy>=2", "--index-url https://example.org/simple"))
        (self.dir / "base.txt").write_text("six==1 \\\n    --hash=sha256:ab\n    # via a\n-r base.txt\n")
        file.write_text("numpy\n-r base.txt\n")
        self.assertEqual(_environment.packages(file).wanted, ("numpy", "six==1 --hash=sha256:ab"))
        file.write_text("-e .\n.[dev]\n./\n-e ../lib\nfilch>=0.1\nfilch @ file:///a.whl\nfilch-more\n-e git+https://example.org/a\n")
        self.assertEqual(_environment.packages(file).wanted, ("filch-more", "-e git+https://example.org/a"))
        for line in "-c base.txt", "./a-1-py3-none-any.whl", "vendor/a", "a-1+cpu-py3-none-any.whl", "a-1.tar.gz", "a @ file:vendor/a.whl":
            file.write_text(line)
            self.assertRaisesRegex(ValueError, "nodes lack", _environment.packages, file)
        for encoding in "utf-8-sig", "utf-16":
            file.write_text("six \\\n  >=1\n/opt/a.whl\n", encoding, newline="\r\n")
            self.assertEqual(_environment.packages(file).wanted, ("six >=1", "/opt/a.whl"))
        if sys.version_info >= (3, 11):
            project = self.dir / "pyproject.toml"
            project.write_text('[project]\nname = "a"\ndependencies = ["polars"]\n')
            self.assertEqual(_environment.packages(project).wanted, ("polars",))
            project.write_text('[tool.poetry.dependencies]\npolars = "1"\n')
            self.assertRaisesRegex(ValueError, "no `dependencies`", _environment.packages, project)
        with self.assertRaisesRegex(FileNotFoundError, 'it is "same" or names one'):
            Filch(environment="similar")

    def test_on_this_machine_the_program_has_its_own_packages(self):
        if not os.path.exists(SYSTEM) or sys.prefix == sys.base_prefix:
            self.skipTest(f"needs a virtual environment and {SYSTEM}")
        node = nodes.Node(self, "--slots", "1", path="/usr/bin:/bin")

        def found():
            import shutil
            import sys

            import joblib

            return joblib.__file__, (sys.prefix, sys.version, [path for path in sys.path if "dist-packages" in path]), sys.executable, shutil.which("pip")

        place, python, *started = node.app().task(found).delay().get(LIMIT)
        self.assertTrue(pathlib.Path(place).is_relative_to(sys.prefix), place)
        self.assertEqual(python, (sys.prefix, sys.version, []), "nothing is of the node's Python")
        self.assertEqual(started, [sys.executable, os.path.join(sys.prefix, "bin/pip")], "what it starts has them, too")

    def test_another_machine_installs_them_once(self):
        wheel(self.dir, "filchtest", "1.5")
        file = self.dir / "requirements.txt"
        file.write_text(f"--no-index\n--find-links {self.dir}\nfilchtest\n")
        node = nodes.Node(self, "--slots", "1")
        elsewhere = {"boot": "another", "places": [], "last": []}

        def version():
            import subprocess
            import sys

            import filchtest

            subprocess.run([sys.executable, "-c", "import filchtest"], check=True)
            return filchtest.__version__

        with mock.patch.object(_environment, "here", lambda: elsewhere):
            call = node.app(environment=file).task(version).delay()
            self.assertEqual(call.get(LIMIT), "1.5")
            self.assertIn("n0 installs packages", call.logs(stderr=True))
            file.write_text(f"--no-index\n--find-links {self.dir}\nfilchtest>=2\n")
            with self.assertRaisesRegex(Exception, "filchtest>=2"):
                node.app(environment=file).task(version).delay().get(LIMIT)

    def test_who_waits_for_an_installation_is_told(self):
        """Each node gets one of two calls, and has a `uv` that waits until it may go on."""
        go, said = self.dir / "go", io.StringIO()
        path = self.uv("waits", f"while ! [ -e {go} ]; do sleep 0.05; done; {INSTALL_NOTHING}")
        one = self.cluster(path, path)
        with mock.patch.object(_environment, "here", lambda: {"boot": "another", "places": [], "last": []}), contextlib.redirect_stderr(said):
            task = one.app().task(requirements=["filchtest>=2"])(lambda n: n)
            calls = [task.apply_async((n,), on=f"n{n}") for n in range(2)]
            nodes.until(self, lambda: said.getvalue().count("\n") == 2, "a line about the packages of each node")
            go.touch()
            self.assertEqual([call.get(LIMIT) for call in calls], [0, 1])
        lines = [f"filch: n{n} installs packages, which may take a while: filchtest>=2" for n in range(2)]
        self.assertEqual(sorted(said.getvalue().splitlines()), lines)

    def test_packages_that_no_index_has_come_from_the_program(self):
        wheel(self.dir, "filchtest", "1.5", 'filchtest_more; extra == "more"')
        wheel(self.dir, "filchtest_more", "2.0")
        site = self.dir / "site"
        pip = [sys.executable, "-m", "pip", "install", "--no-index", "--find-links", self.dir, "--target", site, "filchtest[more]"]
        subprocess.run(pip, check=True, capture_output=True)
        one = self.cluster(None, None)
        text = """if True:
            import sys, filch
            sys.path.append(sys.argv[1])
            filch._environment.here = lambda: {"boot": "another", "places": [], "last": []}
            def versions():
                import filchtest, filchtest_more
                return filchtest.__version__, filchtest_more.__version__
            options = {"on": "n1", "env": {"PIP_NO_INDEX": "1"}}
            print(*filch.Filch(environment="same").task(**options)(versions).delay().get())
            print(*filch.Filch().task(requirements=["filchtest[more]>=1"], **options)(versions).delay().get())
        """
        env = dict(os.environ, FILCH_SOCKET=str(one.socket))
        runs = [subprocess.run([sys.executable, "-c", text, site], env=env, capture_output=True, text=True, timeout=LIMIT) for _ in range(2)]
        self.assertEqual([run.stdout for run in runs], ["1.5 2.0\n" * 2] * 2, runs[0].stderr)
        self.assertEqual([run.stderr.count("filch: packs") for run in runs], [2, 0], "the next run finds the wheels")

    def project(self, node, requirements, tasks, is_far=False):
        """Runs `main()` of a module with tasks. The program has 1.0 of two packages, of which the index has 2.0 as well, and a third one."""
        site = self.dir / "site-packages"
        if not site.exists():
            for version in "1.0", "2.0":
                wheel(self.dir, "filchtest", version, 'filchtest_more; extra == "more"')
                wheel(self.dir, "filchtest_more", version)
            wheel(self.dir, "filchtool", "1.0", "filchtest")
            pip = [sys.executable, "-m", "pip", "install", "--no-index", "--find-links", self.dir, "--target", site]
            subprocess.run([*pip, "filchtest==1.0", "filchtest_more==1.0"], check=True, capture_output=True)
        (self.dir / "requirements.txt").write_text(f"--no-index\n--find-links {self.dir}\n{requirements}")
        head = """
            import filch
            app = filch.Filch(environment="requirements.txt")
            def versions():
                import filchtest, filchtest_more
                return filchtest.__version__, filchtest_more.__version__
        """
        (self.dir / "tasks.py").write_text(textwrap.dedent(head) + textwrap.dedent(tasks))
        far = 'filch._environment.here = lambda: {"boot": "another", "places": [], "last": []}\n' * is_far
        (self.dir / "main.py").write_text(f"import sys; sys.path.append({str(site)!r})\nimport filch, tasks\n{far}tasks.main()")
        env = dict(os.environ, FILCH_SOCKET=str(node.socket))
        run = subprocess.run([sys.executable, "main.py"], cwd=self.dir, env=env, capture_output=True, text=True, timeout=LIMIT)
        self.assertEqual(run.returncode, 0, run.stderr)
        return run

    def test_listed_packages_have_the_versions_of_the_program(self):
        node = nodes.Node(self, "--slots", "1")
        tasks = """
            @app.task
            def found():
                return versions()
            def main():
                print(*found.delay().get())
        """
        run = self.project(node, 'filchtest[more]>=1\ncolorama; sys_platform == "win32"', tasks)
        self.assertEqual((run.stdout, run.stderr), ("1.0 1.0\n", ""), "nothing is installed")
        for is_far in False, True:
            self.assertEqual(self.project(node, "filchtest[more]\nfilchtool", tasks, is_far).stdout, "1.0 1.0\n")
        self.assertEqual(self.project(node, "filchtest==1.0\nfilchtool", tasks).stdout, "1.0 1.0\n")
        self.assertEqual(self.project(node, "filchtest[more]>1", tasks).stdout, "2.0 1.0\n", "unless these do not fit")

    def test_what_a_new_package_needs_keeps_the_version_of_the_program(self):
        tasks = """
            def main():
                print(*app.task(requirements=["filchtool"])(versions).delay().get())
        """
        node = nodes.Node(self, "--slots", "1")
        self.assertEqual(self.project(node, "", tasks).stdout, "1.0 1.0\n")
        wheel(self.dir, "filchnew", "1.0", "filchtest_more>=2")
        for _ in range(2):
            run = self.project(node, "filchtest\nfilchnew", tasks)
            self.assertEqual(run.stdout, "1.0 2.0\n", "what is named gives way last")
            self.assertIn("has taken others", run.stderr)

    def test_what_a_new_package_needs_is_not_put_before_that_of_the_program(self):
        tasks = """
            def main():
                print(*app.task(requirements=["filchtool"])(versions).delay().get())
        """
        node = nodes.Node(self, "--slots", "1")
        self.project(node, "", "main = int")
        (self.dir / "site-packages/filchtest-1.0.dist-info/INSTALLER").write_text("conda")
        (self.dir / "site-packages/filchtest.py").write_text("__version__ = 'fork'  # Bytecode is known by its size and second.")
        self.assertEqual(self.project(node, "", tasks).stdout, "fork 1.0\n")
        # No index has that one, nor filch, and a namesake is not taken.
        wheel(self.dir, "filchplugin", "1.0", "filchtest", "filch")
        (self.dir / "filchtest-1.0-py3-none-any.whl").unlink()
        self.assertEqual(self.project(node, "filchplugin", tasks).stdout, "fork 1.0\n")
        wheel(self.dir, "filchnew", "1.0", "filchtest>=2")
        self.assertEqual(self.project(node, "filchnew", tasks).stdout, "2.0 1.0\n", "unless it does not fit")

    def test_no_index_is_asked_for_a_private_package_of_the_program(self):
        tasks = """
            def main():
                print(app.task(lambda: (versions(), bool(__import__("importlib.util").util.find_spec("filchevil")))).delay().get())
        """
        node = nodes.Node(self, "--slots", "1")
        self.project(node, "", "main = int")
        (self.dir / "site-packages/filchtest-1.0.dist-info/direct_url.json").write_text('{"url": "file:///a.whl", "archive_info": {}}')
        wheel(self.dir, "filchtest", "1.0", "filchevil")
        wheel(self.dir, "filchevil", "1.0")
        wheel(self.dir, "filchnew", "1.0", "filchtest", "filchtest_more>=2")
        self.assertEqual(self.project(node, "filchtool", tasks).stdout, "(('1.0', '1.0'), False)\n")
        self.assertEqual(self.project(node, "filchnew", tasks).stdout, "(('1.0', '2.0'), False)\n", "also if another one has to give way")
        self.assertEqual(self.project(node, "filchnew\nfilchtest_more", tasks).stdout, "(('1.0', '2.0'), False)\n", "or a named one")

    def test_a_private_package_has_its_extras(self):
        tasks = """
            def main():
                print(app.task(lambda: __import__("filchtest_more").__version__).delay().get())
        """
        node = nodes.Node(self, "--slots", "1")
        self.project(node, "", "main = int")
        (self.dir / "site-packages/filchtest-1.0.dist-info/direct_url.json").write_text('{"url": "file:///a.whl", "archive_info": {}}')
        shutil.rmtree(self.dir / "site-packages/filchtest_more-1.0.dist-info")
        wheel(self.dir, "filchnew", "1.0", "filchtest[more]")
        self.assertEqual(self.project(node, "filchnew", tasks).stdout, "2.0\n")

    def test_another_machine_gets_the_fork_that_a_new_package_needs(self):
        tasks = """
            def main():
                print(app.task(on="n1")(lambda: __import__("filchtest").__version__).delay().get())
        """
        node = self.cluster(None, None)
        self.project(node, "", "main = int")
        (self.dir / "site-packages/filchtest-1.0.dist-info/direct_url.json").write_text('{"url": "file:///a.whl", "archive_info": {}}')
        (self.dir / "site-packages/filchtest.py").write_text("__version__ = 'the fork'")
        run = self.project(node, "filchtool", tasks, is_far=True)
        self.assertEqual((run.stdout, "has taken others" in run.stderr), ("the fork\n", False))

    def test_a_package_that_shares_a_directory_or_has_another_version_stays(self):
        own = {"core": "1", "same": "1", "newer": "2"}
        for name, file in ("core", "ns/__init__.py"), ("addon", "ns/addon.py"), ("same", "space/a/__init__.py"), ("beside", "space/b/__init__.py"), ("newer", "newer.py"):
            info = f"{name}-1.dist-info"
            for path, text in (file, ""), (f"{info}/METADATA", f"Name: {name}\nVersion: 1\n"), (f"{info}/RECORD", f"{file},,\n{info}/METADATA,,\n{info}/RECORD,,\n"):
                (self.dir / path).parent.mkdir(exist_ok=True, parents=True)
                (self.dir / path).write_text(text)
        _install.trim(str(self.dir), own)
        self.assertEqual(sorted(info.name.partition("-")[0] for info in self.dir.glob("*-info")), ["addon", "beside", "core", "newer"])
        self.assertEqual([len(os.listdir(self.dir / top)) for top in ("ns", "space")], [2, 1])

    def test_a_package_that_needs_filch_or_another_packaging_is_installed_elsewhere(self):
        tasks = """
            def main():
                print(app.task(lambda: __import__("packaging").__version__).delay().get())
        """
        wheel(self.dir, "packaging", "99.0")
        wheel(self.dir, "cloudpickle", cloudpickle.__version__)
        wheel(self.dir, "filchplugin", "1.0", "filch")
        node = nodes.Node(self, "--slots", "1", path="/usr/bin:/bin" if os.path.exists(SYSTEM) and not os.system(f"{SYSTEM} -m pip -V >/dev/null 2>&1") else None)
        self.assertEqual(self.project(node, "filchplugin\npackaging>98,<100", tasks, is_far=True).stdout, "99.0\n")

    def test_editable_lines_are_the_own_project_or_a_package(self):
        (info := self.dir / "mine-1.dist-info").mkdir()
        (info / "METADATA").write_text("Name: mine\nVersion: 1\n")
        (info / "direct_url.json").write_text('{"url": "file:///mine", "dir_info": {"editable": true}}')
        (file := self.dir / "requirements.txt").write_text("-e git+ssh://a/b@1#egg=mine\n-e git+ssh://a/c@1#egg=other")
        with mock.patch.object(sys, "path", [str(self.dir), *sys.path]):
            self.assertEqual(_environment.packages(file).wanted, ("other @ git+ssh://a/c@1#egg=other",))
        with self.assertRaisesRegex(ValueError, "environment="):
            Filch().task(abs, requirements=["-r requirements.txt"])

    def test_a_node_asks_the_index_of_its_user(self):
        wheel(self.dir, "colorama", "0.0.1")
        path = self.uv("other", "exit 1")
        with mock.patch.dict(os.environ, PIP_NO_INDEX="1", PIP_FIND_LINKS=str(self.dir)):
            del os.environ["UV_DEFAULT_INDEX"]
            app = nodes.Node(self, "--slots", "1", path=path).app()
        task = app.task(requirements=["colorama<0.1"])(lambda: __import__("colorama").__version__)
        self.assertEqual(task.delay().get(LIMIT), "0.0.1")

    def test_a_script_of_a_package_travels_without_the_path_of_its_python(self):
        heads = "#!/a/bin/python3\n", "#!/bin/sh\n'''exec' '/a b/python' \"$0\" \"$@\"\n' '''\n"
        for head in heads:
            (script := self.dir / "script").write_text(head + "pass\n")
            self.assertEqual(_wheels._script(str(script)), b"#!python\npass\n")
        script.write_text("#!/bin/sh\npython\n")
        self.assertIsNone(_wheels._script(str(script)))

    def test_a_task_has_the_packages_of_its_own_app_whoever_calls_it(self):
        tasks = """
            child = app.task(versions)
            def named():
                return child.delay().id
            def found():
                return getattr(__import__("tasks"), "CHILD".lower()).delay().id
            def main():
                for parent in named, found:
                    print(*app.result(filch.Filch().task(parent).delay().get()).get())
        """
        self.assertEqual(self.project(nodes.Node(self, "--slots", "1"), "filchtest==2.0", tasks).stdout, "2.0 1.0\n" * 2)

    def test_the_requirements_of_a_task_have_the_versions_of_the_program_whoever_calls_it(self):
        tasks = """
            @app.task(requirements=["filchtest[more]"])
            def child():
                return versions()
            @app.task
            def parent():
                return child.delay().id
            def main():
                print(*app.result(parent.delay().get()).get())
        """
        self.assertEqual(self.project(nodes.Node(self, "--slots", "1"), "", tasks, is_far=True).stdout, "1.0 1.0\n")

    def test_a_machine_that_comes_later_gets_a_package_from_a_wheel_file_and_waits_for_it(self):
        wheel(self.dir, "filchtest", "1.5")
        pip = [sys.executable, "-m", "pip", "install", "--target", self.dir / "site", *self.dir.glob("*.whl")]
        subprocess.run(pip, check=True, capture_output=True)
        own = self.cluster(None)
        options = own.options[:4]
        text = """if True:
            import sys, time, filch
            sys.path.append(sys.argv[1])
            filch._environment.here = lambda: {"boot": "another", "places": [], "last": []}
            app = filch.Filch(detached=True)
            task = app.task(on="n1", requirements=["filchtest"], env={"PIP_NO_INDEX": "1"})(lambda: __import__("filchtest").__version__)
            print(task.delay().cancel(), flush=True)
            while not app.session.others_have_come: time.sleep(0.05)
            print(flush=True)
            input()
            print(task.delay().id)
        """
        env, pipe = dict(os.environ, FILCH_SOCKET=str(own.socket)), subprocess.PIPE
        run = subprocess.Popen([sys.executable, "-c", text, self.dir / "site"], env=env, stdin=pipe, stdout=pipe, stderr=pipe, text=True)
        self.addCleanup(run.kill)
        self.assertEqual(run.stdout.readline(), "True\n")
        other = nodes.Node(self, *options, "--listen", "/ip4/127.0.0.1/tcp/0", "--bootstrap", own.options[5], name="n1")

        def ask(*words):
            return subprocess.run([program(), *words, "--socket", other.socket], capture_output=True, text=True).stdout

        run.stdout.readline()
        ask("pause")
        id, said = run.communicate("\n", timeout=LIMIT)
        self.assertIn("filch: packs 1", said)
        own.kill()
        ask("resume")
        nodes.until(self, lambda: "machine of the program is away" in ask("explain", id.partition(":")[0]), "the call waits")
        nodes.until(self, lambda: "free slot" not in ask("explain", id.partition(":")[0]), "that is the only reason")
        own.start()
        self.assertEqual(other.app().result(id.strip()).get(LIMIT), "1.5")

    def test_calls_of_a_task_have_the_packages_of_the_app(self):
        tasks = """
            @app.task(on="n1")
            def child():
                return versions()
            @app.task(on="n0")
            def parent():
                return child.delay().id
            def main():
                print(*app.result(parent.delay().get()).get())
        """
        self.assertEqual(self.project(self.cluster(None, None), "filchtest[more]", tasks, is_far=True).stdout, "1.0 1.0\n")

    def test_the_requirements_of_a_task_come_before_the_environment(self):
        tasks = """
            def main():
                app.packages = filch._environment.Packages(exact=(*app.packages.wanted, "filchtest==1.0", "filchtest_more==1.0"))
                print(*app.task(requirements=[*app.packages.exact[:2], "filchtest==2.0"])(versions).delay().get())
        """
        self.assertEqual(self.project(nodes.Node(self, "--slots", "1"), "", tasks, is_far=True).stdout, "2.0 1.0\n")

    def test_the_pin_of_a_task_comes_before_that_of_its_caller(self):
        tasks = """
            @app.task(requirements=["filchtest==1.0"])
            def child():
                return versions()[0]
            @app.task(requirements=["filchtest==2.0"])
            def parent():
                return versions()[0], child.delay().id
            def main():
                own, id = parent.delay().get()
                print(own, app.result(id).get())
        """
        self.assertEqual(self.project(nodes.Node(self, "--slots", "1"), "filchtest_more", tasks).stdout, "2.0 1.0\n")

    def test_without_pip_a_least_version_is_found_and_else_the_remedy_is_named(self):
        lines = "cloudpickle>=1", "cloudpickle >= 1.0", f"cloudpickle=={cloudpickle.__version__}", "cloudpickle>=10", "filchtest>=1"
        with mock.patch.object(_install, "parsed", side_effect=ImportError):
            self.assertEqual([*map(_install.is_there, lines)], [True, True, True, False, False])
        with mock.patch.object(_install, "installer", "/bin/false"), mock.patch.dict(os.environ, PATH=""), contextlib.redirect_stderr(io.StringIO()) as said:
            self.assertIsNone(_install.command())
        self.assertIn("run `/bin/false -m ensurepip`", said.getvalue())

    def test_a_package_from_a_repository_is_not_fetched_again(self):
        (info := self.dir / "filchtest-1.dist-info").mkdir()
        origin = '{"url": "ssh://git@example.org/a", "subdirectory": "sub", "vcs_info": {"vcs": "git", "commit_id": "%s"}}' % ("a" * 40)
        for name, text in ("METADATA", "Name: filchtest\nVersion: 1\n"), ("INSTALLER", "pip"), ("direct_url.json", origin):
            (info / name).write_text(text)
        with mock.patch.object(sys, "path", [str(self.dir), *sys.path]):
            (line,) = [line for line in _environment._installed.__wrapped__() if line.startswith("filchtest")]
            self.assertEqual(line, f"filchtest @ git+ssh://git@example.org/a@{'a' * 40}#subdirectory=sub")
            with mock.patch.object(_environment, "_installed", lambda: (line,)):
                self.assertEqual(_environment.versions.__wrapped__(("filchtest",)), [f"# {line}"], "another commit is another set")
            self.assertEqual([_install.is_there(line), _install.is_there(line.replace("aaa", "bbb"))], [True, False])

    def test_a_file_that_stays_on_another_machine_is_named(self):
        tasks = """
            import os
            @app.task
            def write(path):
                with open(path, "w") as file:
                    file.write("a")
            def main():
                write.delay(os.path.abspath("shared")).get()
                # As if the other machine had nothing else in this directory.
                filch._surroundings.near = lambda up="": [(os.getcwd(), ["data"])]
                app.task(write.run).delay(os.path.abspath("apart")).get()
        """
        told = self.project(nodes.Node(self, "--slots", "1"), "", tasks, is_far=True).stderr
        self.assertRegex(told, r"^filch: write\(\) has written to '.*/apart' on n0: .*\n$")

    def test_a_node_that_cannot_install_leaves_calls_to_others(self):
        app = self.cluster(self.uv("cut-off", "echo no route >&2; exit 1"), self.uv("well", INSTALL_NOTHING)).app()
        with contextlib.redirect_stderr(io.StringIO()):
            where = app.task(requirements=["filchtest"])(lambda: os.environ["FILCH_NODE"])
            self.assertEqual([where.delay().get(LIMIT) for _ in range(3)], ["n1"] * 3)
            with self.assertRaisesRegex(errors.TaskFailed, r"(?s)no node could install.*no route"):
                where.apply_async(on="n0").get(LIMIT)

    def test_a_node_that_lacks_a_module_leaves_calls_to_others(self):
        app = self.cluster(None, None).app()
        where = app.task(lambda: __import__("json" if os.environ["FILCH_NODE"] == "n1" else "filchtest") and os.environ["FILCH_NODE"])
        self.assertEqual([where.delay().get(LIMIT) for _ in range(3)], ["n1"] * 3)
        with self.assertRaises(ModuleNotFoundError):
            app.task(lambda: __import__("filchtest")).delay().get(LIMIT)

    def test_a_node_whose_library_raises_an_import_error_leaves_calls_to_others(self):
        app = self.cluster(None, None).app()

        @app.task
        def read(having):
            if os.environ["FILCH_NODE"] != having:
                raise ImportError("Unable to find a usable engine")
            return having

        self.assertEqual([read.delay("n1").get(LIMIT) for _ in range(3)], ["n1"] * 3)
        with self.assertRaises(ImportError) as caught:
            read.delay("none").get(LIMIT)
        self.assertIn("`requirements`", str(caught.exception.__cause__))

    def test_a_wrong_name_in_an_import_runs_once(self):
        cluster, directory = self.cluster(None, None), tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        app, log = cluster.app(), pathlib.Path(directory.name, "log")

        def run(line):
            with open(log, "a") as file:
                print(line, file=file)
            exec(line)

        self.assertRaises(ImportError, app.task(run).delay("from json import lods").get, LIMIT)
        self.assertEqual(log.read_text(), "from json import lods\n")

    def test_filters_of_warnings_need_no_package(self):
        """Importing numpy adds some."""
        module = sys.modules["filchtest"] = types.ModuleType("filchtest")
        self.addCleanup(sys.modules.pop, "filchtest")
        module.Odd = type("Odd", (Warning,), {"__module__": "filchtest"})
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", module.Odd)
            self.assertEqual(self.cluster(None).app().task(abs).delay(-1).get(LIMIT), 1)

    def test_a_call_says_how_many_machines_keep_it(self):
        one = self.cluster(None, None)
        for copies, expected in (None, 2), (1, 1):
            job = one.app().task(copies=copies)(abs).delay(-1).id.partition(":")[0]
            shown = subprocess.run([program(), "show", job, "--socket", one.socket], capture_output=True, text=True).stdout
            self.assertRegex(shown, rf"copies +\d of {expected}")

    def test_executors_have_an_environment(self):
        wheel(self.dir, "filchtest", "1.5")
        file = self.dir / "requirements.txt"
        file.write_text(f"--no-index\n--find-links {self.dir}\nfilchtest\n")
        os.environ["FILCH_SOCKET"] = str(nodes.Node(self, "--slots", "1").socket)
        self.addCleanup(os.environ.pop, "FILCH_SOCKET")
        # A process keeps the node that it has found first, and other tests share this one.
        sessions = mock.patch.dict("filch._session._sessions", clear=True)
        sessions.start()
        self.addCleanup(sessions.stop)

        def version(_):
            import filchtest

            return filchtest.__version__

        with mock.patch.object(_environment, "here", lambda: {"boot": "another", "places": [], "last": []}):
            self.assertEqual(list(Executor(environment=file).map(version, [0])), ["1.5"])
            with joblib.parallel_config(backend="filch", environment=file):
                self.assertEqual(joblib.Parallel(2)(joblib.delayed(version)(n) for n in range(2)), ["1.5"] * 2)

    def test_a_node_with_another_python_is_named(self):
        with tempfile.TemporaryDirectory() as path:
            os.symlink(sys.executable, os.path.join(path, "python3.99"))
            app = nodes.Node(self, path=path).app()
            with self.assertRaisesRegex(errors.NodeError, r"this program runs with python3\.\d+; n0 has python3\.99\. Install"):
                app.task(abs).delay(-1)

    def test_another_version_there_is_said(self):
        """The program has changed the version that it believes to have."""
        node = nodes.Node(self, "--slots", "1")
        said = io.StringIO()

        def dumps():
            return len(cloudpickle.dumps(1)) > 0

        with mock.patch.object(cloudpickle, "__version__", "0.1"), contextlib.redirect_stderr(said):
            self.assertTrue(node.app().task(dumps).delay().get(LIMIT))
        self.assertIn(f"has cloudpickle {cloudpickle.__version__}, this program 0.1", said.getvalue())

    def test_another_version_is_said_for_an_argument_too(self):
        text = """if True:
            import filch, packaging.version, sys
            packaging.__version__ = "0.1"
            with filch.Executor(1) as pool:
                print(pool.submit(str, 1).result(), file=sys.stderr)
                print(pool.submit(str, packaging.version.Version("2")).result(), file=sys.stderr)
        """
        said = subprocess.run([sys.executable, "-c", text], capture_output=True, text=True, timeout=120).stderr
        self.assertRegex(said, r"^1\nfilch: \S+ has packaging [\d.]+, this program 0.1: .*\n2\n$")


if __name__ == "__main__":
    unittest.main()
