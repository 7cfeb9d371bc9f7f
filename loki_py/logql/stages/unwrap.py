"""`| unwrap`: convert a label's value to the sample value of a metric query."""

from collections.abc import Callable

import numpy as np
import polars as pl

from loki_py.base.time_units import NS_PER_S
from loki_py.logql.ast import Unwrap, UnwrapConversion
from loki_py.logql.exec.frame import EMPTY, Frame, true_in
from loki_py.logql.stages.conversions import (
    Converted,
    durations_ns_of,
    floats_of,
    sizes_of,
)
from loki_py.logql.stages.label_filter import names_of, test_of
from loki_py.model.results import Floats

SAMPLE_ERROR = "SampleExtractionErr"


def _seconds_of(strings: pl.Series) -> Converted:
    converted = durations_ns_of(strings)
    return Converted(converted.values / NS_PER_S, converted.bad, converted.details)


_CONVERSIONS: dict[UnwrapConversion | None, Callable[[pl.Series], Converted]] = {
    None: floats_of,
    UnwrapConversion.BYTES: sizes_of,
    UnwrapConversion.DURATION: _seconds_of,
    UnwrapConversion.DURATION_SECONDS: _seconds_of,
}


def unwrapped(
    unwrap: Unwrap, convert: Callable[[pl.Series], Converted] | None = None
) -> tuple[Callable[[Frame], Floats], frozenset[str]]:
    """Return a function that extracts a frame's samples, and the labels it reads.

    The function drops the rows that lack the label.

    Args:
        convert: replaces the unwrap's own conversion.
    """
    convert = convert or _CONVERSIONS[unwrap.conversion]
    filters = [test_of(one) for one in unwrap.filters]
    reads = frozenset({unwrap.label}).union(*map(names_of, unwrap.filters))

    def samples(frame: Frame) -> Floats:
        strings = frame.value(unwrap.label)
        if strings is None:
            frame.filter(np.zeros(len(frame), dtype=np.bool_))
            return np.zeros(0)
        present = true_in(strings != EMPTY)
        if not present.all():
            frame.filter(present)
            strings = strings.filter(pl.Series(present))
        converted = convert(strings)
        values = converted.values
        if converted.details is not None:
            frame.set_error(converted.bad, SAMPLE_ERROR, converted.details)
            values = np.where(converted.bad, 0.0, values)
        for test in filters:
            passed = test(frame, np.ones(len(frame), dtype=np.bool_))
            frame.filter(passed)
            values = values[passed]
        return values

    return samples, reads
