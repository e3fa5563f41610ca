"""Pickles results, and classes of the program by themselves. It travels beside the worker.

A result has the *definitions* of its classes in pickles of their own, which are read only by a process that lacks them. And where a class leads to its own
instances, as when a method names a set of them, a *draft* without these comes first: pickle needs `__hash__` and `__setstate__` to make them.
"""

import io
import operator
import pickle
import sys
import types
from collections.abc import MutableMapping, MutableSequence, MutableSet

import filch_main
from cloudpickle import cloudpickle

# As for `filch_main`.
sys.modules[__name__] = sys.modules.setdefault("filch_classes", sys.modules[__name__])
__name__ = "filch_classes"

#: Methods with which a class says how pickle calls it, and all those that decide how pickle makes its instances.
CALLS = ("__reduce__", "__reduce_ex__", "__getnewargs__", "__getnewargs_ex__")
HOOKS = (*CALLS, "__hash__", "__setstate__")


class Unfinished:
    """The classes whose attributes a pickler is writing."""

    def __init__(self) -> None:
        #: By their `id`, those that have `HOOKS` and no draft yet.
        self.classes: dict = {}
        #: The `id` of each class that has been one of them, or is in a draft.
        self.seen: set = set()

    def begin(self, cls: type, reduced: tuple) -> tuple:
        """Notes that a class is reduced to this. Returns what is pickled for it."""
        own = [base for base in cls.__mro__ if base.__module__ not in ("builtins", "enum")]
        if id(cls) in self.seen or not any(vars(base).get(name) for base in own for name in HOOKS):
            return reduced
        self.classes[id(cls)] = cls
        self.seen.add(id(cls))
        return *reduced[:2], Nth(0, reduced[2], End(self.classes, id(cls))), *reduced[3:]

    def bases_of(self, kind: type) -> list:
        """Returns those from which a type inherits, itself included."""
        return [base for base in kind.__mro__ if id(base) in self.classes]

    def after_draft(self, value) -> "tuple | None":
        """Reduces the first instance of one of them, so that it comes after a draft."""
        bases = self.classes and self.bases_of(type(value))
        if not bases:
            return None
        pickler = Alone(is_draft=True)
        draft = Draft(b"".join(pickler.add(type(value))))
        for key in {*map(id, bases), *(pickler.unfinished.seen if draft else ())}:
            self.classes.pop(key, None)
            self.seen.add(key)
        return Nth(1, draft, value).__reduce__()


class Nth:
    """Stands for one of some values, all of which are unpickled."""

    def __init__(self, index: int, *values):
        self.index, self.values = index, values

    def __reduce__(self) -> tuple:
        return operator.getitem, (self.values, self.index)


class End:
    """Removes a key from a dictionary when it is pickled."""

    def __init__(self, entries: dict, key):
        self.entries, self.key = entries, key

    def __reduce__(self) -> tuple:
        self.entries.pop(self.key, None)
        return int, ()


class Draft(bytes):
    """A pickle that is read for its effect."""

    def __reduce__(self) -> tuple:
        return filch_main.optional, (bytes(self),)


def settle_draft(cls: type, state: tuple) -> None:
    """Gives a new class the attributes of a draft, until its own ones come."""
    if cls in filch_main.unsettled:
        found, *others = state
        # A forked process would call neither of these, and they may not be meant for pickle.
        unasked = ["__getattr__"] + ["__new__"] * found.keys().isdisjoint(CALLS)
        found = {key: value for key, value in found.items() if key not in unasked}
        if getattr(found.get("__setstate__"), "__module__", None) == cls.__module__:
            found["__setstate__"] = postponing(cls, found["__setstate__"])
        filch_main.fill(cls, (found, *others))


def postponing(cls: type, of_draft):
    """Returns a `__setstate__` that sets plain attributes, and leaves the rest to the real one: that of a draft has only copies of the variables."""

    def set_state(one, state) -> None:
        if type(state) is not dict or not hasattr(one, "__dict__"):
            return of_draft(one, state)
        vars(one).update(state)
        # Else these are all that it has, as in a forked process.
        if any(name in vars(base) for base in type(one).__mro__[:-1] for name in ("__getstate__", *CALLS)):
            filch_main.postponed.setdefault(cls, []).append((one, state))

    return set_state


def defined(where: tuple, tracked: str, definitions: tuple) -> type:
    """Returns a class of a result: the one that is here, else a copy from the last of the definitions."""
    found = filch_main.known_class(where, tracked)
    if found is not None:
        return found
    if not definitions:
        raise pickle.UnpicklingError("this process lacks the class %s of %s, which cannot be pickled" % where[::-1])
    reader = pickle.Unpickler(io.BytesIO(b"".join(definitions)))
    return [reader.load() for _ in definitions][-1]


