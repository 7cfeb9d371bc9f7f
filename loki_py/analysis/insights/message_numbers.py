"""Find the numbers among the words of messages, and extract one in LogQL. Pure."""

import re

import polars as pl

from loki_py.analysis.patterns.grouping import pattern_of
from loki_py.logql.messages.masking import decoded
from loki_py.logql.messages.templates import LETTER, UNSPACED, regex_of

NUMBER = "number_in_text"
"""The label into which a query extracts the number."""

TITLE_WORDS = 4

_MARK = "\U0010fff7"
_NUMBER = (
    rf"(?:[A-Za-z_]+:)?(?P<{NUMBER}>-?[0-9]+(?:\.[0-9]+)?(?:[nuµm]?s)?)[A-Za-z%/.:]*"
)
_WORD = re.compile(f"({LETTER}+|{UNSPACED}+)")


def numbers_in(texts: pl.Series) -> pl.DataFrame:
    """Return the words that are numbers: `row`, `word` (its position) and `value`."""
    words = decoded(texts).str.extract_all(_WORD.pattern)
    return (
        words.to_frame("value")
        .with_columns(
            row=pl.int_range(pl.len()), word=pl.int_ranges(pl.col("value").list.len())
        )
        .explode("value", "word")
        .filter(pl.col("value").str.contains(f"^{_NUMBER}$"))
        .with_columns(pl.col("value").str.extract(_NUMBER))
    )


def number_regex_of(template: str, word: int) -> str:
    """Return the regex that extracts one word of a template's message from its line."""
    before, after = _around(template, word)
    regex = regex_of("".join([*before, _MARK, *after])).replace(_MARK, _NUMBER)
    return f'(?:^|"){regex}(?:"|$)'


def title_of(template: str, word: int) -> str:
    """Return the words near a number, as in `outbox has <N> jobs`."""
    before, after = _around(template, word)
    return pattern_of(
        "".join([*before[-2 * TITLE_WORDS :], "<N>", *after[:TITLE_WORDS]])
    )


def _around(template: str, word: int) -> tuple[list[str], list[str]]:
    """Return the pieces of a template before and after its word of this number."""
    parts = _WORD.split(template)  # "a b" gives ["", "a", " ", "b", ""]
    at = 2 * word + 1
    return parts[:at], parts[at + 1 :]
