"""Find the first time in each line of text, and classify the text before it."""

from collections.abc import Sequence
from enum import IntEnum
from functools import cache

import numpy as np
import polars as pl

from loki_py.distributor.enrich.level_words import EXTENDED_WORDS
from loki_py.importing.times.formats import (
    AT_START,
    COLOUR,
    END,
    FORMATS,
    HINT,
    LETTER,
    TimeFormat,
)
from loki_py.importing.times.groups import formats_in
from loki_py.importing.times.stamps import Ints, Mask, stamps_of


class Place(IntEnum):
    """Where a time stands; the higher, the less likely it is the line's own time."""

    START = 0  # [2006-01-02 15:04:05] …
    AFTER_FIELDS = 1  # INFO [main] 10.0.0.1 2006-01-02 15:04:05 …
    AFTER_NAME = 2  # worker: 2006-01-02 15:04:05 …
    AFTER_LABEL = 3  # Start-Date: 2006-01-02 15:04:05
    IN_SENTENCE = 4  # the token expired at 2006-01-02 15:04:05
    IN_VALUE = 5  # WHERE created > '2006-01-02 15:04:05'
    IN_TRACE = 6  # ValueError: 2006-01-02 15:04:05 …


_LEVEL = "|".join(word.decode().upper() for word in EXTENDED_WORDS)
_ANY_LEVEL = rf"(?i-u:{_LEVEL}){END}"

PADDED_LEVEL = rf"^ {{1,6}}(?:{COLOUR})*\[?(?:{_LEVEL}){END}"
"""Matches lines that are indented only to align their level, as with log4j's `%5p`."""

LOG_LINE = (
    rf"(?:{END}|{COLOUR})(?:{_LEVEL}){END}"
    rf'|\[ *(?:\w*:)?{_ANY_LEVEL} *\]|\] "[A-Z]+ '
)
"""Matches the level or the request of a line that is an entry of its own."""

TRACE_LINE = (
    r"^(?:Caused by: |Suppressed: |Traceback \(most recent call last\)"
    r"|During handling of the above |The above exception was |goroutine [0-9]+ \["
    r"|\[signal |exit status [0-9]+$|Node\.js v[0-9]"
    r"|created by |[\w.$]+(?:Exception|Error|Throwable)(?::|$)|[\w./*()-]+\(.*\)$)"
)
"""Matches the lines of stack traces that are not indented."""

CLOCK = r"[0-9]{1,2}:[0-9]{2}:[0-9]{2}"
"""Matches every time of day, also one whose date cannot be read."""

ENDS_WITH_PREPOSITION = (
    rf"{END}(?:at|on|since|until|from|to|by|is|was|of|after|before|and|between|than|for)"
    " +$"
)

_WORD = rf"(?:{LETTER}|_)[^\s|]*"
_FIELD = (
    r"\[[^\]]*\]|\([^)]*\)|<[^>]*>|[^\s\[]*[0-9]\S*|[ -/:-@\[-^`{-~\t]"
    rf"|{_ANY_LEVEL}|[A-Z]{END}|{_WORD} *\|"
)
_FIELDS = rf"(?:{_FIELD})*"
_ACCESS_LOG = r"^.* - \S+ \[$"
_ENDS_WITH_LEVEL = rf"{END}(?:{_LEVEL}){END}{_FIELDS}$"
_UP_TO_TWO_WORDS = rf"^{_FIELDS}(?:{_WORD}[\s|]{_FIELDS})?{_WORD}(?:[\s|]{_FIELDS})?$"
_LABEL = rf"^\W*(?:{_WORD} +){{0,3}}{_WORD} ?: +$"
_RULES = (
    (Place.START, rf"^{AT_START}$"),
    (Place.IN_VALUE, rf"""(?:[\s:,;=(\[]['"]|[^=]=\(?|{LETTER}\()$"""),
    (Place.IN_SENTENCE, ENDS_WITH_PREPOSITION),
    (Place.AFTER_FIELDS, rf"^{_FIELDS}$|{_ACCESS_LOG}"),
    (Place.IN_SENTENCE, rf": +{_WORD} +$"),
    (Place.AFTER_NAME, f"{_UP_TO_TWO_WORDS}|{_ENDS_WITH_LEVEL}"),
)
"""The first rule that matches the text before a time applies; else it is a sentence."""
_EXCEPTION = rf"{TRACE_LINE}|^(?:[\w$]+\.)+[A-Z][\w$]*: |^at |^File \""


