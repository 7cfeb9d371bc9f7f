"""Find the exception that each line of a traceback belongs to. Pure.

A traceback is one entry, or an entry for each line, perhaps each with the prefix of a
logger. Some lines are known by their form, and others only by their neighbours, which
a sample may lack. So what the neighbours show for enough lines of one *kind*, the same
text of one service, holds for all of them, in the selection and in the baseline alike.
"""

import polars as pl

from loki_py.analysis.insights.traceback_forms import WHOLE, with_forms
from loki_py.analysis.patterns.grouping import templates_within
from loki_py.base.time_units import NS_PER_S
from loki_py.logql.messages.exceptions import FRAME, exception_in
from loki_py.logql.messages.masking import masked

NEAR_NS = NS_PER_S // 2
"""Lines that follow each other within this time may be one traceback."""

SOME, MOST = 0.2, 0.5
"""The shares of a kind that are enough if its form is a hint, and if it is not."""

_NO_FAULT = "^(?i:trace|debug|info|warn)"
_HAS_HEADER = r"[0-9]:[0-9]{2}:[0-9]|[A-Z]{4}|(?i:level|severity)|^\{"
_TIME = pl.col("timestamp_ns")


def tracebacks_in(lines: pl.DataFrame) -> pl.DataFrame:
    """Say which lines are a part of which traceback.

    Args:
        lines: those of a `Sample`, with `message`.

    Returns:
        For each line `exception`, the template of its traceback's exception, or null;
        `has_exception`, whether the line shows that; `is_mute`, whether it says nothing
        else, unlike a logger's message or a cause; and `is_fault`, whether it belongs
        to a traceback that no level calls harmless.
    """
    parts = lines.select("row", "level").with_columns(
        name=pl.lit(None, pl.String),
        text=pl.lit(""),
        has_exception=False,
        is_mute=False,
    )
    has_frame = lines["line"].str.contains(FRAME)
    is_whole = has_frame & lines["line"].str.contains(WHOLE)
    found = []
    if is_whole.any():
        exception = exception_in(pl.col("line")).struct.unnest()
        found.append(
            lines.filter(is_whole).select("row", exception, has_exception=True)
        )
    if len(services := lines["service"].filter(has_frame & ~is_whole)):
        is_alike = pl.col("service").is_in(services.implode())
        found.append(_by_lines(lines.filter(~is_whole, is_alike)))
    for each in found:
        parts = parts.update(each.drop_nulls("name"), "row")
    return parts.select(
        "has_exception",
        "is_mute",
        exception=templates_within(parts["name"], parts["text"]),
        is_fault=pl.col("name").is_not_null()
        & ~pl.col("level").str.contains(_NO_FAULT),
    )


def _by_lines(lines: pl.DataFrame) -> pl.DataFrame:
    """Return the exception, and its line's level, for the lines of tracebacks.

    Python's frames belong to the next exception, and others to the one before, unless
    only the other one is near. All further lines belong to the nearer.
    """
    lines = with_forms(lines.sort("stream", "timestamp_ns", maintain_order=True))
    lines = lines.with_columns(kind=masked(lines["message"]))
    lines = _with_surroundings(_with_exceptions(_with_inner(lines))).filter("is_part")
    is_thrown, is_inner = pl.col("is_thrown"), pl.col("is_inner") & ~pl.col("is_blank")
    thrown = pl.when(is_thrown).then(pl.struct("name", "text", "level"))
    before, after = (
        thrown.forward_fill().over("stream"),
        thrown.backward_fill().over("stream"),
    )
    to_before, to_after = _distance_ns(is_thrown, -1), _distance_ns(is_thrown, 1)
    in_python = pl.when("is_frame").then("is_python").forward_fill().over("stream")
    has_order = (to_before <= NEAR_NS) == (to_after <= NEAR_NS)
    takes_next = (
        pl.when(has_order & (is_inner | pl.col("is_exception")) & ~pl.col("is_header"))
        .then(in_python.fill_null(False))
        .otherwise(pl.col("is_header") | (to_after < to_before))
    )
    anywhere = thrown.drop_nulls().first().over("service")
    nearest = pl.coalesce(pl.when(takes_next).then(after), before, after, anywhere)
    return lines.select(
        "row",
        nearest.struct.unnest(),
        has_exception=is_thrown,
        is_mute=is_thrown | pl.col("is_inner"),
    )


