"""Choose the field that holds the time of JSON or logfmt records, or of table rows."""

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, tzinfo
from enum import IntEnum
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
import polars as pl

from loki_py.base.time_units import DAY_S, HOUR_S
from loki_py.importing.formats.context import FileContext
from loki_py.importing.options import Unreadable
from loki_py.importing.times.file_times import FieldReader, format_of_field
from loki_py.importing.times.formats import DATE_ONLY, TimeFormat
from loki_py.importing.times.stamps import (
    Ints,
    is_ordered,
    is_zone_offset,
    rough_seconds,
)
from loki_py.importing.times.zones import zone_of

FIELDS_TRIED_MAX = 50
"""Maximum fields whose values are searched for times, the likeliest names first."""

_USUAL_NAMES = [
    "timestamp",
    "time",
    "ts",
    "t",
    "datetime",
    "eventtime",
    "asctime",
    "timeiso8601",
    "timelocal",
    "timemillis",
    "tdate",
    "timecreated",
    "timegenerated",
    "logtime",
    "logtimestamp",
    "loggedat",
    "dateandtime",
    "timeutc",
    "utctime",
    "timestamputc",
]
"""In order of preference, without case and punctuation."""
_LIKELY_NAMES = ["date", "datum", "created", "createdat", "start", "starttime"]
_TIME_WORD = re.compile(
    r"(?:time|timestamp|date)s?$|^(?:ts|epoch|when|created|logged|received|start|utc"
    r"|datum|zeit|uhrzeit|zeitstempel)$"
)
_ZONE_FIELD = re.compile(
    r"\b(?:tz|time ?zone|(?:utc|gmt|tz|(?:time ?)?zone) ?off(?:set)?)$"
)
_MAYBE_ZONE_FIELDS = ("zone", "offset")
_EXACT_NAME = re.compile(
    "(?:ts|time|stamp|date|epoch|unix|utc|iso|8601|event|log|[mnu]?s"
    "|(?:milli|micro|nano|sec|ond)s?)+"
)
"""Matches names that say how a time is written, but not that it is another one."""
_CLOCK_ONLY = r"^[0-9]{1,2}[:.][0-9]{2}(?:[:.][0-9]{2}|\s*$| ?[AaPp])"
_MIDNIGHT = r"[ T]0?0:00(?::00(?:\.0+)?)?$"
_DIFFERENT_S = 300
"""Two fields hold different times if they are further apart than this."""
_OFFSET_S_MAX = 14 * HOUR_S + 2


class NameRank(IntEnum):
    """How strongly a field's name suggests that it holds the record's time."""

    USUAL = 0
    TIMELIKE = 1
    OTHER = 2


@dataclass(frozen=True, slots=True)
class Columns:
    """The fields of some records; `column` returns one as text, null where missing."""

    names: Sequence[str]
    column: Callable[[str], pl.Series]


@dataclass(frozen=True, slots=True)
class TimeField:
    """One field, a date and a time of day, or seconds and their nanoseconds.

    Attributes:
        zone_name: of the field with the zone of times that name none.
    """

    names: tuple[str, ...]
    reader: FieldReader
    zone_name: str = ""

    @property
    def all_names(self) -> list[str]:
        return [*self.names, *filter(None, [self.zone_name])]

    def is_decided(self, columns: Columns) -> bool:
        """See `Decoder.is_decided`."""
        return self.reader.is_decided(_texts_of(columns, self.names))

    def read(self, columns: Columns, numbers: Ints) -> Ints:
        """Return the time of each record, or NO_TIME; raise Contradiction."""
        zones = (
            columns.column(self.zone_name).replace("", None) if self.zone_name else None
        )
        return self.reader.read(_texts_of(columns, self.names), numbers, zones)

    def __str__(self) -> str:
        return f"in {' and '.join(self.all_names)}, {self.reader.main_reader}"


