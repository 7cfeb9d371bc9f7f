"""Find the exception of each traceback of Python, Java, Go or Node. Pure.

A traceback is one entry, or an entry for each line, perhaps each with the prefix of a
logger. A sample may have only some of those lines. So a line is recognized by its form
where that is enough, and belongs to the nearest exception of its stream: in Python the
next one, elsewhere the one before.

The patterns also accept the escapes of a JSON string.
"""

import polars as pl

from loki_py.analysis.insights.templates import masked, regex_of, templates_within
from loki_py.config.units import NS_PER_S

NEAR_NS = NS_PER_S // 2
"""Lines that follow each other within this time may be one traceback."""

PREFIXES_MAX = 20

_SPACE, _BREAK = r"(?:[ \t]|\\t)", r"(?:\n|\\n)"
_END = rf'\s*(?:$|{_BREAK}|\\r|")'
_TITLE = r"Traceback \(most recent call last\):"
_PYTHON_FRAME = rf'{_TITLE}|(?:  )?File \\?"[^"\n]+", line [0-9]+'
_OTHER_FRAME = (
    r"(?:\t|\\t| |(?-u:\b))at (?:[\w$./<>-]+\((?:[\w$ ]+\.\w+(?::[0-9]+)?|Native Method"
    r"|Unknown Source)[^()\n]*\)|[^\n]{0,200}?[/:.][^\s:]+:[0-9]+:[0-9]+\)?(?: \{)?"
    rf"{_END})|goroutine [0-9]+ \[|(?:\t|\\t)\S+\.go:[0-9]+"
)
_FRAME = rf"(?:{_PYTHON_FRAME}|{_OTHER_FRAME})"
_CHAIN = "During handling of the above exception|The above exception was the direct"
_FILLER = (
    r"^\s*(?:[~^]+$|\.\.\. ?\w+ |\[Previous line|created by |\[signal "
    r"|exit status [0-9]|Node\.js v|[\w./*()\[\]-]+\(.*\)$|\}?$)"
)
"""Matches the other lines of tracebacks, after their prefix."""

_CAUSE = r"(?:Caused by|Suppressed|\[cause\]): "
_TEXT = r'(?P<text>:[^\n\r"\\]*|{end})'
_USUAL = (
    r"(?:^|[^\w.$\\]|\\[nt])(?P<name>(?:[\w$]+\.)*(?:[A-Z][\w$]*)?(?:Error|Exception"
    r"|Throwable)(?: \[\w+\])?|panic|fatal error)"
)
_ANY = r"(?P<name>(?:\w+\.)+[A-Za-z]\w*|[A-Z][a-z]+[A-Z0-9]\w*|Exception)"
_USUAL_EXCEPTION = _USUAL + _TEXT.format(end=_END)
_ANY_EXCEPTION = _ANY + _TEXT.format(end=_END)

_NO_FAULT = "^(?i:trace|debug|info|warn)"


def tracebacks_in(lines: pl.DataFrame) -> pl.DataFrame:
    """Say which lines are a part of which traceback.

    Args:
        lines: those of a `Sample`, with `message`.

    Returns:
        For each line `exception`, the template of its traceback's exception, or null;
        `has_exception`, whether the line shows that; `is_named`, whether it says
        something of its own, as a logger's message or a cause does; and `is_fault`,
        whether it belongs to a traceback that no level calls harmless.
    """
    has_frame = lines["line"].str.contains(_FRAME)
    parts = lines.select("row", "level").with_columns(
        name=pl.lit(None, pl.String),
        text=pl.lit(""),
        has_exception=False,
        is_named=False,
    )
    if has_frame.any():
        is_whole = has_frame & lines["line"].str.contains(f"{_BREAK}{_SPACE}*{_FRAME}")
        services = lines.filter(has_frame & ~is_whole)["service"].implode()
        single = lines.filter(~is_whole, pl.col("service").is_in(services))
        for found in (_in_entries(lines.filter(is_whole)), _by_lines(single)):
            parts = parts.update(found.drop_nulls("name"), "row")
    is_traced = pl.col("name").is_not_null()
    templates = templates_within(parts["name"], parts["text"])
    return parts.select(
        "has_exception",
        "is_named",
        exception=templates,
        is_fault=is_traced & ~pl.col("level").str.contains(_NO_FAULT),
    )


def _in_entries(entries: pl.DataFrame) -> pl.DataFrame:
    """Return the exception of entries that each have a whole traceback."""
    line = pl.col("line")
    last = rf"(?s)^.*(?:{_PYTHON_FRAME}).*?{_BREAK}{_ANY_EXCEPTION}"
    ended, begun = map(line.str.extract_groups, (last, _USUAL_EXCEPTION))
    found = pl.when(ended.struct["name"].is_not_null()).then(ended).otherwise(begun)
    return _without_end(entries.select("row", found.struct.unnest())).with_columns(
        has_exception=True, is_named=True
    )


def _without_end(found: pl.DataFrame) -> pl.DataFrame:
    return found.with_columns(pl.col("text").str.replace(r"(?s)^[^:].*|\s+$", ""))


