"""What a line shows by itself of a traceback of Python, Java, Go or Node. Pure.

The patterns also accept the escapes of a JSON string.
"""

import polars as pl

from loki_py.analysis.patterns.messages import REST_MARK, masked
from loki_py.analysis.patterns.templates import regex_of

PREFIXES_MAX = 20

_SPACE, _BREAK = r"(?:[ \t]|\\t)", r"(?:\n|\\n)"
_END = rf'\s*(?:$|{_BREAK}|\\r|")'
_TITLE = r"Traceback \(most recent call last\):"
_PYTHON_FRAME = rf'{_TITLE}|(?:  )?File \\?"[^"\n]+", line [0-9]+'
_OTHER_FRAME = (
    r"(?:\t|\\t|    |(?-u:\b))at (?:[\w$./<>-]+\((?:[\w$ ]+\.\w+(?::[0-9]+)?"
    r"|Native Method|Unknown Source)[^()\n]*\)"
    rf"|[^\n]{{0,200}}?[/:.][^\s:]*[A-Za-z][^\s:]*:[0-9]+:[0-9]+\)?(?: \{{)?{_END})"
    r"|goroutine [0-9]+ \[|(?:\t|\\t)\S+\.go:[0-9]+"
)
FRAME = f"(?:{_PYTHON_FRAME}|{_OTHER_FRAME})"
WHOLE = rf"{_BREAK}(?:{_SPACE}|\|)*{FRAME}"
"""Matches an entry that has a frame after its first line."""

_CHAIN = "During handling of the above exception|The above exception was the direct"
_FILLER = (
    rf"^(?:{_SPACE}|[~^]+$|\+?-{9}|\.\.\. ?\w+ |created by |\[signal |exit status [0-9]"
    r"|Node\.js v|[\w./*()\[\]-]+\(.*\)$|\}?$)"
)
"""Matches source code and the other lines between frames, after their prefix."""

_CAUSE = r"(?:Caused by|Suppressed|\[cause\]): "
_DETAILS = r'(?::| serving )[^\n\r"\\]*'
_TEXT = f"(?P<text>{_DETAILS}|{_END})"
_USUAL_NAME = (
    r"(?:^|[^\w.$\\]|\\[nt])(?P<name>(?:[\w$]+\.)*(?:[A-Z][\w$]*)?(?:Error|Exception"
    r"|Throwable)(?:\$\w+)*(?: \[\w+\])?|panic|fatal error)"
)
_USUAL_EXCEPTION = _USUAL_NAME + _TEXT
_ROOT_CAUSE = rf'(?s)^.*{_BREAK}(Caused by: [^\n\r"\\]+)'
_ANY_EXCEPTION = (
    r"(?P<name>(?:\w+\.)+[A-Za-z][\w$]*|[A-Z][a-z]+[A-Z0-9]\w*|Exception)" + _TEXT
)


def exception_in(entry: pl.Expr) -> pl.Expr:
    """Return `name` and `text` of the exception of a whole traceback, or nulls.

    The text ends with the root cause, because one exception may wrap different ones.
    """
    last = rf"(?s)^.*(?:{_PYTHON_FRAME}).*?{_BREAK}(?: +\| )?{_ANY_EXCEPTION}"
    # A name before a quote is a field such as `type`, which lacks the text.
    first = rf"{_USUAL_NAME}(?P<text>{_DETAILS}|\s*(?:$|{_BREAK}|\\r))"
    ended, begun, named = map(entry.str.extract_groups, (last, first, _USUAL_EXCEPTION))
    root = (REST_MARK + entry.str.extract(_ROOT_CAUSE)).fill_null("")
    return _first_of(ended, begun, named).struct.with_fields(pl.field("text") + root)


def with_forms(lines: pl.DataFrame) -> pl.DataFrame:
    """Add columns that say what each `message` looks like.

    `name` and `text` are those of an exception. It `is_alone` if only a prefix that
    frames have too precedes it, and `is_usual` if it is named like an exception.
    """
    message = pl.col("message")
    lines = lines.with_columns(message.str.replace(r"(?:\\[rn]|[\r\n])+$", ""))
    lines = lines.with_columns(rest=_after_prefix(lines["message"]))
    rest = pl.col("rest")
    alone = rest.str.extract_groups(f"^(?:{_CAUSE})?{_ANY_EXCEPTION}")
    usual = message.str.extract_groups(_USUAL_EXCEPTION)
    is_alone = rest.str.starts_with(usual.struct["name"]).fill_null(False)
    return lines.with_columns(
        _first_of(alone, usual).struct.unnest(),
        is_alone=is_alone | alone.struct["name"].is_not_null(),
        is_usual=usual.struct["name"].is_not_null(),
        is_frame=message.str.contains(FRAME),
        is_python=message.str.contains(_PYTHON_FRAME),
        is_title=message.str.contains(_TITLE),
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


def _first_of(*matches: pl.Expr) -> pl.Expr:
    """Return the first of the matches of an exception, without the end of its line."""
    found = pl.coalesce(
        pl.when(m.struct["name"].is_not_null()).then(m) for m in matches
    )
    return found.struct.with_fields(pl.field("text").str.replace(f"{_END}$", ""))
