"""More programs as in `test_same`, which need no other check. They have a file of their own, so that both can run at the same time."""

import test_same

PROGRAMS = {
    "classes that lead to their own instances": """
        import dataclasses, enum, typing
        @dataclasses.dataclass(frozen=True)
        class Point:
            x: int
            def cost(self): return self in WALLS, self.FEES.get(self)
        class Door(Point): pass
        WALLS, Point.FEES = {Door(2), Point(0)}, {Point(1): 7}
        class Step(typing.NamedTuple):
            x: int
            def near(self): return [self.x + one.x for one in STEPS]
        STEPS = [Step(1), Step(-1)]
        class Model:
            def __init__(self, w): self.w, self.total = w, sum(w) * FACTOR
            def __getstate__(self): return {"w": self.w}
            def __setstate__(self, state): self.__init__(**state)
            def base(self): return BASE.total
        FACTOR = 2
        BASE = Model([2, 3])
        class Colour(enum.Enum):
            RED = 1
            def __hash__(self): return self.value
            def word(self): return WORDS.get(self)
        WORDS = {Colour.RED: "red"}
        def work(step): return Door(2).cost(), Point(0).cost(), Point(1).cost(), step.near(), BASE.base(), Colour.RED.word()
        print(call(work, Step(5)))
        WALLS.add(Point(1))
        print(call(work, Step(6)))
    """,
    "a result leaves the variables of its class behind": """
        import dataclasses, os, sqlite3
        class Scratch:
            def __del__(self): print("removed")
        db, scratch = None, Scratch()
        def connect(): global db; db = sqlite3.connect(":memory:")
        @dataclasses.dataclass
        class User:
            n: int
            def load(self): return User(*db.execute("select 1").fetchone())
            def place(self): return scratch
        class Missing(Exception):
            def log(self): db.commit()
        def fail(): raise Missing
        with Pool(initializer=connect) as pool: print(pool.submit(User(0).load).result(), type(pool.submit(fail).exception()) is Missing)
        __import__("gc").collect()
        del Scratch.__del__
    """,
    "variables that are easy to miss": """
        import hidden, os
        os.umask(0o077)
        LIMIT = 1
        def read():
            class Settings: limit = LIMIT
            return Settings.limit, hidden.rate(), hidden.late(), os.umask(0o077)
        for change in "pass", "hidden.set_up()", "hidden.rate(a=2)", "LIMIT = 2":
            exec(change)
            print(call(read))
    """,
    "what a program does to the classes and objects of its modules by using them": """
        import units
        def use(weights): return units.Store().count(), given.weights == weights
        def keep(net): global given; given = net
        units.Store()
        with Pool(initializer=keep, initargs=(units.net,)) as pool: print(pool.submit(use, units.net.weights).result())
    """,
    "a list that has changed arrives as a whole": """
        class Account: balance = 100
        accounts = [Account() for _ in range(3)]
        for last in accounts: pass
        def charge(_):
            for one in accounts: one.balance -= 10
        def read(_): return tuple(one.balance for one in accounts)
        with Pool() as pool: list(pool.map(charge, range(8)))
        accounts[0].balance = 500
        with Pool() as pool: print(set(pool.map(read, range(8))))
    """,
    "what libraries have only once": """
        import http.client, random
        from dataclasses import MISSING, dataclass, field, fields
        from http.client import responses
        import numpy as np
        from scipy import stats
        @dataclass
        class Row:
            id: int
            tags: list = field(default_factory=list)
        def required(): return [one.name for one in fields(Row) if one.default is MISSING and one.default_factory is MISSING]
        noise = stats.norm()
        def trial(seed): np.random.seed(seed); return float(noise.rvs())
        def fetch(_): return http.client.OK.value
        def text(_): return responses.get(499)
        responses[499] = "closed"
        with Pool() as pool: print(call(required), list(pool.map(trial, (1, 1, 2))), set(pool.map(fetch, range(8))), set(pool.map(text, range(8))))
    """,
    "settings for code that is reached in other ways than by its name": """
        import far, ways
        ways.A = ways.B = ways.C = ways.D = far.F = 2
        def default(x=ways.MISSING): return x is ways.MISSING
        for f in lambda: ways.Model().run(), lambda: [f() for f in ways.SOLVERS.values()], lambda: ways.client.fetch(), lambda: ways.scale():
            def run(): return f()
            print(call(run))
        print(call(default))
    """,
    "settings for a function that imports them itself, or that a library holds": """
        import app.config, arrays
        app.config.RATE = arrays.RATE = 2
        def read():
            from app.config import RATE
            return RATE
        def scale(): return arrays.scale(1)
        print(call(read), call(scale))
    """,
    "a function that is replaced for a while": """
        import ways
        from unittest import mock
        def read(i): return ways.price()
        def prices():
            with Pool() as pool: return set(pool.map(read, range(8)))
        with mock.patch.object(ways, "price", lambda: 2): print(prices())
        print(prices())
    """,
    "a cache that an initializer has filled": """
        import ways
        ways.A = 2
        def load(): ways.model().append("trained")
        def use(): return ways.A, ways.model()
        with Pool(initializer=load) as pool: print(pool.submit(use).result())
    """,
    "settings after a reload": """
        import importlib, settings
        def read(i): return settings.rate, tuple(settings.names)
        for name, value in ("rate", 2), ("rate", 3), ("names", [4]):
            importlib.reload(settings)
            setattr(settings, name, value)
            with Pool() as pool: print(set(pool.map(read, range(8))))
    """,
    "classes of typing": """
        from typing import Generic, NamedTuple, Protocol, TypedDict, TypeVar
        T = TypeVar("T")
        class Point(NamedTuple):
            x: int
            y: int = 2
            def sum(self): return self.x + self.y
        class Row(TypedDict):
            x: int
        class Box(Generic[T]):
            def __init__(self, x): self.x = x
        class Numbers(Box[int]): pass
        class Sized(Protocol[T]):
            def size(self) -> T: ...
        def make(p): return Point(1), Point(1).sum(), p._replace(y=5)._asdict(), Row(x=1), Numbers(1).x, Sized.__name__
        print(call(make, Point(3, 4)), call(make, Point(3))[0].sum())
    """,
    "a result leaves the classes of the program as they are": """
        rate = 1
        class Shop:
            class Order:
                def total(self): return 100 * rate
        def make(): return Shop.Order()
        call(make)
        rate = 2
        print(Shop.Order().total())
    """,
    "calls of map share no arguments, and an error keeps none from running": """
        import functools, itertools, os
        def price(order, extra): order["total"] += extra; return order["total"]
        def variant(options, n): options["seed"] = n; return options
        def save(place, n):
            if n % 100 == 99: raise ValueError(n)
            os.mkdir(f"{place}/{n}")
        os.mkdir("saved")
        with Pool() as pool:
            print(sum(pool.map(price, itertools.repeat({"total": 1}), range(300))), list(pool.map(functools.partial(variant, {}), range(300))))
            pool.map(save, itertools.repeat(os.path.abspath("saved")), range(600))
        print(len(os.listdir("saved")))
    """,
    "code among the arguments has the settings of the program": """
        import decimal, functools, os, settings, work
        os.environ["MOOD"] = "good"
        decimal.getcontext().prec, settings.rate = 5, 19
        def third(a, b): return os.environ.get("MOOD"), str(decimal.Decimal(a) / b)
        def price(shop): return shop.price()
        def use(f): return f(2)
        print(call(price, work.Shop(2)), call(functools.partial(third, 1), 3), call(use, functools.partial(third, 1)), call(use, work.price))
    """,
    "calls of map share nothing inside of arguments and results": """
        import decimal, itertools
        row = {}
        class Model:
            def __init__(self): self.seen = []; self.note = self.seen.append
            def step(self, n): self.note(n); return len(self.seen)
        def fill(n): row["n"] = n; return row
        def model(n): return Model()
        with Pool() as pool:
            for _ in range(2): print(set(pool.map(Model().step, range(300))), sum(row["n"] for row in pool.map(fill, range(300))))
            print({type(one) is Model for one in pool.map(model, range(300))})
        decimal.getcontext().rounding = decimal.ROUND_HALF_UP
        print(call(round, decimal.Decimal("2.665"), 2))
    """,
    "threads of a call round as those of the program": """
        import concurrent.futures, decimal
        decimal.getcontext()
        decimal.DefaultContext.prec = 9
        def third():
            with concurrent.futures.ThreadPoolExecutor() as threads:
                return threads.submit(lambda: decimal.Decimal(1) / 3).result()
        print(call(third))
    """,
    "what an initializer sets stays": """
        import decimal
        def begin(): decimal.getcontext().prec = 4
        def third(): return str(decimal.Decimal(1) / 3)
        with Pool(1, initializer=begin) as pool: print(pool.submit(abs, 1).result(), pool.submit(third).result())
    """,
    "what an initializer sets in a class stays": """
        class Model:
            scale = 1
            def predict(self, x): return x * self.scale
            class Part:
                scale = 1
        def load(): Model.scale = Model.Part.scale = 10
        def plain(): return Model().predict(1)
        def given(one): return one.scale
        with Pool(1, initializer=load) as pool:
            print(pool.submit(plain).result(), list(pool.map(Model().predict, [1, 2])))
            print([pool.submit(given, one).result() for one in (Model(), Model.Part())], pool.submit(plain).result())
        Model.Part.scale = 2
        print(call(given, Model.Part()))
    """,
    "what an initializer seeds goes on from there": """
        import random, numpy.random
        own = random.Random()
        def begin(): random.seed(5); numpy.random.seed(5); own.seed(6)
        def draw(): return random.random(), numpy.random.rand(), own.random()
        with Pool(1, initializer=begin) as pool: print(pool.submit(draw).result())
        with Pool(1, initializer=random.seed, initargs=(7,)) as pool: print(pool.submit(draw).result()[0])
    """,
    "an exception with a name that is not UTF-8": """
        import os
        def check(name): raise ValueError(f"cannot read {name}")
        try: call(check, os.fsdecode(b"caf\\xe9"))
        except ValueError as error: print(ascii(error))
    """,
    "a default that only marks what is missing": """
        MISSING = object()
        def first(default=MISSING): return default is MISSING
        def last(default=MISSING): return default is MISSING
        class Shop:
            def has(self, default=MISSING): return default is MISSING
        def shop(): return Shop().has()
        with Pool() as pool: print([pool.submit(f).result() for f in (first, last, shop, first)])
    """,
    "classes that register when they are made": """
        fees = []
        class Fee:
            def __init_subclass__(cls, price, **rest): fees.append(cls); cls.price = price
        class Postage(Fee, price=5): pass
        class Packing(Fee, price=1): pass
        def prices(): return [fee.price for fee in fees]
        print(call(prices))
    """,
    "metaclasses that count": """
        import abc
        made, named = 0, []
        class Counting(abc.ABCMeta):
            def __new__(cls, name, bases, attributes, **options):
                global made
                made += 1
                return super().__new__(cls, name, bases, attributes)
            def __init__(cls, name, *_, **options): named.append(name)
        class Model(metaclass=Counting, table="models"):
            @abc.abstractmethod
            def get(self): pass
        class User(Model):
            def get(self): return made, named, type(self).__mro__[1] is Model, type(User) is Counting, isinstance(self, Model)
        def use(): return User().get()
        print(call(use), call(User().get), call(use))
    """,
    "classes with slots": """
        import dataclasses
        @dataclasses.dataclass(slots=True)
        class Point:
            x: int
            y: int = 0
        def shift(point):
            try: point.z = 1
            except AttributeError: return Point(point.x + 1)
        print(call(shift, Point(1)))
    """,
    "a long list changes in place": """
        weights = [0.0] * 1000
        def loss(): return weights[0]
        for step in range(3):
            weights[0] += 1
            print(call(loss))
    """,
    "arrays change in place": """
        import numpy as np
        small, large, flat = np.zeros(3), np.zeros((300, 300)), np.zeros((300, 300), order="F")
        def total(): return float(small.sum() + large.sum() + flat.sum())
        for array in small, large, flat:
            array[2] += 1
            print(call(total))
    """,
    "large values of imported modules change in place": """
        import tables
        from tables import words
        def use(): return tables.first(), words[0]
        for change in tables.numbers, tables.data, tables.words, tables.numbers:
            change[0] += 1
            print(call(tables.first), call(use))
    """,
    "what functions hold changes in place": """
        def made():
            inside = [0]
            def get(more=[0]): return inside[0], more[0], get.own, Class.own[0], Class().get()
            get.own = 0
            return get, inside
        class Class:
            own = [0]
            def get(self): return self.own[0]
        get, inside = made()
        def use(): return get()
        for change in (
            lambda: inside.append(inside.pop() + 1), lambda: get.__defaults__[0].append(get.__defaults__[0].pop() + 1),
            lambda: setattr(get, "own", 1), lambda: Class.own.append(Class.own.pop() + 1), lambda: setattr(Class, "get", lambda self: "new"),
        ):
            change()
            print(call(use))
    """,
    "objects change in place": """
        import functools
        class Model:
            def __init__(self): self.weights, self.key = [1] * 1000, negative
            def predict(self, x): return self.key(self.weights[0] * x)
        def negative(x): return -x
        model = Model()
        predict, double = model.predict, functools.partial(model.predict, 2)
        def use(x): return model.predict(x), predict(x), double()
        for _ in range(2):
            model.weights[0] += 1
            print(call(use, 1), call(predict, 1), call(double))
    """,
    "variables of imported modules change": """
        import functools, settings, work
        def use(): return work.price(1), settings.rate
        def mine(x): return "mine"
        for settings.rate in 2, 3:
            settings.options["add"] += 10
            settings.names.append("x" * settings.rate)
            print(call(work.price, 1), call(use), call(functools.partial(work.price, 1)), call(work.Shop(2).price))
        work.price = mine
        print(call(use))
    """,
    "variables that are imported by name": """
        import os
        from os import environ
        from settings import nothing, options
        from work import engine, is_nothing, price
        def use():
            options["add"] += 5
            environ["ADD"] = "5"
            return price(1)[0], is_nothing(nothing), os.getenv("ADD"), engine.count() > 0
        for options["add"] in 0, 100:
            print(call(use))
    """,
    "a variable with the name of its module": """
        import box
        def use(x): return box.double(x)
        box.box.items["new"] = 1
        print(call(box.double, 1), call(use, 2))
    """,
    "functions and classes that are found in a register": """
        import work
        class Base:
            known = {}
            def __init_subclass__(cls): Base.known[cls.__name__] = cls
        class Sub(Base):
            def get(self): return rate
        def use(name): return Base.known[name]().get()
        @work.on
        def get(): return rate
        for rate in 1, 2, 3: print(call(use, "Sub"), call(work.fire, "get"))
    """,
    "cached properties": """
        import functools
        class Circle:
            def __init__(self, r): self.r = r
            @functools.cached_property
            def area(self): return 3 * self.r**2
        def use(circle): return circle, circle.area
        circle, area = call(use, Circle(2))
        print(type(circle) is Circle, area, vars(circle))
    """,
    "in a process that was started": """
        import multiprocessing
        class Point:
            def __init__(self, x): self.x = x
        def scaled(point): return Point(point.x * rate)
        def child():
            global rate
            for rate in 2, 3:
                point = call(scaled, Point(5))
                print(type(point) is Point, point.x, flush=True)
        if __name__ == "__main__":
            process = multiprocessing.get_context("spawn").Process(target=child)
            process.start()
            process.join()
    """,
    "a module is reloaded": """
        import importlib, work
        from work import price
        def use(): return work.new(), price(1)
        for n in 1, 10:
            with open(work.__file__, "a") as file: file.write(f"\\ndef new(): return {n}\\n")
            importlib.reload(work)
            print(call(use), call(work.new))
    """,
    "functions with caches": """
        import functools, settings
        @functools.cache
        def price(x): return x * rate * settings.rate
        class Shop:
            @functools.cache
            def price(self, x): return x * rate
        def use(x): return price(x), Shop.price(None, x)
        for rate in 2, 3: print(call(use, 1), call(price, 1))
        settings.rate = 5
        print(call(use, 1))
    """,
    "the time zone": """
        import datetime, os, time
        day = datetime.datetime(2026, 7, 1, 12)
        def zone(): return day.timestamp(), time.tzname, time.strftime("%Z", time.localtime(0))
        for name in None, "Europe/Berlin", "America/New_York", "XYZ-3":
            if name: os.environ["TZ"] = name
            time.tzset()
            print(call(zone))
    """,
    "the environment": """
        import os, pathlib
        names = ["WORDS"]
        os.environ["WORDS"] = "ä b"
        def read(): return [os.environ.get(name) for name in names], os.getenv("RATE"), pathlib.Path.home(), os.path.expanduser("~")
        for os.environ["RATE"] in "1", "2":
            print(call(read))
        del os.environ["RATE"]
        print(call(read))
    """,
    "settings of the process": """
        import decimal, locale, os, tempfile, warnings
        import numpy as np
        def mode():
            with tempfile.TemporaryDirectory() as place:
                os.mkdir(place + "/x")
                return oct(os.stat(place + "/x").st_mode)
        class Old(UserWarning): pass
        def warn():
            try: warnings.warn("old", Old)
            except Old: return "raised"
        def divide():
            import numpy
            try: return numpy.ones(1) / 0
            except FloatingPointError: return "raised"
        def show():
            third = decimal.Decimal(1) / 3, str(np.ones(1) / 3), divide()
            return third, sys.getrecursionlimit(), locale.setlocale(locale.LC_COLLATE), locale.getpreferredencoding(), mode(), warn()
        warnings.simplefilter("ignore")
        print(call(show))
        decimal.getcontext().prec = 50
        np.set_printoptions(precision=3)
        np.seterr(all="raise")
        sys.setrecursionlimit(5000)
        locale.setlocale(locale.LC_COLLATE, "C.UTF-8")
        os.umask(0o027)
        warnings.simplefilter("error", Old)
        print(call(show))
    """,
    "the main program": """
        import collections, dataclasses, enum, pickle
        class Colour(enum.Enum): RED = 1
        class Mine(Exception): pass
        @dataclasses.dataclass
        class Point: x: int
        Pair = collections.namedtuple("Pair", "a b")
        def fail(): raise Mine("no")
        def check(colour, point, pair):
            try: fail()
            except Mine as error: caught = str(error)
            same = colour is Colour.RED, point == Point(1), isinstance(pair, Pair), pickle.loads(pickle.dumps(check)) is check
            return caught, same, __name__, sys.argv[2:], colour, Point(2), pair
        result = call(check, Colour.RED, Point(1), Pair(1, 2))
        print(result, result[4] is Colour.RED, result[5] == Point(2), type(result[6]) is Pair)
        try: call(fail)
        except Mine as error: print(error)
    """,
    "settings of one call are not those of the next": """
        import decimal, numpy
        def third(x): return x / 3
        def short(a): return numpy.array2string(a)
        with Pool(1) as pool:
            pool.submit(abs, 1).result()
            with numpy.printoptions(precision=1): pool.submit(short, numpy.ones(1)).result()
            print(pool.submit(str, numpy.array([3.14159])).result(), pool.submit(third, decimal.Decimal(1)).result())
            with decimal.localcontext() as rough:
                rough.prec = 3
                pool.submit(abs, decimal.Decimal(1)).result()
            print(pool.submit(third, decimal.Decimal(1)).result())
    """,
    "an import does not undo what the program has set since": """
        import decimal, os, warnings, sets
        decimal.getcontext().prec, os.environ["STAGE"] = 12, "prod"
        warnings.simplefilter("always")
        print(call(sets.look))
    """,
    "a variable that led to the files of a module": """
        import os, sets
        os.environ["FILES"] = "/srv"
        print(call(sets.look))
    """,
    "an import does not fail because the program has become strict since": """
        import numpy, warnings, warns
        warnings.simplefilter("error"), numpy.seterr(all="raise")
        print(call(warns.log))
    """,
    "logging as a module and an initializer have set it up": """
        import captures, logging, warnings
        logging.getLogger("app").setLevel("INFO")
        def prepare(): logging.getLogger("app").setLevel("DEBUG")
        def look(): return captures.N, warnings.showwarning.__module__, logging.getLogger("app").level
        with Pool(initializer=prepare) as pool: print(pool.submit(look).result(), call(look))
    """,
    "a module that a test has taken away": """
        import plans
        from unittest import mock
        with mock.patch.dict(sys.modules, {"plans": None}): import far
        print(call(abs, far.far()))
    """,
    "an import does not undo what an initializer has set": """
        import os, random, sets
        def prepare(): random.seed(1); os.environ["STAGE"] = "gpu"
        def later():
            from sets import is_first
            return is_first()
        with Pool(1, initializer=prepare) as pool: print(pool.submit(sets.is_first).result(), pool.submit(sets.look).result())
        with Pool(1, initializer=int) as pool: print(pool.submit(later).result())
    """,
    "what was set before filch was imported": """
        import plans
        from plans import names
        def look(): return plans.rate, plans.names, names
        print(call(look))
    """,
    "variables that a text names, as in `df.query`": """
        limit = 1
        def query(text): return sys._getframe(1).f_globals[text[1:]]
        def first(): return query("@limit")
        def second(): return limit
        with Pool(1) as pool: print(pool.submit(first).result(), pool.submit(second).result())
        limit = 2
        print(call(first))
    """,
    "texts have the same hash everywhere": """
        import time
        def place(word): time.sleep(0.01); return hash(word)
        with Pool(2) as pool: print(len(set(pool.map(place, ["word"] * 50, chunksize=1))))
    """,
    "closures that share a variable": """
        def make():
            scale = 1
            def configure(value):
                nonlocal scale, late
                scale = late = value
            def apply(n): return apply(n - 1) + scale if n else 0
            def read():
                try: return late
                except NameError: return "empty"
            return configure, apply, read
            late = None
        configure, apply, read = make()
        def use(): return apply(2), read()
        def both(): configure(5); return use()
        def anew():
            first, second, _ = make()
            first(7)
            return second(1)
        with Pool(1, initializer=configure, initargs=(10,)) as pool: print(pool.submit(use).result())
        print(call(use), call(both), call(anew))
        configure(3)
        print(call(use))
        configure, apply, read = make()
        print(call(use), call(both))
    """,
    "the order of the attributes of a class": """
        class Base: height = 10
        class Weights(Base):
            width, height = 1, 10
            def strip(self): pass
            age = 100
        def names(): return [name for name in vars(Weights) if not name.startswith("_")]
        print(call(names))
    """,
    "enumerations with attributes and aliases": """
        import enum
        class Measure(enum.Enum):
            def __init__(self, factor, label): self.factor = factor
        class Unit(Measure):
            KM = KILOMETRE = 1000, "km"
            M = 1, "m"
        Unit.KM.smaller = Unit.M
        class Code(str, enum.Enum):
            def __new__(cls, text, number, other):
                self = str.__new__(cls, text)
                self._value_, cls._value2member_map_[other] = number, self
                return self
            OK = "fine", 200, 204
        class Level(enum.IntEnum): WARNING = WARN = 30
        class Mode(enum.Flag): NONE, R, W, RW = 0, 1, 2, 3
        def look(unit):
            names = [list(one.__members__) for one in (Unit, Level, Mode)]
            return unit.factor, unit.smaller, Unit.KILOMETRE, Code(204).value, Code.OK.upper(), Level.WARN + 1, ~Mode.R, Mode.R | Mode.W, list(Mode), names
        def same(x): return x
        print(call(look, Unit.KM), call(look, Unit.KM)[1] is Unit.M, [call(same, x) is x for x in (Code.OK, Level.WARN, Mode.RW, Mode.NONE)])
    """,
    "a cached function that calls itself deeply": """
        import functools
        @functools.cache
        def depth(n): return n and depth(n - 1) + 1
        print(call(depth, 400))
    """,
    "a default whose variable was swapped and restored": """
        FIRST = CONFIG = {"rate": 1}
        def is_usual(a=CONFIG, *, b=CONFIG): return a is CONFIG, b is CONFIG
        for CONFIG in FIRST, {"rate": 3}, FIRST: print([call(is_usual) for _ in range(4)])
    """,
    "a default that is the object of a variable": """
        class NotGiven: pass
        NOT_GIVEN, TABLE, OTHER = NotGiven(), {}, {}
        def load():
            global OTHER
            TABLE["a"], OTHER = 1, {"a": 2}
        def price(x=NOT_GIVEN): return x is NOT_GIVEN
        def tax(*, x=NOT_GIVEN): return x is NOT_GIVEN
        def look(table=TABLE, other=OTHER): return table, TABLE, other, OTHER
        with Pool(1, initializer=load) as pool: print([pool.submit(f).result() for f in (price, tax, look) * 4])
    """,
    "an enumeration of values whose class names it": """
        import dataclasses, enum
        @dataclasses.dataclass(frozen=True)
        class Point:
            x: int
            def around(self): return [Point(self.x + way.value.x) for way in Way]
        class Way(enum.Enum): LEFT, RIGHT, BACK = Point(-1), Point(1), Point(-1)
        def look(): return Point(0).around(), Way(Point(-1)), Way.BACK is Way.LEFT
        print(call(look))
    """,
    "a text file whose first line was read": """
        import tempfile
        with tempfile.NamedTemporaryFile(buffering=0) as made:
            made.write("größe,€\\r\\n123456\\r\\n".encode())
            table = open(made.name, encoding="utf-8")
        table.readline()
        def rest(): return table.read()
        print(call(rest))
    """,
    "a working directory that is gone": """
        import os, tempfile
        with tempfile.TemporaryDirectory() as place: os.chdir(place)
        def one(): return 1
        print(call(one))
    """,
    "proxies in a module": """
        import proxies
        from proxies import price
        def total(x): return price(x)
        print(call(total, 1))
        proxies.RATE = 10
        print(call(total, 1))
    """,
    "proxies in the script": """
        import proxies
        @proxies.cents
        def price(n): return price(n - 1) if n else BASE
        class Cart:
            @proxies.cents
            def total(self): return BASE
            @proxies.cents
            @classmethod
            def least(cls): return 1
        def look(): return price(1), Cart().total(), Cart.least()
        for BASE, proxies.RATE in (1, 100), (2, 100), (2, 10): print(call(look), call(Cart).total())
    """,
    "a generator that its library seeds": """
        from faker import Faker
        fake = Faker()
        def name(seed): Faker.seed(seed); return fake.name()
        print([call(name, seed) for seed in (1, 2, 1)])
        def next_name(): return fake.name()
        with Pool(1, initializer=Faker.seed, initargs=(7,)) as pool: print(pool.submit(next_name).result())
    """,
    "a process whose name is no UTF-8": """
        with open("/proc/self/comm", "wb") as file: file.write("обработка.py".encode())
        print(call(abs, -1))
    """,
    "enumerations of dates, and with members that are called as attributes are": """
        import datetime, enum
        class Column(enum.Enum): name, value = "n", "v"
        class Holiday(datetime.date, enum.Enum): NEW_YEAR = 2020, 1, 1
        def look(x): return x, x.name, x.value, list(type(x))
        print([call(look, x) for x in (Column.name, Column.value, Holiday.NEW_YEAR)])
    """,
    "a pool after all others has nothing that functions have left": """
        import early
        first_pool.shutdown()
        with_own_workers = Pool(initializer=int)
        model, cache, early.loaded = None, {}, None
        def use(name):
            global model
            model, early.loaded = model or name, early.loaded or name
            return model, early.loaded, cache.setdefault("name", name)
        print([call(use, name) for name in "abc"])
    """,
    "submodules that only inner code names": """
        import urllib.request, xml.etree.ElementTree
        def hosts(all): return [urllib.request.Request(one).host for one in all], (lambda: xml.etree.ElementTree.XML("<a/>").tag)()
        print(call(hosts, ["http://a/b"]))
        import xml.dom.minidom
        def tag():
            import xml
            return xml.dom.minidom.parseString("<a/>").firstChild.tagName
        print(call(tag))
    """,
    "a PATH that the program has changed": """
        import os
        def path(): return os.environ["PATH"]
        first = os.environ["PATH"]
        os.environ["PATH"] = "/opt/mine:" + first
        print(call(path) == path())
        os.environ["PATH"] = first
        print("/opt/mine" in call(path))
    """,
    "processes that functions start": """
        import multiprocessing
        from concurrent.futures import ProcessPoolExecutor
        rate = 3
        class Point:
            def __init__(self, x): self.x = x * rate
            def __repr__(self): return f"Point({self.x})"
        def make(x): return Point(x)
        def start(how):
            context = multiprocessing.get_context(how)
            with context.Pool(2) as pool: first = pool.map(make, range(3))
            with ProcessPoolExecutor(2, mp_context=context) as pool: return first, list(pool.map(make, range(3)))
        if __name__ == "__main__":
            for how in "fork", "spawn", "forkserver":
                print(call(start, how))
    """,
    "what an initializer puts into classes that the program changes elsewhere, or that have no name": """
        def make():
            class Made: table, scale = {}, 1
            return Made
        import collections, threading
        Settings, lock = make(), threading.Lock()
        class Store: name = None
        class Job:
            count, table, factor, store, lock = 0, {}, 1, Store(), threading.Lock()
            counts = collections.defaultdict(lambda: 0)
            def __init__(self): Job.count += 1
        def load():
            with lock: Job.table["a"] = Settings.table["a"] = Job.factor = Settings.scale = Job.store.name = Job.counts[1] = 10
        def look(job): return Job.store.name, Job.counts[1], Job.table, Job.factor, Settings.table, Settings.scale
        with Pool(1, initializer=load) as pool:
            print([pool.submit(look, Job()).result() for _ in range(3)])
    """,
    "a cache of a class that the program empties, and parts of a class that are the same object": """
        class Missing: pass
        class Pricing:
            rate, cache, UNSET = 0, {}, Missing()
            all = [UNSET]
            def price(self, default=UNSET): return self.cache.setdefault(10, 10 * self.rate), default is self.UNSET, self.UNSET in self.all
        def price(): return Pricing().price()
        for rate in 1, 2, 3, 4:
            Pricing.rate, Pricing.cache = rate, None
            Pricing.cache = {}
            print([call(price) if sys.argv[1] == "fork" else first_pool.submit(price).result() for _ in range(3)])
    """,
    "processes have the settings of the program, and random numbers of their own": """
        import decimal, multiprocessing, random, settings, work
        decimal.getcontext().prec, settings.rate, settings.options["add"], generator = 5, 3, 1, random.Random()
        def look(): return str(decimal.Decimal(1) / 3), work.price(2)
        def child(queue): queue.put((look(), generator.random()))
        def start():
            spawn = multiprocessing.get_context("spawn")
            queue = spawn.Queue()
            for _ in range(2): spawn.Process(target=child, args=(queue,)).start()
            (seen, first), (_, second) = queue.get(), queue.get()
            return seen, first != second
        if __name__ == "__main__":
            print(call(start))
    """,
    "functions among the arguments and inner classes go on to further processes": """
        import dataclasses, multiprocessing
        class Model:
            @dataclasses.dataclass
            class Options: rate: int
        def square(x): return repr(Model.Options(x.rate**2))
        def run(function):
            with multiprocessing.Pool(1) as pool: return pool.map(function, [Model.Options(3)])
        with Pool(1) as pool: print([pool.submit(run, square).result() for _ in range(5)])
    """,
    "a process that a function forks, and that ends by itself": """
        import os
        def fork(code):
            if not (child := os.fork()):
                if sys.argv[1] == "fork": os._exit(code)
                return sys.exit(code) if code else "of the child"
            return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        with Pool(1) as pool:
            print([pool.submit(fork, code).result() for code in (3, 0, 4)], list(pool.map(fork, [5, 0, 6], chunksize=3)))
    """,
    "processes that need a cache, a lock, or what they cannot have": """
        import functools, multiprocessing, sqlite3, threading
        lock, own, db = threading.Lock(), threading.local(), None
        @functools.lru_cache
        def cached(x): return x * x
        @functools.singledispatch
        def kind(x): return "any"
        kind.register(int, lambda x: "int")
        def locked(x):
            with lock: own.x = cached(x); return own.x, kind(x)
        def ask(x): return db and db.execute("select 1").fetchone()
        def connect(): global db; db = db or sqlite3.connect(":memory:")
        def start():
            global db
            with multiprocessing.get_context("spawn").Pool(1) as pool: print(pool.map(cached, [2]), pool.map(locked, [3]))
            db = sqlite3.connect(":memory:")
            with multiprocessing.get_context("spawn").Pool(1) as pool: print(pool.map(ask, [1]))
            with multiprocessing.get_context("spawn").Pool(1, connect) as pool: return pool.map(ask, [1])
        if __name__ == "__main__":
            print(call(start))
    """,
    "new types, and properties of a subclass": """
        import dataclasses, typing
        UserId = typing.NewType("UserId", int)
        class classproperty(property):
            def __get__(self, _, cls): return self.fget(cls)
        @dataclasses.dataclass
        class User:
            id: UserId
            friends: list[UserId]
            @classproperty
            def table(cls): return User.__name__.lower()
        P = typing.ParamSpec("P")
        def after(n: UserId, *_: P.args) -> User: return User(UserId(n + 1), [User.table, repr(UserId)])
        def is_it(kind): return kind is UserId
        print(call(after, 1), call(is_it, UserId))
    """,
    "a compiled module of the user": """
        import importlib.util, shutil
        if spec := importlib.util.find_spec("wrapt._wrappers"):
            shutil.copy(spec.origin, ".")
            import _wrappers
            def look(): return _wrappers.ObjectProxy(1) + 1
            print(call(look))
    """,
    "packages in a further site-packages": """
        import pathlib
        place = pathlib.Path("lib/site-packages").absolute()
        place.mkdir(parents=True), (place / "loaded.py").write_text("N = 3"), sys.path.append(str(place))
        (place / "colorsys.py").touch()
        import colorsys, loaded
        def look(): return loaded.N, colorsys.ONE_THIRD
        print(call(look))
    """,
    "files in memory, the arguments of the program, and generators that a generator makes": """
        import io, numpy
        text, data, generator = io.StringIO("a"), io.BytesIO(b"a"), numpy.random.default_rng(1)
        def look(): return text.getvalue(), data.getvalue()
        def last(): return sys.argv[-1]
        def child(_): return generator.spawn(1)[0].random()
        for word in "one", "two":
            text.write(word), data.write(word.encode()), sys.argv.append(word)
            print([call(f) if sys.argv[1] == "fork" else first_pool.submit(f).result() for f in (look, last)])
        print(sys.argv[1] == "fork" or len({call(child, n) for n in range(4)}) == 4)
    """,
}


class Programs(test_same.Ways):
    def test_programs_print_the_same_in_all_three_ways(self):
        for name, text in PROGRAMS.items():
            self.compare(name, text)
        self.compare("without assertions", "def check(): assert False, 'on'\nprint(call(check))", "-O", "-bb")