class Score(NamedTuple):
    """What speaks against a field, the gravest first; the lowest score is the best."""

    is_rare: bool  # most records have no time in it
    is_date_only: bool
    is_scattered: bool  # plain numbers, spread over years, as ids and durations are
    rank: NameRank
    is_in_text: bool  # more text follows the time, as in a message
    missing_count: int
    is_unordered: bool
    is_constant: bool


@dataclass(frozen=True, slots=True)
class Candidate:
    """A field with times.

    Attributes:
        position: among the fields of the records.
        seconds: for each record, its rough time or NaN.
    """

    names: tuple[str, ...]
    form: TimeFormat
    score: Score
    position: int
    seconds: npt.NDArray[np.float64]
    has_zone: bool
    has_fraction: bool

    def __str__(self) -> str:
        return " and ".join(self.names)


def words_of(name: str) -> list[str]:
    """Split a name such as `TimeCreated` or `log.level` into words in lower case."""
    return [
        word.lower() for word in re.findall("[A-Z]?[a-z]+|[A-Z]+(?![a-z])|[0-9]+", name)
    ]


def named_first(names: Sequence[str], wanted: Sequence[str]) -> list[str]:
    """Return the names in `wanted`, in its order, ignoring case and punctuation."""
    plain = {name: "".join(words_of(name)) for name in names}
    found = (name for name in plain if plain[name] in wanted)
    return sorted(found, key=lambda name: wanted.index(plain[name]))


def rank_of(name: str) -> NameRank:
    words = words_of(re.sub(r"\(.*\)$", "", name))
    if "".join(words) in _USUAL_NAMES:
        return NameRank.USUAL
    # Words such as `update` and `candidate` only end like `date`.
    own = [
        word for word in words if not re.fullmatch(r"(?:up|candi|man|vali)dates?", word)
    ]
    is_timelike = any(map(_TIME_WORD.search, own)) or words[1:][-1:] == ["at"]
    return NameRank.TIMELIKE if is_timelike else NameRank.OTHER


def time_field_of(
    columns: Columns, file: FileContext, given: Sequence[str], *, is_utc: bool = False
) -> TimeField | None:
    """Return the time field of a sample of records; warn if the choice is doubtful.

    Args:
        given: the names from `--time-field`.

    Raises: Unreadable if the records lack a given field.
    """
    if missing := [name for name in given if name not in columns.names]:
        names = ", ".join(columns.names[:FIELDS_TRIED_MAX])
        raise Unreadable(
            f"it has no field {missing[0]!r} for --time-field, only {names}"
        )
    found = candidates_of(columns, file, given=given)
    if not found:
        return None
    if not given and found[0].score.rank > NameRank.USUAL:
        _check_usual_fields(columns)
    best = found[0] if given else _exact_form_of(_best_of(found, file), found, file)
    return field_of(best, columns, file, is_main=True, is_utc=is_utc)


def _check_usual_fields(columns: Columns) -> None:
    """Raise Unreadable if a field has a usual name and times in an unknown format."""
    for name in named_first(columns.names, _USUAL_NAMES):
        values = columns.column(name)
        is_time = values.str.contains("[0-9]:[0-9]{2}") & ~values.str.contains(
            _CLOCK_ONLY
        )
        if int(is_time.sum()) > len(values) / 2:
            raise Unreadable(
                f"the times in {name}, such as {values.filter(is_time)[0][:50]!r}, "
                "cannot be read; name their format with --time-format, or use "
                "--time-field"
            )


def field_of(
    candidate: Candidate,
    columns: Columns,
    file: FileContext,
    *,
    is_main: bool,
    is_utc: bool = False,
) -> TimeField:
    name, zone = str(candidate), _zone_in_name(candidate) or (UTC if is_utc else None)
    is_whole = candidate.score.rank < NameRank.OTHER
    reader = FieldReader(file.times, name, candidate.form, is_main, is_whole, zone)
    is_local = not (candidate.has_zone or zone or file.options.has_zone)
    zone_name = _zone_field_of(columns, file) if is_local else ""
    return TimeField(candidate.names, reader, zone_name)


