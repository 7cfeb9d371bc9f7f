"""Find the messages of lines and mask their variables, with the kernel `messages.c`.

A message is the quoted value of a field such as `msg`, or else the whole line. A
variable is a number with the Latin letters and signs that touch it, or the name of a
day or month in a date. Pure.
"""

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.base.kernels.sandbox import Output, run
from loki_py.logql.exec.frame import true_in, with_nulls
from loki_py.model.batch import buffers_of, strings_of

# Masked texts have these private-use characters.
COLOUR_MARK = "\U0010fffb"
VARIABLE_MARK = "\U0010fffc"
REST_MARK = "\U0010fffd"
"""Stands for text that is left out, such as all after the first 400 characters."""

HIDDEN_IN_SHAPES = r"\x1b|\\u001[bB]|\\x|\\\\u"
"""Matches a shape that may have masked the digits of a colour or an escape."""

_GROWTH_MAX = 3
_ADDED_BYTES_MAX = 16


def messages_of(lines: pl.Series) -> pl.Series:
    return _of_series("find_messages", lines)


def masked(texts: pl.Series) -> pl.Series:
    """Return the beginning of each string, with marks, and with its escapes decoded."""
    return _of_series("mask_words", texts)


def decoded(texts: pl.Series) -> pl.Series:
    """Like `masked`, but the variables stay."""
    return _of_series("decode_words", texts)


def framed_messages_of(lines: pl.Series) -> pl.Series:
    """Return `frame|masked message` for lines or shapes; escapes are not decoded.

    The frame matches the rest of the line, as in `<_>"msg":"%"<_>`; it may be empty.
    """
    return _of_series("frame_messages", lines)


def _of_series(kernel: str, texts: pl.Series) -> pl.Series:
    strings = texts.cast(pl.String).to_arrow(compat_level=pl.CompatLevel.oldest())
    found = pl.Series("text", _rewritten(kernel, strings))
    return with_nulls(found, true_in(texts.is_null())) if texts.has_nulls() else found


def _rewritten(kernel: str, strings: pa.LargeStringArray) -> pa.LargeStringArray:
    if not (count := len(strings)):
        return strings
    text, offsets = buffers_of(strings)
    room = _GROWTH_MAX * len(text) + _ADDED_BYTES_MAX * count
    outputs = Output(np.uint8, room), Output(np.int64, count + 1)
    return strings_of(*run(kernel, text, offsets, count, *outputs))