def placed(form: TimeFormat, heads: pl.Series, rows: Ints) -> pl.DataFrame:
    """Return the stamps of a format in the lines `rows`, valid or not.

    They have the further columns `form` (its position in FORMATS), `place` and
    `is_indented`, and `row` is a position in `heads`.
    """
    texts = heads if len(rows) == len(heads) else heads[rows]
    stamps = stamps_of(form, texts, is_field=False)
    place, is_indented = places_of(stamps["prefix"], stamps["rest"])
    return stamps.with_columns(
        row=rows[stamps["row"].to_numpy()],
        form=FORMATS.index(form),
        place=place,
        is_indented=is_indented,
    )


def first_times(
    heads: pl.Series, rows: Ints, formats: Sequence[TimeFormat]
) -> pl.DataFrame:
    """Return the leftmost valid stamp of each line that has one; see `placed`."""
    rows = rows[heads[rows].str.contains(HINT).to_numpy()]
    found = []
    for form in formats_in(heads[rows], formats):
        found.append(own := placed(form, heads, rows))
        # No later format can be further left than a time at the start.
        done = own.filter(pl.col("is_valid"), pl.col("prefix") == "")["row"]
        if not len(rows := np.setdiff1d(rows, done, assume_unique=True)):
            break
    if not found:
        return _no_stamps()
    stamps = pl.concat(found).filter("is_valid")
    stamps = stamps.sort("row", pl.col("prefix").str.len_bytes(), "form")
    return stamps.unique("row", keep="first", maintain_order=True)


@cache
def _no_stamps() -> pl.DataFrame:
    return placed(FORMATS[0], pl.Series([], dtype=pl.String), np.arange(0))


def clock_places(heads: pl.Series) -> Ints:
    """Return where each line has its first time of day; IN_TRACE if it has none."""
    places = np.full(len(heads), Place.IN_TRACE)
    rows = np.flatnonzero(heads.str.contains(CLOCK).to_numpy())
    if not len(rows):
        return places
    pattern = rf"^(.*?){CLOCK}\S*(.?)"
    prefix, rest = heads[rows].str.extract_groups(pattern).struct.unnest()
    place, is_indented = places_of(prefix.fill_null(" "), rest.fill_null(""))
    is_duration = (rest == "").fill_null(True).to_numpy() & (place > Place.AFTER_FIELDS)
    places[rows] = np.where(is_indented | is_duration, Place.IN_TRACE, place)
    return places


def places_of(prefixes: pl.Series, rests: pl.Series) -> tuple[Ints, Mask]:
    """Return the place of each time, and whether its line is indented."""
    places = np.zeros(len(prefixes), np.int64)
    is_indented = np.zeros(len(prefixes), np.bool_)
    rows = np.flatnonzero((prefixes != "").to_numpy())
    if not len(rows):
        return places, is_indented
    texts = prefixes[rows].str.replace_all(COLOUR, "")
    # One space may pad the day of a date.
    is_deep = texts.str.contains(r"^\s") & (texts != " ")
    is_indented[rows] = (is_deep & ~texts.str.contains(PADDED_LEVEL)).to_numpy()
    texts = texts.str.strip_chars_start()
    is_last = rests[rows].str.contains(r"^\s*$").to_numpy()
    is_label = is_last & texts.str.contains(_LABEL).to_numpy()
    is_exception = texts.str.contains(_EXCEPTION).to_numpy()
    places[rows] = np.select(
        [is_exception, is_label], [Place.IN_TRACE, Place.AFTER_LABEL], Place.IN_SENTENCE
    )
    is_left = ~is_exception & ~is_label
    rows, texts = rows[is_left], texts.filter(is_left)
    for place, pattern in _RULES:
        if not len(rows):
            break
        is_match = texts.str.contains(pattern).to_numpy()
        places[rows[is_match]] = place
        rows, texts = rows[~is_match], texts.filter(~is_match)
    return places, is_indented


def leads_of(prefixes: pl.Series) -> pl.Series:
    """Return the first two words before each time, which tell kinds of lines apart."""
    words = prefixes.str.replace_all(COLOUR, "").str.extract_all(f"{LETTER}+")
    return words.list.head(2).list.join(" ")
