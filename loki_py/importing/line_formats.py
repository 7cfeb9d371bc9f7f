"""Decode lines into the rows of `assembly`: text, logfmt, JSON, and their wrappers.

Pure.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any

import msgspec
import numpy as np
import polars as pl

from loki_py.config.units import NS_PER_S
from loki_py.importing.assembly import LABEL, LEVEL, METADATA
from loki_py.importing.levels import levels_of_text, levels_of_values
from loki_py.importing.options import FileOptions, Format, Notes, Unreadable
from loki_py.importing.times import FILE_TIME, NO_TIME, SAMPLE_ROWS, Ints, TimeReader
from loki_py.logql.stages.fields import Fields, json_fields, logfmt_fields
from loki_py.model.labels import normalized_name

TIME_NAMES = (
    "timestamp", "time", "ts", "t", "datetime", "date_time", "eventtime", "event_time",
    "asctime", "time_iso8601", "time_local", "timemillis", "t_date", "date",
)  # fmt: skip
LEVEL_NAMES = ("level", "lvl", "severity", "levelname", "loglevel", "log_level", "l")
"""Field names for the time and the level, each list in order of preference. Case and
punctuation around a name are ignored."""

SAMPLE_BATCHES_MAX = 3

FIELDS_TRIED_MAX = 50
"""Maximum fields, besides those in TIME_NAMES, that are searched for a timestamp."""

JOURNAL_FIELDS_MAX = 64
"""Maximum number of journal fields that become structured metadata."""

NO_TIME_FOUND = (
    "no time was found in its first lines; name it with --time-field, or with "
    "--time-regex and --time-format (`--time-format file` takes the file's time)"
)

_CRI = (
    r"^(?P<time>[0-9]{4}-\S+) (?P<stream>stdout|stderr) (?P<tag>[PF])\S*"
    r"(?: (?P<line>.*))?$"
)
_JSON_KEYS = {
    Format.DOCKER: r'^\{"log": ?".*"time": ?"',
    Format.JOURNAL: r'^\{.*"__REALTIME_TIMESTAMP" ?:',
}
_ZONE_NAME = r"[0-9]:[0-9.,]+ (?:[PMCE][SD]T|[CEW]ES?T|[BIJK]ST|AE[SD]T|MSK)\b"
_STACK_TRACE = (
    r"^(?:\s|$|Caused by: |Suppressed: |Traceback \(most recent call last\)"
    r"|During handling of the above |The above exception was |goroutine [0-9]+ \["
    r"|created by |[\w.$]+(?:Exception|Error|Throwable)(?::|$)|[\w./*()-]+\(.*\)$)"
)
"""Matches stack trace lines by their text. It is needed if every line gets a timestamp,
since a missing timestamp then cannot mark the lines that continue an entry."""

Decode = Callable[[pl.Series], pl.DataFrame]


@dataclass(frozen=True, slots=True)
class LineFile:
    """The state shared by the decoders of one file."""

    options: FileOptions
    modified_ns: int
    notes: Notes

    def reader_of(self, texts: pl.Series, *, is_field: bool) -> TimeReader | None:
        return TimeReader.of(texts, self.options, self.modified_ns, is_field=is_field)


def frames_of(batches: Iterable[pl.Series], file: LineFile) -> Iterator[pl.DataFrame]:
    """Yield the rows of a file, detecting its format from the first lines.

    Raises: Unreadable if the first lines have no timestamp; any error of `batches`.
    """
    decode = None
    last_ns: int | None = None
    for lines in _sample_first(batches):
        if decode is None:
            sample = lines.filter(lines.str.contains(r"\S"))
            if sample.is_empty():
                continue
            decode = _decoder_of(sample, file)
        frame = decode(lines)
        # A line without a timestamp inherits the previous line's. Lines before the
        # first timestamp get that first timestamp.
        times = frame["time"].forward_fill()
        last_ns = times.drop_nulls().first() if last_ns is None else last_ns  # type: ignore[assignment]
        if last_ns is None:
            raise Unreadable(NO_TIME_FOUND)
        frame = frame.with_columns(time=times.fill_null(last_ns))
        last_ns = frame["time"][-1] if len(frame) else last_ns
        if not file.options.joins_lines:
            frame = frame.with_columns(continues=False)
        yield frame


def named_first(names: Iterable[str], wanted: Sequence[str]) -> list[str]:
    """Return the names that match `wanted`, in the order of `wanted`."""
    plain = {name: normalized_name(name or "_").strip("_").lower() for name in names}
    found = (name for name in plain if plain[name] in wanted)
    return sorted(found, key=lambda name: wanted.index(plain[name]))


def time_field_of(
    columns: Mapping[str, Callable[[], pl.Series]], file: LineFile
) -> tuple[str, TimeReader] | None:
    """Return the field that holds the time, and its reader.

    A plain number counts as a timestamp only if the field's name suggests one.
    """
    given = file.options.time_field
    if given and given not in columns:
        names = ", ".join(list(columns)[:FIELDS_TRIED_MAX])
        raise Unreadable(f"it has no field {given!r} for --time-field, only {names}")
    usual = [given] if given else named_first(columns, TIME_NAMES)
    others = [] if given else [name for name in columns if name not in usual]
    for name in [*usual, *others[:FIELDS_TRIED_MAX]]:
        values = columns[name]().str.strip_chars()
        is_rare = values.null_count() > len(values) / 2
        is_number = values.str.contains("^[0-9.]+$").all()
        hints_at_time = any(word in name.lower() for word in ("time", "date", "_at"))
        if name in others and (is_rare or (is_number and not hints_at_time)):
            continue
        if reader := file.reader_of(values, is_field=True):
            return name, reader
    return None


def _sample_first(batches: Iterable[pl.Series]) -> Iterator[pl.Series]:
    """Yield the batches, merging the first few into a sample for format detection."""
    rest, first = iter(batches), []
    try:
        for lines in islice(rest, SAMPLE_BATCHES_MAX):
            first.append(lines)
            if sum(map(len, first)) >= SAMPLE_ROWS:
                break
    except (Unreadable, OSError):
        yield from [pl.concat(first)] if first else ()
        raise
    yield from [pl.concat(first)] if first else ()
    yield from rest


def _decoder_of(sample: pl.Series, file: LineFile) -> Decode:
    given = file.options.format
    kind = _format_of(sample.head(SAMPLE_ROWS), file) if given is Format.AUTO else given
    file.notes.recognized["format"] = kind
    if kind in _WRAPPERS:
        file.notes.recognized["time"] = "of each record"
        reader = TimeReader.of_distinct_formats(file.options, file.modified_ns)
        return lambda lines: _WRAPPERS[kind](lines, reader, file.notes)
    if kind is not Format.TEXT:
        parse = json_fields if kind is Format.JSON else logfmt_fields
        if (decode := _fields_decoder(parse, sample, file)) is not None:
            return decode
    return _text_decoder(sample, file)


def _format_of(sample: pl.Series, file: LineFile) -> Format:
    def share_of(pattern: str) -> float:
        return int(sample.str.contains(pattern).sum()) / len(sample)

    for kind, pattern in {**_JSON_KEYS, Format.CRI: _CRI}.items():
        if share_of(pattern) > 0.5:
            return kind
    if file.options.time_regex:
        return Format.TEXT
    # Choose the format with the largest share of lines, even without a majority: most
    # lines may belong to stack traces between the records.
    timed = TimeReader.of_distinct_formats(FileOptions(), 0).read(sample) != NO_TIME
    shares = {
        Format.TEXT: float(timed.mean()),
        Format.JSON: share_of(r'^\s*\{\s*"'),
        Format.LOGFMT: share_of(r"^[\w.@-]+=\S* .*\w="),
    }
    return max(shares, key=shares.__getitem__)


def _text_decoder(sample: pl.Series, file: LineFile) -> Decode:
    options = file.options
    pattern = options.time_regex

    def texts_of(lines: pl.Series) -> pl.Series:
        if not pattern:
            return lines
        groups = lines.str.extract_groups(f"({pattern})").struct.unnest()
        return groups.to_series(min(groups.width - 1, 1))

    reader = file.reader_of(texts_of(sample), is_field=bool(pattern))
    if reader is None:
        raise Unreadable(NO_TIME_FOUND)
    if options.zone is None and sample.head(SAMPLE_ROWS).str.contains(_ZONE_NAME).all():
        file.notes.warn(
            "time zone abbreviations are ignored; --timezone sets the file's zone"
        )

    def decode(lines: pl.Series) -> pl.DataFrame:
        times = reader.read(texts_of(lines))
        file.notes.recognized["time"] = str(reader)
        continues = times == NO_TIME
        # If every line got the file's mtime, only its text can mark a continuation.
        if not reader.readings and not continues.any():
            continues = lines.str.contains(_STACK_TRACE).to_numpy()
        elif (is_indented := lines.str.contains(r"^\s").to_numpy()).mean() < 0.99:
            # An indented line continues its entry, even if it contains a timestamp.
            continues |= is_indented
        times = np.where(continues & (np.arange(len(lines)) > 0), NO_TIME, times)
        frame = _frame_of(lines, times, continues)
        return frame.with_columns(levels_of_text(lines).alias(LEVEL))

    return decode


def _fields_decoder(
    parse: Callable[..., Fields], sample: pl.Series, file: LineFile
) -> Decode | None:
    """Return a decoder for JSON or logfmt lines; None if no field has a timestamp."""
    options = file.options
    fields = parse(sample.head(10 * SAMPLE_ROWS))
    is_record = np.zeros(len(fields.error), np.bool_)
    is_record[fields.cells.row] = True
    columns = {
        name: lambda name=name: fields.column(name).filter(is_record)
        for name in fields.names
    }
    given = _label_name_of(options.time_field)
    own = LineFile(replace(options, time_field=given), file.modified_ns, file.notes)
    if options.time_format == FILE_TIME or not (found := time_field_of(columns, own)):
        return None
    time_name, reader = found
    # Programs that write to one file may use different field names.
    times = [time_name, *([] if given else named_first(fields.names, TIME_NAMES))]
    levels = named_first(fields.names, LEVEL_NAMES)
    levels = [_label_name_of(options.level_field)] if options.level_field else levels
    names = list(dict.fromkeys([*times, *levels]))
    of_text = TimeReader.of_distinct_formats(options, file.modified_ns)
    file.notes.recognized |= {"level": f"in the field {levels[0]}"} if levels else {}

    def decode(lines: pl.Series) -> pl.DataFrame:
        parsed = parse(lines, names)
        stamps = reader.read(_first_of(parsed, times, len(lines)))
        file.notes.recognized["time"] = f"in the field {time_name}, {reader}"
        rows = np.flatnonzero(stamps == NO_TIME)
        stamps[rows] = of_text.read(lines[rows])
        # A record without a time is an entry too; other lines are stack traces.
        is_record = lines.str.contains(r'^(?:\{\s*"|[\w.@-]+=)').to_numpy()
        level = levels_of_values(_first_of(parsed, levels, len(lines)))
        frame = _frame_of(lines, stamps, (stamps == NO_TIME) & ~is_record)
        return frame.with_columns(level.alias(LEVEL))

    return decode


def _label_name_of(key: str) -> str:
    """Return the label name that the parsers give to a key or a dotted path."""
    return re.sub("[^a-zA-Z0-9_]", "_", key)


def _first_of(fields: Fields, names: Sequence[str], count: int) -> pl.Series:
    found = pl.Series([None] * min(count, 1), dtype=pl.String).new_from_index(0, count)
    for name in dict.fromkeys(names):
        found = found.fill_null(fields.column(name))
    return found


def _frame_of(lines: pl.Series, times: Ints, continues: Any) -> pl.DataFrame:
    time = pl.Series(times).replace(NO_TIME, None)
    return pl.DataFrame({"line": lines, "time": time, "continues": continues})


def _wrapped(
    raw: pl.Series, inner: pl.Series, times: Ints, notes: Notes
) -> pl.DataFrame:
    """Return rows for lines that Docker, CRI or the journal wrapped in records.

    A line that is not such a record, for example after a crash, is stored unchanged.
    """
    if (is_malformed := (times == NO_TIME) & (raw != "").to_numpy()).any():
        notes.warn(
            "some lines are not of the file's format, and are stored as they are"
        )
    lines = raw.zip_with(pl.Series(is_malformed), inner.fill_null(""))
    levels = levels_of_text(lines)
    if (is_json := lines.str.starts_with("{")).any():
        values = json_fields(lines, ["level"]).column("level")
        levels = levels_of_values(values).zip_with(is_json, levels)
    frame = _frame_of(lines, times, lines.str.contains(_STACK_TRACE))
    return frame.with_columns(levels.alias(LEVEL))


def _limit_continuations(frame: pl.DataFrame) -> pl.DataFrame:
    """Treat a line as a continuation only within a second of the previous line."""
    gap = pl.col("time").diff().over([n for n in frame.columns if n.startswith(LABEL)])
    is_soon = (gap.abs() < NS_PER_S).fill_null(True)
    return frame.with_columns(continues=pl.col("continues") & is_soon)


def _docker(lines: pl.Series, reader: TimeReader, notes: Notes) -> pl.DataFrame:
    fields = json_fields(lines, ["log", "stream", "time"])
    text, times = fields.column("log"), reader.read(fields.column("time"))
    inner = text.str.strip_suffix("\n").str.strip_suffix("\r")
    frame = _wrapped(lines, inner, times, notes).with_columns(
        fields.column("stream").alias(f"{LABEL}stream"),
        is_partial=~text.str.ends_with("\n").fill_null(True)
        & pl.Series(times != NO_TIME),
    )
    return _limit_continuations(frame)


def _cri(lines: pl.Series, reader: TimeReader, notes: Notes) -> pl.DataFrame:
    parts = lines.str.extract_groups(_CRI).struct.unnest()
    frame = _wrapped(lines, parts["line"], reader.read(parts["time"]), notes)
    frame = frame.with_columns(
        parts["stream"].alias(f"{LABEL}stream"),
        is_partial=(parts["tag"] == "P").fill_null(False),
    )
    return _limit_continuations(frame)


def _journal(lines: pl.Series, _: TimeReader, notes: Notes) -> pl.DataFrame:
    fields = json_fields(lines)

    def first_of(*names: str) -> pl.Series:
        return _first_of(fields, [n for n in names if n in fields.names], len(lines))

    micros = first_of("__REALTIME_TIMESTAMP").cast(pl.Int64, strict=False)
    times = (micros * 1_000).fill_null(NO_TIME).to_numpy()
    message = first_of("MESSAGE")
    rows = np.flatnonzero(message.is_null().to_numpy() & (times != NO_TIME))
    message = message.scatter(rows, [*map(_binary_message, lines[rows])])
    frame = _wrapped(lines, message, times, notes)
    # Fields that begin with `_` are the journal's own; the others are the program's.
    own = {"MESSAGE", "PRIORITY", "SYSLOG_IDENTIFIER"}
    names = sorted(n for n in fields.names if n[0] != "_" and n not in own)
    names = ["_SYSTEMD_UNIT", "_PID", *names[:JOURNAL_FIELDS_MAX]]
    service = first_of("SYSLOG_IDENTIFIER", "_COMM", "_SYSTEMD_UNIT")
    frame = frame.with_columns(
        service.alias(f"{LABEL}service_name"),
        first_of("_HOSTNAME").alias(f"{LABEL}host"),
        levels_of_values(first_of("PRIORITY")).fill_null(frame[LEVEL]).alias(LEVEL),
        *{
            (column := f"{METADATA}{name.strip('_').lower()}"): first_of(name).alias(
                column
            )
            for name in names
        }.values(),
    )
    return _limit_continuations(frame)


def _binary_message(line: str) -> str:
    """Decode a message with control bytes, which journalctl prints as numbers."""
    try:
        return bytes(msgspec.json.decode(line)["MESSAGE"]).decode(errors="replace")
    except (msgspec.DecodeError, KeyError, TypeError, ValueError):
        return line


_WRAPPERS = {Format.DOCKER: _docker, Format.CRI: _cri, Format.JOURNAL: _journal}
