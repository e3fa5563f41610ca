"""Pickles the tables of polars and pyarrow without copies that their own pickles make."""

from __future__ import annotations

import copyreg
import functools
import io
import pickle
import sys
from collections.abc import Callable
from typing import Any

#: Bytes from which on a copy matters.
_LARGE = 1 << 16


def reducers() -> dict[type, Callable[[Any], tuple]]:
    """Returns how to pickle the types of those of them that are imported."""
    polars, arrow = sys.modules.get("polars"), sys.modules.get("pyarrow")
    return _reducers(getattr(polars, "DataFrame", None), getattr(polars, "Series", None), getattr(arrow, "Array", None))


@functools.lru_cache(maxsize=1)
def _reducers(frame: type | None, series: type | None, array: type | None) -> dict[type, Callable[[Any], tuple]]:
    arrays = [array] if array else []
    for kind in arrays:
        arrays += kind.__subclasses__()
    return dict.fromkeys(arrays, _reduce_array) | ({frame: _reduce_frame, series: _reduce_series} if frame and series else {})


def dumps(value: Any, protocol: int, buffer_callback: Any) -> bytes:
    """Does what `pickle.dumps` does, with `reducers`."""
    with io.BytesIO() as file:
        pickler = pickle.Pickler(file, protocol, buffer_callback=buffer_callback)
        pickler.dispatch_table = copyreg.dispatch_table | reducers()
        pickler.dump(value)
        return file.getvalue()


def _reduce_array(array: Any) -> tuple:
    """A slice of pyarrow would take along all that it was cut from."""
    import pyarrow

    whole = array.get_total_buffer_size()
    try:
        return (pyarrow.concat_arrays([array]) if whole > _LARGE and whole > 1.25 * array.nbytes else array).__reduce__()
    except pyarrow.ArrowException:  # It cannot do that for this type.
        return array.__reduce__()


def _reduce_frame(frame: Any) -> tuple:
    return (type(frame), (frame.to_dict(),)) if frame.estimated_size() >= _LARGE else frame.__reduce_ex__(2)


def _reduce_series(series: Any) -> tuple:
    """Numbers are used where they are. All else is copied once more, by polars."""
    import polars

    plain = [getattr(polars, f"{kind}{bits}") for kind in ("Int", "UInt") for bits in (8, 16, 32, 64)] + [polars.Float32, polars.Float64]
    if series.dtype in plain and not series.null_count():
        try:
            values = series.to_numpy()  # Only its memory travels, so it may be read-only.
            return numbers, (series.name, series.dtype, pickle.PickleBuffer(memoryview(values)), values.dtype.char, series.flags)
        except ImportError:
            pass
    return other, (pickle.PickleBuffer(series.__getstate__()),)


def numbers(name: str, dtype: Any, data: Any, code: str, flags: dict[str, bool]) -> Any:
    """Returns a series of polars."""
    import polars

    try:
        from numpy import frombuffer
    except ImportError:
        series = polars.Series(name, memoryview(data).cast("B").cast(code).tolist(), dtype)
    else:
        series = polars.Series(name, frombuffer(data, code), dtype)
    return series.set_sorted(descending=flags["SORTED_DESC"]) if flags["SORTED_ASC"] or flags["SORTED_DESC"] else series


def other(state: Any) -> Any:
    """Returns a series of polars from what its own pickle has."""
    import polars

    series = polars.Series()
    series.__setstate__(bytes(state))
    return series
