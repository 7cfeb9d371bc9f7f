"""Find the text of each line's error, and make it a part of the line's pattern. Pure.

Structured loggers print a fixed message, and the cause in a field beside it.
"""

import re
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, replace

import polars as pl

from loki_py.analysis.insights.conditions import Condition
from loki_py.analysis.insights.traceback_forms import FRAME, exception_in
from loki_py.analysis.patterns.messages import REST_MARK, masked, messages_of
from loki_py.analysis.patterns.templates import ANY_TEXT, templates_of
from loki_py.model.batch import EntryBatch

ERRORS_MAX = 20
"""The errors of one message that have patterns of their own; rarer ones share one."""

ERROR_VARIANTS_MAX = 8
"""Errors that differ in one word, such as the name of a backend, are different causes
unless there are more than this many."""

_ERROR = "(?:err|errors?|exc|exception|thrown)"
_STACK = "stack(?:_?trace)?|traceback"
_NAMES = [
    f"(?i)(?:^|_)(?:{each})(?:_extracted)?$"
    for each in (
        f"{_ERROR}_?(?:message|msg|text|description|details?)",
        f"{_ERROR}|exc_info|throwable|^_x",
        "cause|reason",
        _STACK,
        f"{_ERROR}_?(?:type|kind|class|name|code)",
    )
]
"""The names of the fields that hold errors, the most informative first."""

is_error_field = re.compile(
    "|".join(each.removeprefix("(?i)") for each in _NAMES), re.IGNORECASE
).search

_NO_ERROR = r"(?i)^\PL*(?:true|false|null|nil|none|undefined)?\PL*$"
_IN_TEXT = "error_in_text"
_QUOTED_ERROR = (
    rf'(?:"{_ERROR}(?:_value)?\\?": ?\[?|\s{_ERROR}=)'
    rf'\\?"(?P<{_IN_TEXT}>[^"\\].*?)\\?"'
    r'(?:, ?\\?"|[}\]]|\s[\w.-]+=|\\n"|\s*$)'
)
"""Matches where no parser applies: in arrays, after a header, or in a wrapped line."""

_BARE_ERROR = rf'^[^"]*?\s{_ERROR}=(?P<{_IN_TEXT}>[^"\s\\]\S*(?: [^=\s]+)+)(?:\s|$)'
"""Matches several words without quotes, of which logfmt would take only the first."""

_BEFORE_FIELDS = r"(?s)^(.*?)\s*(?:\{|[\w.-]+=)"
_KEY = ("template", "name", "error")


@dataclass(frozen=True, slots=True)
class ErrorPatterns:
    """Patterns of a message together with an error.

    Attributes:
        keys: for each line, the key of its pattern; null if it has none.
    """

    keys: pl.Series
    conditions: Mapping[str, Condition]

    def condition_of(self, key: str) -> Condition:
        """Return the condition of a key, or else of a message's template."""
        return self.conditions.get(key) or Condition("", "|>", key)

    def exclusive_condition_of(self, key: str) -> Condition:
        """Like `condition_of`, but a message alone matches no line with an error."""
        parsers = defaultdict[str, set[str]](set)
        for each in self.conditions.values():
            if key and each.error and each.operand == key:
                parsers[each.error.name].update(each.error.parsers)
        absent = (Condition(n, "=~", _NO_ERROR, (*p,)) for n, p in parsers.items())
        return replace(self.condition_of(key), absent=tuple(absent))


