"""The programs in `examples/python`, as their first lines say, and the blocks of `docs/python.md`, as printed."""

import ast
import importlib.util
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
import urllib.error
import urllib.request

import nodes

TOP = pathlib.Path(__file__).parents[3]
EXAMPLES = TOP / "examples" / "python"

#: What a reader of `docs/python.md` has before each block, and what must hold after it.
AROUND = [
    ("", "assert r.get() == 8 and app.result(r.id).get() == 8 and r.successful()"),
    ("resize, photos, thumb = abs, range(-200, 0), None", "assert thumb == 1"),
    (
        "from filch import *; app = Filch(); rates = [0.1, 0.5]; open('reads.csv', 'w').write('1 2 3')\n"
        "prepare = app.task(lambda file: [float(word) for word in open(file).read().split()])\n"
        "train, pick_best = app.task(lambda rate, data: rate * sum(data)), app.task(max)",
        "assert best.get() == 3.0",
    ),
    ("from filch import *; app = Filch()", "from PIL import Image; assert Image.open('thumbs/beach.jpg').size == (300, 200)"),
    (
        "from sklearn.model_selection import GridSearchCV; from sklearn.svm import SVC; from sklearn.datasets import load_iris\n"
        "x, y = load_iris(return_X_y=True); model, grid = SVC(), {'C': [1, 10]}",
        "",
    ),
]


#: What a checker of types has to accept, besides the example with a graph.
TYPED = """
from filch import Executor, File, Filch, as_completed

app = Filch(environment="same")

@app.task(memory="8GB", retries=2)
def words(file: File, least: int = 1) -> list[str]:
    with open(file) as text:
        return [word for word in text.read().split() if len(word) >= least]

@app.task
async def count(words: list[str]) -> int:
    return len(words)

async def main() -> int:
    return await count.delay(words.delay(File("a.txt"), least=count.delay(["a"])))

for done in as_completed([count.delay(["a"])]):
    print(done.call, done.get() + 1)
with Executor() as pool:
    total: int = sum(pool.map(len, ["a", "bc"])) + pool.submit(len, "abc").result()
"""


def blocks():
    """Returns the blocks of the page as whole programs."""
    printed = re.findall(r"```python\n(.*?)```", (TOP / "docs" / "python.md").read_text(), re.DOTALL)
    assert len(printed) == len(AROUND), "each block needs its surroundings"
    return [f"{before}\n{block}\n{after}\n" for (before, after), block in zip(AROUND, printed)]


def photo(size):
    """A JPEG of that size."""
    import io

    from PIL import Image

    file = io.BytesIO()
    Image.linear_gradient("L").resize(size).convert("RGB").save(file, "JPEG")
    return file.getvalue()


def needs(*modules):
    missing = [module for module in modules if not importlib.util.find_spec(module)]
    if missing:
        print("SKIP an example: not installed:", *missing)
    return unittest.skipIf(missing, "not installed")


