"""Decode the lines that Docker, CRI or the journal wrapped in records."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

import msgspec
import numpy as np
import polars as pl

from loki_py.base.time_units import NS_PER_S
from loki_py.importing.assembly import LABEL, LEVEL, METADATA
from loki_py.importing.formats.context import NUMBER, FileContext, nullable
from loki_py.importing.formats.levels import levels_of_priorities
from loki_py.importing.formats.log_lines import is_trace
from loki_py.importing.options import Format
from loki_py.importing.times.formats import ISO
from loki_py.importing.times.stamps import NO_TIME, Ints, stamps_of
from loki_py.logql.stages.fields import json_fields

JOURNAL_FIELDS_MAX = 64
"""Maximum number of journal fields that become structured metadata."""

DOCKER_PART_BYTES = 16 << 10
"""Docker splits a long line into records of this size."""

_STRING = r'"(?:[^"\\]|\\.)*"'
_STORED_FIELD = rf'\s*"(?:log|stream|time)"\s*:\s*{_STRING}[\s,]*'
_DOCKER_FIELD = rf'{_STORED_FIELD}|"attrs": ?\{{(?:{_STRING}|[:, ])*\}}[\s,]*'
_CRI = (
    r"^(?P<time>[0-9]{4}-\S+) (?P<stream>stdout|stderr) (?P<tag>[PF])\S*"
    r"(?: (?P<line>.*))?$"
)
PATTERNS = {
    # Log shippers write such records too, but with further fields.
    Format.DOCKER: (
        rf'^\{{"log": ?{_STRING}, ?(?:{_DOCKER_FIELD})*'
        rf'"time": ?{_STRING}[, ]*(?:{_DOCKER_FIELD})*\}}[\s,]*$'
    ),
    Format.JOURNAL: r'^\{.*"__REALTIME_TIMESTAMP" ?:',
    Format.CRI: _CRI,
}
"""Match the lines of each format."""

_NOT_STORED = "are not stored; --format json stores whole records"


@dataclass(frozen=True, slots=True)
class ContainerLines:
    """A `Decoder` for one of the formats in PATTERNS."""

    file: FileContext
    format: Format

    def is_decided(self, batch: pl.DataFrame) -> bool:  # noqa: ARG002
        return True

    def decode(self, batch: pl.DataFrame) -> pl.DataFrame:
        self.file.notes.recognized["time"] = "of each record"
        frame = _DECODERS[self.format](batch, self.file)
        # A line continues an entry only within a second of the line before it.
        labels = [name for name in frame.columns if name.startswith(LABEL)]
        is_soon = (pl.col("time").diff().over(labels).abs() < NS_PER_S).fill_null(True)
        return frame.with_columns(continues=pl.col("continues") & is_soon)


def _times_of(texts: pl.Series, batch: pl.DataFrame, file: FileContext) -> Ints:
    stamps = stamps_of(ISO, texts, is_field=True).filter("is_valid")
    rows, times = stamps["row"].to_numpy(), np.full(len(texts), NO_TIME)
    reader = file.times.reader(ISO, "time", is_main=True)
    times[rows] = reader.read(stamps, batch[NUMBER].to_numpy()[rows])
    return times


def _unwrapped(
    batch: pl.DataFrame, inner: pl.Series, times: Ints, file: FileContext
) -> pl.DataFrame:
    """Return the rows; a line that is no record, as after a crash, stays as it is."""
    is_malformed = (times == NO_TIME) & (batch["line"] != "").to_numpy()
    file.notes.warn_about(
        batch[NUMBER].to_numpy()[is_malformed],
        "it is not of the file's format, and is stored as it is, with the time of the "
        "line before it",
    )
    lines = batch["line"].zip_with(pl.Series(is_malformed), inner.fill_null(""))
    return pl.DataFrame(
        {"line": lines, "time": nullable(times), "continues": is_trace(lines)}
    )


def _docker(batch: pl.DataFrame, file: FileContext) -> pl.DataFrame:
    lines = batch["line"]
    fields = json_fields(lines, ["log", "stream", "time"])
    text, times = fields.column("log"), _times_of(fields.column("time"), batch, file)
    is_unwrapped = text.is_not_null() & pl.Series(times != NO_TIME)
    has_more = ~lines.str.contains(rf"^\s*\{{(?:{_STORED_FIELD})*\}}[\s,]*$")
    if file.options.format is Format.AUTO and has_more.any():
        is_unwrapped &= ~has_more | lines.str.contains(PATTERNS[Format.DOCKER])
    file.notes.warn_about(
        batch[NUMBER].filter(is_unwrapped & has_more).to_numpy(),
        f"its fields other than log, stream and time {_NOT_STORED}",
    )
    inner = text.str.strip_suffix("\n").str.strip_suffix("\r")
    frame = _unwrapped(batch, inner.zip_with(is_unwrapped, lines), times, file)
    is_partial = is_unwrapped & ~text.str.ends_with("\n")
    if is_partial.sum() > is_unwrapped.sum() / 2:  # a shipper may remove line ends
        is_partial &= text.str.len_bytes() >= DOCKER_PART_BYTES
    stream = fields.column("stream").alias(f"{LABEL}stream")
    if not is_unwrapped.all():  # a record that is stored whole continues no line
        goes_on = pl.col("part").shift(-1, fill_value=True).over(stream.name)
        parts = stream.to_frame().with_columns(part=is_unwrapped)
        is_partial &= parts.select(goes_on).to_series()
    return frame.with_columns(stream, is_partial=is_partial)


def _cri(batch: pl.DataFrame, file: FileContext) -> pl.DataFrame:
    parts = batch["line"].str.extract_groups(_CRI).struct.unnest()
    times = _times_of(parts["time"], batch, file)
    return _unwrapped(batch, parts["line"], times, file).with_columns(
        parts["stream"].alias(f"{LABEL}stream"),
        is_partial=(parts["tag"] == "P").fill_null(False),
    )


def _journal(batch: pl.DataFrame, file: FileContext) -> pl.DataFrame:
    lines = batch["line"]
    fields = json_fields(lines)

    def first_of(*names: str) -> pl.Series:
        found = lines.clear(len(lines))
        for name in filter(fields.names.__contains__, names):
            found = found.fill_null(fields.column(name))
        return found

    micros = first_of("__REALTIME_TIMESTAMP").cast(pl.Int64, strict=False)
    times = (micros * 1_000).fill_null(NO_TIME).to_numpy()
    message = first_of("MESSAGE")
    rows = np.flatnonzero(message.is_null().to_numpy() & (times != NO_TIME))
    message = message.scatter(rows, [*map(_binary_message, lines[rows])])
    # Fields that begin with `_` are the journal's own; the others are the program's.
    own = {"MESSAGE", "PRIORITY", "SYSLOG_IDENTIFIER"}
    names = sorted(n for n in fields.names if n[0] != "_" and n not in own)
    if more := names[JOURNAL_FIELDS_MAX:]:
        file.notes.warn(
            f"fields after the first {JOURNAL_FIELDS_MAX}, such as {more[0]}, "
            f"{_NOT_STORED}"
        )
    arrays = lines.str.count_matches(r'[{,] ?"[A-Z][A-Z0-9_]*" ?: ?\[')
    has_arrays = arrays > lines.str.count_matches(r'"MESSAGE" ?: ?\[')
    file.notes.warn_about(
        batch[NUMBER].filter(has_arrays).to_numpy(),
        f"its binary or repeated fields {_NOT_STORED}",
    )
    names = ["_SYSTEMD_UNIT", "_PID", *names[:JOURNAL_FIELDS_MAX]]
    columns = {f"{METADATA}{name.strip('_').lower()}": first_of(name) for name in names}
    # The kernel chooses its priorities, whatever words its messages have.
    is_of_kernel = first_of("SYSLOG_IDENTIFIER").eq_missing("kernel")
    columns |= {
        f"{LABEL}service_name": first_of("SYSLOG_IDENTIFIER", "_COMM", "_SYSTEMD_UNIT"),
        f"{LABEL}host": first_of("_HOSTNAME"),
        LEVEL: levels_of_priorities(
            first_of("PRIORITY"), message.set(is_of_kernel, "")
        ),
    }
    return _unwrapped(batch, message, times, file).with_columns(**columns)


def _binary_message(line: str) -> str:
    """Decode a message with control bytes, which journalctl prints as numbers."""
    try:
        return bytes(msgspec.json.decode(line)["MESSAGE"]).decode(errors="replace")
    except msgspec.DecodeError, KeyError, TypeError, ValueError:
        return line


_DECODERS: Mapping[Format, Callable[[pl.DataFrame, FileContext], pl.DataFrame]] = {
    Format.DOCKER: _docker,
    Format.CRI: _cri,
    Format.JOURNAL: _journal,
}
