"""Find the messages of lines and mask their variables, with the kernel `messages.c`.

A message is the quoted value of a field such as `msg`, or else the whole line. Words
with digits are variable, and so are the names of days and months in dates. Pure.
"""

import re

import numpy as np
import polars as pl
import pyarrow as pa

from loki_py.base.kernels.sandbox import Output, run
from loki_py.logql.exec.frame import true_in, with_nulls
from loki_py.model.batch import buffers_of, strings_of

WILDCARD = "<_>"
TEXT_CHARS_MAX = 400
"""A masked string is cut after this many characters; a variable counts as one."""

# Private-use characters mark a variable word and a truncated tail.
WORD_MARK = "\U0010fffc"
REST_MARK = "\U0010fffd"

LETTER = rf'[^ \t\r\n\f"=,;()\[\]{{}}\\{REST_MARK}]'

_WORD_WITH_CAPTURE = re.compile(rf"(?<!{LETTER}){LETTER}*<\w+>{LETTER}*")
_GROWTH_MAX = 3
_ADDED_BYTES_MAX = 16


def messages_of(lines: pl.Series) -> pl.Series:
    return _of_series("find_messages", lines)


def masked(texts: pl.Series) -> pl.Series:
    """Return the beginning of each string, with the variable words marked."""
    return _of_series("mask_words", texts)


def framed_messages_of(lines: "pa.Array") -> "pa.LargeStringArray":
    """Return `frame|masked message` for lines or shapes.

    The frame matches the rest of the line, as in `<_>"msg":"%"<_>`; it may be empty.
    """
    return _rewritten("frame_messages", lines.cast(pa.large_string()))


def unframed(framed: pl.Series) -> pl.DataFrame:
    """Split results of `framed_messages_of` into the columns `frame` and `masked`."""
    parts = framed.str.splitn("|", 2).struct.rename_fields(["frame", "masked"])
    return parts.struct.unnest()


def line_pattern_of(frame: str, template: str) -> str:
    """Return the pattern with which `|>` finds the lines of a template.

    `|>` takes the first occurrence of each literal. That is the right one, because a
    wildcard ends a word, and the next literal begins with a byte that is in no word.
    """
    before, _, after = frame.partition("%")
    text, is_cut, _ = template.partition(REST_MARK)
    if "<" in text:
        text = _WORD_WITH_CAPTURE.sub(WORD_MARK, text)
    if is_cut:
        text = text.removesuffix(WORD_MARK)
        after = WILDCARD
    return before + text.replace(WORD_MARK, WILDCARD) + after


def _of_series(kernel: str, texts: pl.Series) -> pl.Series:
    strings = texts.cast(pl.String).to_arrow(compat_level=pl.CompatLevel.oldest())
    found = pl.Series("text", _rewritten(kernel, strings))
    return with_nulls(found, true_in(texts.is_null())) if texts.has_nulls() else found


def _rewritten(kernel: str, strings: "pa.LargeStringArray") -> "pa.LargeStringArray":
    if not (count := len(strings)):
        return strings
    text, offsets = buffers_of(strings)
    room = _GROWTH_MAX * len(text) + _ADDED_BYTES_MAX * count
    outputs = Output(np.uint8, room), Output(np.int64, count + 1)
    return strings_of(*run(kernel, text, offsets, count, *outputs))