def _by_lines(lines: pl.DataFrame) -> pl.DataFrame:
    """Return the exception, and its line's level, for the lines of tracebacks."""
    lines = _classified(lines.sort("stream", "timestamp_ns", maintain_order=True))
    thrown = pl.when("is_thrown").then(pl.struct("name", "text", "level"))
    lines = lines.filter("is_part").with_columns(thrown=thrown)
    after, before = (
        pl.col("thrown").fill_null(strategy=way).over("stream")
        for way in ("backward", "forward")
    )
    anywhere = pl.col("thrown").drop_nulls().first().over("service")
    nearest = pl.coalesce(pl.when("precedes").then(after), before, after, anywhere)
    return lines.select(
        "row",
        nearest.struct.unnest(),
        has_exception="is_thrown",
        is_named=pl.col("is_named") & ~pl.col("is_thrown"),
    )


def _classified(lines: pl.DataFrame) -> pl.DataFrame:
    """Add `is_part`, `is_thrown`, `is_named`, and `precedes` (its exception)."""
    lines = _with_forms(lines)
    is_frame, is_python = pl.col("is_frame"), pl.col("is_python")
    is_title = pl.col("message").str.contains(_TITLE)
    is_chain, is_cause = map(pl.col("message").str.contains, (_CHAIN, _CAUSE))
    is_blank = pl.col("rest").str.strip_chars().eq_missing("")
    is_filler = pl.col("rest").str.contains(_FILLER).fill_null(False) | is_chain
    # Source code looks like any other text, so its neighbours must show what it is.
    is_indented = pl.col("rest").str.contains(f"^{_SPACE}").fill_null(False)
    is_code = (is_indented | is_filler) & (_near(is_frame, -1) | _near(is_frame, 1))
    is_code |= _next_to(is_python & ~is_title, -1) & pl.col("name").is_null()
    lines = lines.with_columns(is_code=is_code & ~is_frame)
    is_code = pl.col("is_code").any().over("service", "message") & ~is_blank
    lines = lines.with_columns(is_inner=is_frame | is_code | pl.col("is_code"))
    is_inner, is_alone = pl.col("is_inner"), pl.col("is_alone")
    is_beside = _next_to(is_inner, -1) | _next_to(is_inner, 1)
    is_exception = pl.col("name").is_not_null() & ~is_frame
    is_exception &= ~is_code | is_cause
    is_exception &= (is_alone & pl.col("is_usual")) | is_beside
    is_header = ~is_inner & ~is_alone & (is_exception | pl.col("is_error"))
    is_header &= _next_to(is_title, 1) | (
        ~is_exception & _next_to(is_exception & ~_next_to(is_inner, -1), 1)
    )
    lines = lines.with_columns(is_exception=is_exception, is_header=is_header)
    is_exception, is_header = pl.col("is_exception"), pl.col("is_header")
    is_handled = _next_to(is_chain, 1) | (_next_to(is_blank, 1) & _next_to(is_chain, 2))
    in_python = pl.when(is_frame).then(is_python).fill_null(strategy="forward")
    in_python = in_python.over("stream").fill_null(is_python.any().over("service"))
    return lines.with_columns(
        is_part=is_inner | is_exception | is_header,
        is_thrown=is_exception & ~(is_header | is_cause | is_handled),
        is_named=is_exception | is_header,
        precedes=is_header | (in_python & ~is_blank & ~is_cause),
    )


def _with_forms(lines: pl.DataFrame) -> pl.DataFrame:
    """Add what each line shows by itself; `rest` follows a prefix that frames have."""
    message = pl.col("message").str.replace(r"(?:\\[rn]|[\r\n])+$", "")
    lines = lines.with_columns(
        message,
        is_frame=message.str.contains(_FRAME),
        is_python=message.str.contains(_PYTHON_FRAME),
    )
    before_frame = rf"^((?:.*? )??)(?:{_PYTHON_FRAME}|{_OTHER_FRAME})"
    prefixes = masked(lines["message"].str.extract(before_frame).drop_nulls())
    usual = prefixes.value_counts(name="count").sort("count", "text", descending=True)
    known = sorted(usual["text"][:PREFIXES_MAX], key=len, reverse=True)
    either = "|".join(
        regex_of(each.removesuffix(" ")) + "(?: |$)" * bool(each) for each in known
    )
    rest = pl.col("message").str.extract(rf"(?s)^(?:{either})(.*)")
    alone = rest.str.extract_groups(f"^(?:{_CAUSE})?{_ANY_EXCEPTION}")
    within = pl.col("message").str.extract_groups(_USUAL_EXCEPTION)
    is_alone, is_usual = (each.struct["name"].is_not_null() for each in (alone, within))
    return _without_end(
        lines.with_columns(
            pl.when(is_alone).then(alone).otherwise(within).struct.unnest(),
            rest=rest,
            is_alone=is_alone
            | rest.str.starts_with(within.struct["name"]).fill_null(False),
            is_usual=is_usual,
        )
    )


def _next_to(is_wanted: pl.Expr, steps: int) -> pl.Expr:
    """Return whether the line that many steps on in the stream is wanted, and near."""
    stream, time_ns = pl.col("stream"), pl.col("timestamp_ns")
    is_near = (time_ns.shift(-steps) - time_ns).abs() <= NEAR_NS
    found = is_wanted.shift(-steps) & (stream.shift(-steps) == stream) & is_near
    return found.fill_null(False)


def _near(is_wanted: pl.Expr, direction: int) -> pl.Expr:
    """Return whether a wanted line of the stream is near, in that direction."""
    time_ns = pl.col("timestamp_ns")
    wanted_ns = pl.when(is_wanted).then(time_ns)
    nearest_ns = (
        wanted_ns.backward_fill() if direction > 0 else wanted_ns.forward_fill()
    )
    return ((nearest_ns.over("stream") - time_ns).abs() <= NEAR_NS).fill_null(False)