def _with_inner(lines: pl.DataFrame) -> pl.DataFrame:
    """Add `is_inner`: frames, and what stands between them, such as source code."""
    is_filler = pl.col("is_filler") & _near(pl.col("is_frame"))
    follows_frame = _next_to(pl.col("is_python") & ~pl.col("is_title"), -1)
    lines = lines.with_columns(
        is_filler=is_filler & ~pl.col("is_cause"),
        follows_frame=follows_frame & pl.col("name").is_null(),
    )
    is_code = (_share("is_filler") > 0) | (_share("follows_frame") > MOST)
    return lines.with_columns(
        is_inner=is_code | pl.col("is_frame") | pl.col("is_chain")
    )


def _with_exceptions(lines: pl.DataFrame) -> pl.DataFrame:
    """Add `is_exception`, and `is_thrown` for those that end a chain of causes."""
    is_inner, is_chain = pl.col("is_inner"), pl.col("is_chain")
    lines = lines.with_columns(
        is_beside=_next_to(is_inner, -1) | _next_to(is_inner, 1),
        is_handled=_next_to(is_chain, 1)
        | (_next_to(pl.col("is_blank"), 1) & _next_to(is_chain, 2))
        | (_next_to(pl.col("is_title"), 1) & ~pl.col("is_alone")),
    )
    is_sure = (pl.col("is_alone") & pl.col("is_usual")) | pl.col("is_cause")
    is_exception = (is_sure | (_share("is_beside") > SOME)) & ~is_inner
    lines = lines.with_columns(is_exception=is_exception & pl.col("name").is_not_null())
    is_exception = pl.col("is_exception")
    is_last = is_exception & ~pl.col("is_cause") & (_share("is_handled") <= SOME)
    lines = lines.with_columns(is_thrown=is_last)
    is_thrown = pl.col("is_thrown")
    return lines.with_columns(
        is_thrown | (is_exception & ~is_thrown.any().over("service"))
    )


def _with_surroundings(lines: pl.DataFrame) -> pl.DataFrame:
    """Add `is_part`: also the logger's message, and the details of an exception."""
    is_core = pl.col("is_inner") | pl.col("is_exception")
    has_no_level = pl.col("level").is_in(["", "unknown"])
    # In bare text, a level is only a word of the line.
    is_bare = ~pl.col("line").str.contains(_HAS_HEADER)
    is_alike = has_no_level | ((pl.col("has_prefix") | is_bare) & pl.col("is_error"))
    lines = lines.with_columns(is_loose=is_alike & _near(is_core))
    lines = lines.with_columns(
        is_part=is_core | (is_alike & (_share("is_loose") > MOST))
    )
    is_part = pl.col("is_part")
    is_header = _next_to(pl.col("is_title"), 1) | (~is_part & _next_to(is_part, 1))
    is_header &= pl.col("is_error") & ~pl.col("is_inner") & ~pl.col("is_thrown")
    return lines.with_columns(is_header=is_header, is_part=is_part | is_header)


def _share(column: str) -> pl.Expr:
    return pl.col(column).mean().over("service", "kind")


def _next_to(is_wanted: pl.Expr, steps: int) -> pl.Expr:
    """Return whether the line that many steps on in the stream is wanted, and near."""
    stream, is_near = pl.col("stream"), (_TIME.shift(-steps) - _TIME).abs() <= NEAR_NS
    found = is_wanted.shift(-steps) & (stream.shift(-steps) == stream) & is_near
    return found.fill_null(False)


def _near(is_wanted: pl.Expr) -> pl.Expr:
    distances = (_distance_ns(is_wanted, direction) for direction in (-1, 1))
    return pl.min_horizontal(distances) <= NEAR_NS


def _distance_ns(is_wanted: pl.Expr, direction: int) -> pl.Expr:
    """Return how far the stream's nearest wanted line is in that direction."""
    wanted = pl.when(is_wanted).then(_TIME)
    nearest = wanted.backward_fill() if direction > 0 else wanted.forward_fill()
    return (
        (nearest.over("stream") - _TIME).abs().cast(pl.Float64).fill_null(float("inf"))
    )