def _zone_in_name(candidate: Candidate) -> tzinfo | None:
    stated = re.search(r"\((.+)\)$", name := str(candidate))
    is_utc = not {"utc", "gmt"}.isdisjoint(words_of(name))
    return (stated and zone_of(stated[1])) or (UTC if is_utc else None)


def _zone_field_of(columns: Columns, file: FileContext) -> str:
    """Return the field with the zone of the records' times; warn of a doubtful one.

    A field such as `user_timezone`, or one with several names of zones, may be data.
    """
    names = {name: " ".join(words_of(name)) for name in columns.names}
    found = [name for name, words in names.items() if _ZONE_FIELD.search(words)]
    for name in (*found, *named_first(columns.names, _MAYBE_ZONE_FIELDS)):
        values = columns.column(name).drop_nulls().unique()
        are_offsets = values.str.contains("^(?:UTC|GMT)?[+-][0-9]{2}:?[0-9]{2}$").all()
        is_one_name = len(values) == 1 and not values.str.contains("^[+-]?[0-9]").any()
        is_zone = (len(values) and are_offsets) or (is_one_name and zone_of(values[0]))
        if is_zone and (name not in found or _ZONE_FIELD.fullmatch(names[name])):
            return name
    if found:
        file.notes.warn(f"the field {found[0]} is ignored; --timezone names the zone")
    return ""


def candidates_of(
    columns: Columns,
    file: FileContext,
    *,
    given: Sequence[str] = (),
    rank_max: NameRank = NameRank.OTHER,
) -> list[Candidate]:
    """Return the fields that hold times, the best first."""
    ranks = {name: rank_of(name) for name in columns.names}
    names = sorted((n for n in ranks if ranks[n] <= rank_max), key=ranks.__getitem__)
    names = list(given[:1]) or names[:FIELDS_TRIED_MAX]
    pairs = [tuple(given)] if given[1:] else list(_pairs_of(columns, names))
    if given and not given[1:]:
        pairs = [pair for pair in _pairs_of(columns, columns.names) if given[0] in pair]
    found = (
        _candidate_of(columns, own, file, is_given=bool(given))
        for own in (*pairs, *((name,) for name in names))
    )
    return sorted(filter(None, found), key=_preference_of)


def _preference_of(candidate: Candidate) -> tuple[int, ...]:
    preferred = [*_USUAL_NAMES, *_LIKELY_NAMES, "".join(words_of(candidate.names[0]))]
    by_name = preferred.index(preferred[-1])
    return *candidate.score, -len(candidate.names), by_name, candidate.position


