"""Read levels that are not in an entry's line, such as those of a table's column.

The store finds a level in the line itself, as it does for a push. The spellings and
numbers here are the same: those of `distributor.enrich.level_words`.
"""

import polars as pl

from loki_py.config.limits import Limits
from loki_py.distributor.enrich.level_words import (
    EXTENDED_CODE_OF_VALUE,
    EXTENDED_SCALES,
    LEVELS,
    PINO,
    SYSLOG,
    NumberScale,
)
from loki_py.distributor.enrich.levels import detector_of
from loki_py.importing.assembly import arrow_of
from loki_py.importing.formats.time_fields import Columns, named_first, words_of
from loki_py.importing.notes import Notes

_NAMES = ["level", "lvl", "severity", "levelname", "loglevel", "l"]
_LEVELS_BY_WORD = {
    word.decode(): LEVELS[code] for word, code in EXTENDED_CODE_OF_VALUE.items()
}
_NUMBER = "^-?[0-9]+$"


def level_field_of(columns: Columns) -> str | None:
    """Return the level field of a sample; one with words beats one with numbers."""
    usual = named_first(columns.names, _NAMES)
    hints = {"level", "severity", "type", "priority"}
    others = [name for name in columns.names if hints.intersection(words_of(name))]
    for name in (*usual, *others):
        values = columns.column(name).drop_nulls()
        # Other fields may hold single letters that are no levels.
        known = _of_words(
            values if name in usual else values.filter(values.str.len_bytes() > 1)
        )
        if known.count() > len(values) / 2:
            return name
    return next(iter(usual), None)


def levels_of_field(
    columns: Columns, name: str, notes: Notes, *, is_given: bool
) -> pl.Series:
    """Return the levels; null for an unknown word, which the store then looks at.

    Args:
        is_given: the user named the field, so its numbers are levels of some scale.
    """
    values = columns.column(name).str.strip_chars()
    levels, is_number = _of_words(values), values.str.contains(_NUMBER).fill_null(False)
    if not is_number.any():
        return levels
    names = {each.lower() for each in columns.names}
    scales = [scale for scale in EXTENDED_SCALES if names.intersection(scale.fields)]
    if is_given and not scales:
        scales = [SYSLOG, PINO]
        notes.warn(f"the numbers in {name} were taken for those of syslog, or of pino")
    for scale in scales:
        levels = levels.fill_null(_of_numbers(values, scale))
    if (is_unknown := is_number & levels.is_null()).any():
        notes.warn(
            f"the numbers in {name} mean different levels in different programs, so "
            "the level is unknown; --level-field names a field with the level"
        )
    return levels.set(is_unknown, "unknown")


def levels_of_priorities(priorities: pl.Series, lines: pl.Series) -> pl.Series:
    """Return the levels of syslog's numbers, unless a line states its own."""
    defaults = _of_numbers(priorities, SYSLOG)
    found = detector_of(Limits()).levels_of(
        arrow_of(lines.fill_null("")), arrow_of(defaults), is_default=True
    )
    return pl.Series(found).set(defaults.is_null(), None)


def _of_numbers(values: pl.Series, scale: NumberScale) -> pl.Series:
    levels = {str(number): level for number, level in scale.levels.items()}
    return values.replace_strict(levels, default=None, return_dtype=pl.String)


def _of_words(values: pl.Series) -> pl.Series:
    lower = values.str.strip_chars().str.to_lowercase()
    return lower.replace_strict(_LEVELS_BY_WORD, default=None, return_dtype=pl.String)
