"""What a line shows by itself of a traceback of Python, Java, Go or Node. Pure.

The patterns also accept the escapes of a JSON string.
"""

import polars as pl

from loki_py.logql.messages.exceptions import (
    ANY_EXCEPTION,
    BREAK,
    FRAME,
    PYTHON_FRAME,
    SPACE,
    TITLE,
    USUAL_EXCEPTION,
    first_of,
)
from loki_py.logql.messages.masking import masked
from loki_py.logql.messages.templates import regex_of

PREFIXES_MAX = 20

WHOLE = rf"{BREAK}(?:{SPACE}|\|)*{FRAME}"
"""Matches an entry that has a frame after its first line."""

_CHAIN = "During handling of the above exception|The above exception was the direct"
_FILLER = (
    rf"^(?:{SPACE}|[~^]+$|\+?-{9}|\.\.\. ?\w+ |created by |\[signal |exit status [0-9]"
    r"|Node\.js v|[\w./*()\[\]-]+\(.*\)$|\}?$)"
)
"""Matches source code and the other lines between frames, after their prefix."""

_CAUSE = r"(?:Caused by|Suppressed|\[cause\]): "


def with_forms(lines: pl.DataFrame) -> pl.DataFrame:
    """Add columns that say what each `message` looks like.

    `name` and `text` are those of an exception. It `is_alone` if only a prefix that
    frames have too precedes it, and `is_usual` if it is named like an exception.
    """
    message = pl.col("message")
    lines = lines.with_columns(message.str.replace(r"(?:\\[rn]|[\r\n])+$", ""))
    lines = lines.with_columns(rest=_after_prefix(lines["message"]))
    rest = pl.col("rest")
    alone = rest.str.extract_groups(f"^(?:{_CAUSE})?{ANY_EXCEPTION}")
    usual = message.str.extract_groups(USUAL_EXCEPTION)
    is_alone = rest.str.starts_with(usual.struct["name"]).fill_null(False)
    return lines.with_columns(
        first_of(alone, usual).struct.unnest(),
        is_alone=is_alone | alone.struct["name"].is_not_null(),
        is_usual=usual.struct["name"].is_not_null(),
        is_frame=message.str.contains(FRAME),
        is_python=message.str.contains(PYTHON_FRAME),
        is_title=message.str.contains(TITLE),
        is_chain=message.str.contains(_CHAIN),
        is_cause=message.str.contains(f"{_CAUSE}|ExceptionGroup: "),
        is_filler=rest.str.contains(_FILLER).fill_null(False),
        is_blank=rest.str.strip_chars().eq_missing(""),
        has_prefix=(rest != message).fill_null(False),
    )


def _after_prefix(messages: pl.Series) -> pl.Series:
    """Return what follows one of the prefixes that frames have; else null."""
    prefixes = masked(messages.str.extract(f"^((?:.*? )??){FRAME}").drop_nulls())
    usual = prefixes.value_counts(name="count").sort("count", "text", descending=True)
    longest_first = sorted(usual["text"][:PREFIXES_MAX], key=len, reverse=True)
    either = "|".join(
        regex_of(each.removesuffix(" ")) + "(?: |$)" * bool(each)
        for each in longest_first
    )
    return messages.str.extract(f"(?s)^(?:{either})(.*)")
