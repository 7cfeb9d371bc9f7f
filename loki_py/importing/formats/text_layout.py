"""Guess from a sample of text how the first line of an entry looks."""

from dataclasses import dataclass

import numpy as np
import polars as pl

from loki_py.base.time_units import DAY_S, HOUR_S
from loki_py.importing.formats.places import (
    ENDS_WITH_PREPOSITION,
    LOG_LINE,
    PADDED_LEVEL,
    TRACE_LINE,
    Place,
    clock_places,
    first_times,
    leads_of,
    placed,
)
from loki_py.importing.times.formats import FORMATS, HINT, ISO, UNIX_TIME, TimeFormat
from loki_py.importing.times.groups import formats_in
from loki_py.importing.times.stamps import (
    OFFSET_STEP_S,
    is_ordered,
    is_zone_offset,
    rough_seconds,
    stamps_of,
)

DISTINCT_FORMATS = tuple(form for form in FORMATS if form.is_distinct)

_HEADER_LINES_MAX = 5
"""If few lines have a time, at most this many may precede the first of them."""

_KINDS_TRIED_MAX = 20
"""Maximum kinds of lines that are tried as the first line of blocks."""

_TIME_KEY = r"(?i)(?:time|ts|date|stamp)\W*$"


@dataclass(frozen=True, slots=True)
class TextLayout:
    """The first line of most entries.

    Attributes:
        has_blocks: the time follows words, and most lines have none.
        has_level: most first lines match LOG_LINE.
        lead: the words before the time, if it stands after words.
        is_paragraphs: each entry begins with an empty line, a label and the time.
        offset_s: the UTC offset of the times, if the messages repeat them in UTC.
        doubt: why the time may not be the entries' own; "" if there is no reason.
    """

    form: TimeFormat
    place: Place
    is_indented: bool
    has_fraction: bool
    has_blocks: bool
    has_level: bool
    lead: str
    is_paragraphs: bool
    offset_s: int | None
    doubt: str

    @property
    def place_max(self) -> Place:
        """The last place in which a time of this format is like the entries' own."""
        return max(self.place, Place.IN_SENTENCE) if self.is_column else self.place

    @property
    def is_column(self) -> bool:
        """Whether the time is a number among columns; the words before it vary."""
        return not self.form.is_distinct and self.place > Place.START


def layout_of(heads: pl.Series) -> TextLayout | None:
    """Return the layout of lines, given their starts; None if they have no time."""
    stamps, outer_count = _outer_stamps(heads)
    best, doubt = _best_of(stamps, heads, outer_count), ""
    if numeric := _numeric_times(heads, outer_count, best):
        best, doubt = numeric
    if best.is_empty():
        return None
    first = best.row(0, named=True)
    place = Place(first["place"])
    count = int((stamps["form"] == first["form"]).sum())
    is_dense = bool(numeric) or count > outer_count / 2
    is_worded = place > Place.AFTER_FIELDS
    return TextLayout(
        FORMATS[first["form"]],
        place,
        first["is_indented"],
        has_fraction=_is_mostly(best["has_fraction"]),
        has_blocks=place == Place.AFTER_LABEL or (is_worded and not is_dense),
        has_level=_is_mostly(heads[best["row"]].str.contains(LOG_LINE)),
        lead=leads_of(best["prefix"])[0],
        is_paragraphs=_are_paragraphs(best, heads),
        offset_s=_offset_of(best, heads),
        doubt=doubt or _doubt_of(best, heads, is_dense=is_dense),
    )


def _outer_stamps(heads: pl.Series) -> tuple[pl.DataFrame, int]:
    """Return the stamps of the lines outside stack traces, and count those lines."""
    is_inner = heads.str.contains(rf"^\s|^$|{TRACE_LINE}")
    count = int((~is_inner | heads.str.contains(PADDED_LEVEL)).sum())
    stamps = first_times(heads, np.arange(len(heads)), DISTINCT_FORMATS)
    undated = heads[np.setdiff1d(np.arange(len(heads)), stamps["row"])]
    if np.count_nonzero(clock_places(undated) <= Place.AFTER_FIELDS) > 2 * len(stamps):
        return stamps.clear(), count  # most lines have a time of day without a date
    stamps = stamps.filter(pl.col("place") < Place.IN_TRACE)
    if not stamps["is_indented"].all():
        return stamps.filter(~pl.col("is_indented")), count
    stamps = stamps.filter(pl.col("place") <= Place.AFTER_NAME)
    return stamps, count + len(stamps)


def _best_of(stamps: pl.DataFrame, heads: pl.Series, outer_count: int) -> pl.DataFrame:
    """Return the stamps of the most common kind of line that can begin entries."""
    if stamps.is_empty():
        return stamps
    blocks = _block_starts(stamps, heads)
    if _are_paragraphs(blocks, heads) and blocks["row"][0] == stamps["row"][0]:
        return blocks
    # Messages quote times, so a few times at the start of lines outweigh many in text.
    is_header = stamps["place"] <= Place.AFTER_FIELDS
    if int(is_header.sum()) >= len(stamps) / (10 if is_header[0] else 3):
        stamps = stamps.filter(is_header)
    best = _most_common(stamps, ["form", "place"])
    place = best["place"][0]
    is_dense = place != Place.AFTER_LABEL and len(stamps) > outer_count / 2
    return best if place <= Place.AFTER_FIELDS or is_dense else blocks


