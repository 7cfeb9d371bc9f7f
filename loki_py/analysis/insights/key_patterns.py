"""Group the keys of lines, so that each message with each error is a pattern. Pure."""

from dataclasses import dataclass

import polars as pl

from loki_py.analysis.insights.conditions import Condition
from loki_py.analysis.patterns.grouping import grouped
from loki_py.logql.messages.keys import ERROR_MARK
from loki_py.logql.messages.templates import ANY_MARK

ERRORS_MAX = 20
"""The errors of one message that have patterns of their own; rarer ones share one."""

ERROR_VARIANTS_MAX = 8
"""Errors that differ in one word, such as the name of a backend, are different causes
unless there are more than this many."""


@dataclass(frozen=True, slots=True)
class KeyPatterns:
    """The patterns of some keys; each key matches only its own.

    Attributes:
        templates: that of each key.
        frequent: the `message` and `error` of the patterns with an error of their own.
    """

    templates: pl.Series
    frequent: pl.DataFrame

    def condition_of(self, template: str) -> Condition:
        message, _, error = template.partition(ERROR_MARK)
        others = (
            self.frequent.filter(message=message)["error"] if error == ANY_MARK else ()
        )
        return Condition("", "|>", message, error=error, other_errors=(*others,))


def key_patterns_of(keys: pl.Series, weights: pl.Series) -> KeyPatterns:
    """Return the patterns of results of `keys_of`, which stand for `weights` lines."""
    messages, errors = keys.str.splitn(ERROR_MARK, 2).struct.unnest()
    found = pl.DataFrame(
        {
            "message": grouped(messages),
            "error": grouped(errors, variants_max=ERROR_VARIANTS_MAX),
            "weight": weights,
        }
    )
    pair = "message", "error"
    ranked = found.drop_nulls().group_by(pair).agg(pl.sum("weight"))
    is_frequent = pl.int_range(pl.len()).over("message") < ERRORS_MAX
    frequent = (
        ranked.sort(-pl.col("weight"), *pair)
        .filter(is_frequent | (pl.col("message") == ""))
        .select(*pair, own=pl.col("error"))
    )
    found = found.join(frequent, pair, "left", maintain_order="left")
    error = pl.when(pl.col("error").is_not_null()).then(
        pl.col("own").fill_null(ANY_MARK)
    )
    template = pl.concat_str("message", error, separator=ERROR_MARK, ignore_nulls=True)
    return KeyPatterns(found.select(template).to_series(), frequent)