def error_patterns_of(lines: pl.DataFrame, cells: pl.DataFrame) -> ErrorPatterns:
    """Return the patterns of a sample whose lines have `message` and `template`."""
    named = lines.filter(pl.col("line").str.contains(rf'{_ERROR}[_="\\]'))
    bare, quoted = _in_text(named, _BARE_ERROR), _in_text(named, _QUOTED_ERROR)
    errors = pl.concat([bare, _in_fields(cells), quoted])
    errors = errors.filter(~pl.col("text").str.contains(_NO_ERROR))
    errors = errors.unique("row", keep="first", maintain_order=True)
    errors = _without_own_text(errors.join(lines, "row", maintain_order="left"))
    errors = errors.with_columns(
        error=templates_of(errors["text"], variants_max=ERROR_VARIANTS_MAX)
    )
    ranked = errors.group_by(_KEY).agg(pl.sum("weight")).sort(-pl.col("weight"), *_KEY)
    is_frequent = pl.int_range(pl.len()).over("template") < ERRORS_MAX
    ranked = ranked.select(*_KEY, is_kept=is_frequent | (pl.col("template") == ""))
    errors = (
        errors.join(ranked, _KEY, maintain_order="left")
        .with_columns(
            error=pl.when("is_kept").then("error").otherwise(pl.lit(ANY_TEXT))
        )
        .with_columns(key=pl.concat_str(_KEY, separator="\0"))
    )
    patterns = errors.group_by("key", *_KEY, maintain_order=True).agg(
        pl.col("parser").unique().sort()
    )
    conditions = {}
    for key, template, name, text, parsers in patterns.iter_rows():
        error = Condition(name, "|>", text, tuple(filter(None, parsers)))
        conditions[key] = Condition("", "|>", template, error=error)
    keys = lines.select("row").join(errors, "row", "left", maintain_order="left")
    return ErrorPatterns(keys["key"], conditions)


def rough_patterns_of(batch: EntryBatch) -> pl.Series:
    """Return a string for each message and error, without parsing the lines."""
    lines = pl.Series(batch.line)
    texts = [messages_of(lines), lines.str.extract(_QUOTED_ERROR)]
    texts += [pl.Series(batch.metadata[n]) for n in batch.metadata if is_error_field(n)]
    parts = [masked(each.cast(pl.String)) for each in texts]
    return pl.select(pl.concat_str(parts, ignore_nulls=True)).to_series()


def _in_fields(cells: pl.DataFrame) -> pl.DataFrame:
    """Return the errors among the cells, in the order of `_NAMES`.

    Of a stack trace, the text is its exception, and of other texts their first line.
    """
    name, value = pl.col("name"), pl.col("value")
    ranks = [pl.when(name.str.contains(each)).then(n) for n, each in enumerate(_NAMES)]
    names = cells.select(name.unique()).with_columns(rank=pl.coalesce(ranks))
    found = cells.join(names.drop_nulls(), "name")
    found = found.filter(pl.col("source") != "label", type="string")
    found = found.with_columns(exception=exception_in(value))
    exception = pl.concat_str(pl.col("exception").struct.field("name", "text"))
    has_frames = value.str.contains(FRAME)
    before = pl.when(~value.str.starts_with(exception)).then(pl.lit(REST_MARK))
    text = (
        pl.when(has_frames & exception.is_not_null())
        .then(before.fill_null("") + exception + REST_MARK)
        .when(~name.str.contains(f"(?i){_STACK}") | exception.is_not_null())
        .then(value.str.replace_all(r"(?s)^\s+|[\r\n].*", REST_MARK))
    )
    found = found.sort("rank", name.str.len_chars(), "name", "row")
    is_in_line = pl.col("source") == "parsed"
    return found.select("row", "name", "parser", text=text, is_in_line=is_in_line)


def _in_text(lines: pl.DataFrame, regex: str) -> pl.DataFrame:
    return lines.select(
        "row",
        name=pl.lit(_IN_TEXT),
        parser=pl.lit(f"regexp `{regex}`"),
        text=pl.col("line").str.extract(regex),
        is_in_line=True,
    )


def _without_own_text(errors: pl.DataFrame) -> pl.DataFrame:
    """Shorten each `template` that includes the error to what precedes all fields."""
    message = pl.col("message")
    has_fields = pl.col("is_in_line") & (message == pl.col("line"))
    has_fields |= message.str.contains(_QUOTED_ERROR)
    header = message.str.extract(_BEFORE_FIELDS).replace("", None) + REST_MARK
    headers = errors.select(pl.when(has_fields).then(header).fill_null("")).to_series()
    return errors.with_columns(
        template=pl.when(has_fields | (message == pl.col("text")))
        .then(templates_of(headers))
        .otherwise("template")
    )
