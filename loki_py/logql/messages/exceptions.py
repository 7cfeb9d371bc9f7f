"""Find the frames and the exception of a traceback of Python, Java, Go or Node. Pure.

The patterns also accept the escapes of a JSON string.
"""

import polars as pl

from loki_py.logql.messages.masking import REST_MARK

SPACE, BREAK = r"(?:[ \t]|\\t)", r"(?:\n|\\n)"
_END = rf'\s*(?:$|{BREAK}|\\r|")'
TITLE = r"Traceback \(most recent call last\):"
PYTHON_FRAME = rf'{TITLE}|(?:  )?File \\?"[^"\n]+", line [0-9]+'
_OTHER_FRAME = (
    r"(?:\t|\\t|    |(?-u:\b))at (?:[\w$./<>-]+\((?:[\w$ ]+\.\w+(?::[0-9]+)?"
    r"|Native Method|Unknown Source)[^()\n]*\)"
    rf"|[^\n]{{0,200}}?[/:.][^\s:]*[A-Za-z][^\s:]*:[0-9]+:[0-9]+\)?(?: \{{)?{_END})"
    r"|goroutine [0-9]+ \[|(?:\t|\\t)\S+\.go:[0-9]+"
)
FRAME = f"(?:{PYTHON_FRAME}|{_OTHER_FRAME})"

_IN_LINE = r'(?:[^\n\r"\\]|\\u[0-9a-fA-F]{4})'
_DETAILS = f"(?::| serving ){_IN_LINE}*"
_TEXT = f"(?P<text>{_DETAILS}|{_END})"
_USUAL_NAME = (
    r"(?:^|[^\w.$\\]|\\[nt])(?P<name>(?:[\w$]+\.)*(?:[A-Z][\w$]*)?(?:Error|Exception"
    r"|Throwable)(?:\$\w+)*(?: \[\w+\])?|panic|fatal error)"
)
USUAL_EXCEPTION = _USUAL_NAME + _TEXT
_ROOT_CAUSE = rf"(?s)^.*{BREAK}(Caused by: {_IN_LINE}+)"
ANY_EXCEPTION = (
    r"(?P<name>(?:\w+\.)+[A-Za-z][\w$]*|[A-Z][a-z]+[A-Z0-9]\w*|Exception)" + _TEXT
)


def exception_in(entry: pl.Expr) -> pl.Expr:
    """Return `name` and `text` of the exception of a whole traceback, or nulls.

    The text ends with the root cause, because one exception may wrap different ones.
    """
    last = rf"(?s)^.*(?:{PYTHON_FRAME}).*?{BREAK}(?: +\| )?{ANY_EXCEPTION}"
    # A name before a quote is a field such as `type`, which lacks the text.
    first = rf"{_USUAL_NAME}(?P<text>{_DETAILS}|\s*(?:$|{BREAK}|\\r))"
    ended, begun, named = map(entry.str.extract_groups, (last, first, USUAL_EXCEPTION))
    root = (REST_MARK + entry.str.extract(_ROOT_CAUSE)).fill_null("")
    return first_of(ended, begun, named).struct.with_fields(pl.field("text") + root)


def first_of(*matches: pl.Expr) -> pl.Expr:
    """Return the first of the matches of an exception, without the end of its line."""
    found = pl.coalesce(
        pl.when(m.struct["name"].is_not_null()).then(m) for m in matches
    )
    return found.struct.with_fields(pl.field("text").str.replace(f"{_END}$", ""))