def _pairs_of(columns: Columns, names: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the pairs of fields that may be one time."""
    for name in names:
        at, words = columns.names.index(name), words_of(name)
        near = [*columns.names[max(at - 1, 0) : at], *columns.names[at + 1 : at + 2]]
        if columns.column(name).str.strip_chars().str.contains(_CLOCK_ONLY).any():
            twin = "".join(words).replace("time", "date")
            dates = named_first(columns.names, [twin, "date", "datum"])
            yield from (
                (date, name) for date in dict.fromkeys([*dates, *near]) if date != name
            )
        yield from ((name, other) for other in near if _are_nanos(other))


def _are_nanos(name: str) -> bool:
    return any(word in {"nano", "nanos", "nsec"} for word in words_of(name))


def _texts_of(columns: Columns, names: Sequence[str]) -> pl.Series:
    first, *rest = (columns.column(name).str.strip_chars() for name in names)
    if not rest:
        return first
    if _are_nanos(names[1]):
        return first + "." + rest[0].fill_null("0").str.zfill(9)
    # A spreadsheet adds midnight to a date.
    dates = first.str.replace(_MIDNIGHT, "")
    return dates.set(dates.str.contains(":").fill_null(False), None) + " " + rest[0]


def _candidate_of(
    columns: Columns, names: tuple[str, ...], file: FileContext, *, is_given: bool
) -> Candidate | None:
    texts = _texts_of(columns, names)
    if (found := format_of_field(texts, file.times.field_formats)) is None:
        return None
    (form, stamps), rank = found, min(map(rank_of, names))
    own_s = rough_seconds(form, stamps)
    is_unordered, span_s = not is_ordered(own_s), int(np.ptp(own_s))
    score = Score(
        is_rare=len(stamps) < len(texts) / 2,
        is_date_only=form is DATE_ONLY,
        is_scattered=not form.is_distinct and is_unordered and span_s > 365 * DAY_S,
        rank=rank,
        is_in_text=int(stamps["rest"].str.contains("^ [^(]").sum()) > len(stamps) / 2,
        missing_count=len(texts) - len(stamps),
        is_unordered=is_unordered,
        is_constant=not span_s,
    )
    is_any_number = rank == NameRank.OTHER and not form.is_distinct
    if not is_given and (is_any_number or (score.is_rare and rank > NameRank.USUAL)):
        return None
    seconds = np.full(len(texts), np.nan)
    seconds[stamps["row"]] = own_s
    has_zone = stamps["zone"].null_count() < len(stamps)
    position, has_fraction = columns.names.index(names[0]), stamps["has_fraction"].any()
    return Candidate(names, form, score, position, seconds, has_zone, has_fraction)


def _best_of(found: Sequence[Candidate], file: FileContext) -> Candidate:
    """Choose among fields; warn if another is as good, and holds other times."""
    first, advice = found[0], "--time-field names the field"
    score = first.score
    others = [each for each in found if _differ(each, first)]
    equals = [each for each in others if each.score == score]
    # A logger writes its own fields before those of the message.
    best = min([first, *equals], key=lambda each: (not each.has_zone, each.position))
    rivals = [each for each in (first, *equals) if each is not best]
    if score.is_unordered or score.is_constant:
        steady = score._replace(is_unordered=False, is_constant=False)
        rivals += [e for e in others if e.score._replace(rank=score.rank) == steady]
    if rivals:
        file.notes.warn(
            f"the time is taken from {best}, but {rivals[0]} holds other times; "
            + advice
        )
    elif score.is_date_only:
        file.notes.warn(f"{best} has no time of day, so it is midnight; {advice}")
    elif score.is_scattered or (score.is_unordered and score.rank > NameRank.USUAL):
        file.notes.warn(
            f"the time is taken from {best}, but the records are not in its order; "
            + advice
        )
    return best


def _exact_form_of(
    best: Candidate, found: Sequence[Candidate], file: FileContext
) -> Candidate:
    """For a local time, prefer a field that has the same time with a zone."""
    if best.has_zone or _zone_in_name(best):
        return best
    for other in found:
        apart_s = np.abs(best.seconds - other.seconds)
        is_same = (apart_s <= _OFFSET_S_MAX) & is_zone_offset(apart_s)
        if not ((other.has_zone or _zone_in_name(other)) and is_same.mean() > 0.9):
            continue
        is_exact = _EXACT_NAME.fullmatch("".join(words_of(str(other))))
        if (
            is_exact
            and other.has_fraction >= best.has_fraction
            and other.score.missing_count <= best.score.missing_count
        ):
            return other
        if not file.options.has_zone and np.nanmax(apart_s) > _DIFFERENT_S:
            file.notes.warn(
                f"the time is taken from {best}, which names no zone, but {other} may "
                "hold the same time in another zone; --time-field names the field"
            )
    return best


def _differ(one: Candidate, other: Candidate) -> bool:
    """Return whether two fields hold different times, even in other zones."""
    apart_s = np.abs(one.seconds - other.seconds)
    is_offset = (apart_s <= DAY_S) & is_zone_offset(apart_s)
    return bool(
        np.count_nonzero((apart_s > _DIFFERENT_S) & ~is_offset) > len(apart_s) / 2
    )