class Results(cloudpickle.Pickler):
    """Pickles results."""

    def __init__(self, file, protocol=None, buffer_callback=None, first=None):
        """`first` may reduce a value in another way; it also gets the types that this reduces itself. With it, all code travels whole."""
        if protocol == 5 and "filch_worker" in sys.modules and sys.modules["filch_worker"].has_frames():
            from filch._frames import reducers

            self.dispatch_table = cloudpickle.Pickler.dispatch_table.new_child(reducers())
        super().__init__(file, protocol, buffer_callback)
        self.first, self.unfinished, self.definitions = first, Unfinished(), None

    def reducer_override(self, obj):
        if reduced := self.of_instance(obj) or self.first and self.first(obj, self.dispatch_table):
            return reduced
        reduced = filch_main.of_enumeration(obj) or super().reducer_override(obj)
        settle = reduced[-1] if isinstance(reduced, tuple) else None
        if settle is cloudpickle._class_setstate:
            return self.of_class(obj, reduced)
        return self.of_function(obj, reduced) if settle is cloudpickle._function_setstate else reduced

    def _function_getnewargs(self, func):
        return filch_main.sharing(self, func, super()._function_getnewargs(func))

    def of_instance(self, value) -> "tuple | None":
        """Reduces a value, unless pickle can do that."""
        if filch_main.is_read_only(value):
            return filch_main.writable(value)
        return filch_main.of_sentinel(value) or filch_main.of_lazy_import(value) or self.unfinished.after_draft(value)

    def of_class(self, cls: type, reduced: tuple) -> tuple:
        """Reduces a class that travels by value, from what cloudpickle makes of it."""
        if where := not self.first and filch_main.address(cls):
            return defined, (where, reduced[1][-2], self.define(cls))
        whole = filch_main.begun, filch_main.beginning(cls, reduced), filch_main.attributes(cls, reduced), None, None, filch_main.settle_returned
        return self.unfinished.begin(cls, whole)

    def define(self, cls: type) -> tuple:
        """Returns the definition of a class, behind those to which it may refer."""
        self.definitions = self.definitions or Alone()
        if found := self.definitions.add(cls):
            return found
        self.definitions = None
        return Alone(is_partial=True).add(cls)

    def of_function(self, function, reduced: tuple) -> tuple:
        """Reduces a function that travels by value, from what cloudpickle makes of it."""
        if where := not self.first and filch_main.address(function):
            return filch_main.returned_function, (where, reduced[0], *reduced[1]), reduced[2], None, None, filch_main.settle_returned_function
        slots, codes = reduced[2][1], [function.__code__]
        for code in codes if self.first else ():  # cloudpickle misses `xml.etree` in comprehensions, lambdas and inner functions.
            codes += [one for one in code.co_consts if type(one) is type(code)]
            slots["_cloudpickle_submodules"] += cloudpickle._find_imported_submodules(code, slots["__globals__"].values())
        return reduced


class Alone(Results):
    """Pickles definitions or drafts."""

    def __init__(self, is_draft: bool = False, is_partial: bool = False):
        """`is_partial`: whether variables and attributes that cannot be pickled are left out, as they are in a draft."""
        self.file, self.pickles, self.is_draft, self.is_partial = io.BytesIO(), [], is_draft, is_partial or is_draft
        super().__init__(self.file, 5)

    def add(self, cls: type) -> tuple:
        """Pickles a class, and returns all pickles so far. If that fails it returns none, and is of no further use."""
        try:
            self.dump(cls)
        except Exception:
            return ()
        self.pickles.append(self.file.getvalue())
        self.file.truncate(self.file.seek(0))
        return tuple(self.pickles)

    def of_instance(self, value):
        if make := self.is_partial and filch_main.local().get(type(value)):
            return make, ()
        return filch_main.of_wrapper(value) or filch_main.of_declaration(value) or (None if self.is_draft else super().of_instance(value)) or filch_main.of_finalized(value)

    def of_class(self, cls, reduced):
        begin, (found, *others) = filch_main.beginning(cls, reduced), filch_main.attributes(cls, reduced)
        where = not self.is_draft and filch_main.address(cls)
        begin = (filch_main.returned_class, (where, *begin)) if where else (filch_main.begun, begin)
        reduced = self.unfinished.begin(cls, (*begin, (found, *others), None, None, settle_draft if self.is_draft else filch_main.settle_returned))
        self.thin_out(found)
        return reduced

    def of_function(self, function, reduced):
        self.thin_out(reduced[2][1]["__globals__"])
        return reduced if self.is_draft else super().of_function(function, reduced)

    def thin_out(self, values: dict) -> None:
        """Removes what is left out, and from a draft the instances for which it is. A register of these stays, empty."""
        for name, value in list(values.items()) * self.is_partial:
            if name.endswith("__") or issubclass(type(value), (type, types.FunctionType, types.ModuleType, *filch_main.local())):
                continue
            try:
                code = filch_main.freeze(value, types.SimpleNamespace(write=lambda _: None), is_argument=True)
            except Exception:
                del values[name]
                continue
            if self.is_draft and any(isinstance(one, type) and self.unfinished.bases_of(one) for one in code):
                values[name] = emptied(value)


def emptied(value):
    """Returns an empty copy of a container of the standard library, else `None`."""
    if type(value).__module__ not in sys.stdlib_module_names or not isinstance(value, (MutableMapping, MutableSequence, MutableSet)):
        return None
    return type(value)(value.default_factory) if hasattr(value, "default_factory") else type(value)()