class Examples(unittest.TestCase):
    def run_example(self, name, *words):
        program = [sys.executable, EXAMPLES / name, *words]
        done = subprocess.run(program, capture_output=True, text=True, timeout=300)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def test_first_steps(self):
        said = self.run_example("first_steps.py").splitlines()
        self.assertEqual(said, ["ready? False", "the result is 8", "ready? True SUCCESS", "again: 8"])

    def test_graph(self):
        said = self.run_example("graph.py")
        self.assertIn("train(0.1, prepare(…)) has an error of 0.01", said)
        self.assertIn("slope: 3.00", said)

    @needs("nbclient", "ipykernel", "matplotlib")
    def test_notebook(self):
        import nbclient
        import nbformat

        done = nbclient.execute(nbformat.read(EXAMPLES / "darts.ipynb", 4), timeout=300)
        said = str(done.cells[-1].outputs)
        self.assertIn("image/png", said)
        self.assertRegex(said, r"3\.14\d")

    @needs("ipykernel", "matplotlib")
    def test_a_figure_that_was_shown_is_not_drawn_into_again(self):
        node = nodes.Node(self, "--slots", "1")
        text = """if True:
            import filch
            def draw(n):
                import matplotlib.pyplot as plt
                plt.plot([0, n])
                curves = len(plt.gca().lines)
                plt.show()
                return curves
            for _ in range(2):
                with filch.Executor() as pool: print(*pool.map(draw, range(3)))
                import matplotlib.pyplot
            """
        home = node.dir / "home"
        (home / ".config").mkdir(parents=True)
        env = dict(os.environ, FILCH_SOCKET=str(node.socket), HOME=str(home), MPLBACKEND="module://matplotlib_inline.backend_inline")
        done = subprocess.run([sys.executable, "-c", text], capture_output=True, text=True, env=env, cwd=home, timeout=120)
        self.assertEqual(done.stdout, "1 1 1\n" * 2, done.stderr)
        self.assertNotIn("has looked for", done.stderr)

    @needs("starlette", "uvicorn", "PIL")
    def test_resize(self):
        """Another process than the one that took the picture gives the answer."""
        node = nodes.Node(self, "--slots", "1")

        def serve(port):
            server = subprocess.Popen(
                [sys.executable, EXAMPLES / "resize.py", str(port)], stdout=subprocess.PIPE, text=True, env=dict(os.environ, FILCH_SOCKET=str(node.socket))
            )
            self.addCleanup(server.stdout.close)
            self.addCleanup(server.wait)
            self.addCleanup(server.terminate)
            return server.stdout.readline().split()[-1].removesuffix("/pictures")

        def ask(url, data=None):
            try:
                with urllib.request.urlopen(url, data, timeout=60) as answer:
                    return answer.status, answer.read()
            except urllib.error.HTTPError as error:
                with error:
                    return error.code, error.read()
            except urllib.error.URLError:  # It does not listen yet.
                return 202, b""

        first, second = serve(8018), serve(8019)
        nodes.until(self, lambda: ask(first)[0] == ask(second)[0] == 404, "both answer")
        for picture, status, content in (photo((900, 600)), 200, b"\xff\xd8"), (b"no photo", 422, b"cannot identify"):
            place = ask(first + "/pictures?width=90", picture)[1].decode().strip()
            nodes.until(self, lambda: ask(second + place)[0] != 202, "the picture is ready")
            answer = ask(second + place)
            self.assertEqual((answer[0], answer[1][: len(content)]), (status, content))
        self.assertEqual([ask(f"{first}/pictures/{id}")[0] for id in ("x", "a" * 64 + ":0")], [404, 404])

    def test_no_function_of_the_package_hides_another_one(self):
        for file in (TOP / "crates/python/python/filch").glob("*.py"):
            for scope in ast.walk(ast.parse(file.read_text())):
                if isinstance(scope, (ast.Module, ast.ClassDef)):
                    names = [one.name for one in scope.body if isinstance(one, ast.FunctionDef) and not one.decorator_list]
                    self.assertEqual([name for name in names if names.count(name) > 1], [], file.name)

    def test_programs_pass_strict_checks_of_types(self):
        checker = shutil.which("basedpyright") or shutil.which("pyright")
        if not checker:
            print("SKIP types: there is no pyright")
            self.skipTest("no pyright")
        with tempfile.TemporaryDirectory() as directory:
            for name, text in ("typed.py", TYPED), ("graph.py", (EXAMPLES / "graph.py").read_text()), ("pyrightconfig.json", '{"typeCheckingMode": "strict"}'):
                pathlib.Path(directory, name).write_text(text)
            done = subprocess.run([checker, "--project", directory, "--pythonpath", sys.executable], capture_output=True, text=True)
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
            self.assertIn("0 errors", done.stdout)

    @needs("sklearn", "matplotlib", "PIL")
    def test_search(self):
        with tempfile.TemporaryDirectory() as directory:
            picture = pathlib.Path(directory, "search.png")
            self.assertIn("best:", self.run_example("search.py", picture))
            from PIL import Image

            colours = Image.open(picture).convert("RGB").getcolors(1 << 20)
            self.assertGreater(len([colour for count, colour in colours if count > 1000]), 10, "a cell for each score")


class Page(unittest.TestCase):
    @needs("sklearn", "PIL")
    def test_each_block_runs_as_printed(self):
        with tempfile.TemporaryDirectory() as directory:
            pathlib.Path(directory, "beach.jpg").write_bytes(photo((900, 600)))
            for n, text in enumerate(blocks()):
                program = pathlib.Path(directory, f"block{n}.py")
                program.write_text(text)
                done = subprocess.run([sys.executable, program], cwd=directory, capture_output=True, text=True, timeout=300)
                self.assertEqual(done.returncode, 0, f"{text}\n{done.stderr}")


if __name__ == "__main__":
    unittest.main()