def _block_starts(stamps: pl.DataFrame, heads: pl.Series) -> pl.DataFrame:
    """Return the stamps of the lines that begin blocks with the same words, or none."""
    worded = stamps.filter(
        pl.col("place").is_between(Place.AFTER_NAME, Place.IN_SENTENCE)
    )
    if worded.is_empty():
        return worded
    kinds = worded.with_columns(lead=leads_of(worded["prefix"])).partition_by(
        "form", "place", "lead"
    )
    kinds = [kind.drop("lead") for kind in kinds[:_KINDS_TRIED_MAX]]
    repeated = [
        kind
        for kind in kinds
        if len(kind) > 1 and is_ordered(rough_seconds(FORMATS[kind["form"][0]], kind))
    ]
    if repeated:
        # A file may begin within a block, so prefer the lines that follow an empty one.
        return max(repeated, key=lambda kind: follows_empty_line(kind, heads).all())
    before = int((heads.head(worded["row"][0]) != "").sum())
    is_label = worded["place"][0] == Place.AFTER_LABEL
    is_header = len(kinds[0]) == 1 and before <= (_HEADER_LINES_MAX if is_label else 0)
    return kinds[0] if is_header else worded.clear()


def follows_empty_line(stamps: pl.DataFrame, heads: pl.Series) -> pl.Series:
    """Return which stamps are in the first line, or in one after an empty line."""
    return (heads.shift() == "").fill_null(True)[stamps["row"]]


def _are_paragraphs(stamps: pl.DataFrame, heads: pl.Series) -> bool:
    is_label = len(stamps) > 1 and stamps["place"][0] == Place.AFTER_LABEL
    return is_label and follows_empty_line(stamps, heads).all()


def _is_mostly(mask: pl.Series) -> bool:
    return int(mask.sum()) > len(mask) / 2


def _most_common(stamps: pl.DataFrame, keys: list[str]) -> pl.DataFrame:
    """Return the largest group of stamps; in a tie, the one that comes first."""
    return max(stamps.partition_by(keys), key=len)


def _numeric_times(
    heads: pl.Series, outer_count: int, written: pl.DataFrame
) -> tuple[pl.DataFrame, str] | None:
    """Return stamps that are plain numbers, and a doubt, if they are the lines' times.

    Args:
        written: the best stamps of a format that cannot be a plain number.
    """
    written_place = written["place"][0] if len(written) else Place.IN_TRACE
    if written_place == Place.START and len(written) > outer_count / 2:
        return None
    rows = np.flatnonzero(heads.str.contains(HINT).to_numpy())
    formats = [form for form in FORMATS if not form.is_distinct]
    found = (placed(form, heads, rows) for form in formats_in(heads[rows], formats))
    stamps = max((each.filter("is_valid") for each in found), key=len, default=None)
    if stamps is None or stamps.is_empty():
        return None
    best = _most_common(stamps, ["place"])
    is_first = best["place"][0] == Place.START
    form = FORMATS[best["form"][0]]
    # At the start of lines, a few suffice if they look like a log's times.
    is_log = is_first and written.is_empty() and best["row"][0] <= _HEADER_LINES_MAX
    is_log = is_log and len(best) > 2 and is_ordered(rough_seconds(form, best))
    if not is_log and len(stamps) <= outer_count * (0.5 if is_first else 0.8):
        return None
    # Ten digits may be an id; with a fraction, or as a date, they hardly are.
    is_sure = best["has_fraction"].all() or form is not UNIX_TIME
    if written.is_empty():
        is_sure |= is_first or best["prefix"].str.contains(_TIME_KEY).all()
    elif _precede_and_agree(best, written):
        is_sure = True
    elif not is_first or written_place <= Place.AFTER_FIELDS:
        return None
    return best, "" if is_sure else "it is a plain number"


def _precede_and_agree(numeric: pl.DataFrame, written: pl.DataFrame) -> bool:
    """Return whether the numbers come first, and are the same times in some zone."""
    both = numeric.join(written, "row")
    is_first = both["prefix"].str.len_bytes() < both["prefix_right"].str.len_bytes()
    apart_s = (both["clock_s"] - both["clock_s_right"]).to_numpy()
    return _is_mostly(is_first & pl.Series(is_zone_offset(apart_s)))


def _offset_of(best: pl.DataFrame, heads: pl.Series) -> int | None:
    """Return the offset between the entries' times and the UTC times in their text."""
    if best["zone"].null_count() < len(best):
        return None
    utc = stamps_of(ISO, heads, is_field=False).filter(
        "is_valid", pl.col("zone") == "Z"
    )
    both = utc.join_asof(best, on="row").drop_nulls("clock_s_right")
    apart_s = (both["clock_s_right"] - both["clock_s"]).to_numpy()
    # Offsets lie between -11 and +13 hours, but for a few islands.
    steps = np.round(
        ((apart_s + 11.5 * HOUR_S) % DAY_S - 11.5 * HOUR_S) / OFFSET_STEP_S
    )
    found, counts = np.unique(steps[is_zone_offset(apart_s)], return_counts=True)
    if counts.max(initial=0) <= len(both) / 2:
        return None
    return int(found[counts.argmax()]) * OFFSET_STEP_S


def _doubt_of(best: pl.DataFrame, heads: pl.Series, *, is_dense: bool) -> str:
    place, form = best["place"][0], FORMATS[best["form"][0]]
    if place >= Place.IN_SENTENCE and not is_ordered(rough_seconds(form, best)):
        return "it stands within the text, and the lines are not in its order"
    is_prose = is_dense and _is_mostly(
        best["prefix"].str.contains(ENDS_WITH_PREPOSITION)
    )
    if place == Place.IN_SENTENCE and (is_prose or len(best) < 3):
        return "it stands in a sentence"
    # If one kind of line precedes every time, even the first, that line begins entries.
    above = heads.shift().str.head(2).fill_null("")[best["row"]]
    is_apart = len(best) > 1 and np.diff(best["row"]).min() > 1
    if is_apart and above[0] and (above == above[0]).all():
        return "it is not in their first line, so earlier lines go to the entry before"
    return ""
