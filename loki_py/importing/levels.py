"""Detect log levels that the store's own level detection misses. Pure.

Each function returns null for a line in which it finds no level; the store then runs
its own detection on that line.
"""

import polars as pl

from loki_py.importing.time_formats import SEARCH_CHARS

_WORDS = {
    "trace": "trace trc verbose finest finer v",
    "debug": "debug dbg fine d",
    "info": "info inf information informational notice i",
    "warn": "warn wrn warning w",
    "error": "error err eror severe e",
    "critical": "critical crit alert",
    "fatal": "fatal ftl emerg emergency panic dpanic f",
}
_SYSLOG = ("fatal", "critical", "critical", "error", "warn", "info", "info", "debug")
_PINO = ("trace", "debug", "info", "warn", "error", "fatal")

_LEVELS = {
    **{word: level for level, words in _WORDS.items() for word in words.split()},
    **{str(priority): level for priority, level in enumerate(_SYSLOG)},
    **{str(10 * n): level for n, level in enumerate(_PINO, start=1)},
}

_IN_TEXT = (
    # The level letter of klog, and that of logcat, which follows the time and two ids.
    r"^([IWEF])[0-9]{4,8} [0-9]{2}:"
    r"|^[-0-9]{5,10} [0-9:.]{12} +[0-9]+ +[0-9]+ ([VDIWEF]) "
    # Error logs of nginx and Apache.
    r"|\[(?:[a-z_0-9]*:)?(emerg|alert|crit|error|warn|notice|info|debug|trace)[1-8]?\]"
    # Upper-case words. Levels that the store detects itself are listed too, so that
    # `INFO` wins over a word such as `NOTICE` later in the line.
    r"|(?:(?-u:\b)|\x1b\[[0-9;]*m)(TRACE|DEBUG|INFO|WARN(?:ING)?|ERROR|FATAL|CRITICAL"
    r"|SEVERE|NOTICE|CRIT|EMERG|FINE(?:R|ST)?)(?-u:\b)"
)


def levels_of_values(values: pl.Series) -> pl.Series:
    """Map the values of a level field to levels, numeric values included."""
    lower = values.str.strip_chars().str.to_lowercase()
    return lower.replace_strict(_LEVELS, default=None, return_dtype=pl.String)


def levels_of_text(lines: pl.Series) -> pl.Series:
    """Return the level that each line names near its start."""
    heads = lines.str.head(SEARCH_CHARS)
    words = heads.str.extract_groups(_IN_TEXT).struct.unnest()
    levels = levels_of_values(words.select(pl.coalesce(pl.all())).to_series())
    if heads.str.starts_with("<").any():
        severity = heads.str.extract("^<([0-9]{1,3})>").cast(pl.Int64) % 8
        levels = levels_of_values(severity.cast(pl.String)).fill_null(levels)
    return levels
