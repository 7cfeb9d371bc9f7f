"""Make entries of syslog messages: their streams, timestamps and metadata. Pure."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.api.syslog.streams import SyslogStream, SyslogStreams
from loki_py.api.syslog.times import are_storable, times_of
from loki_py.config.limits import Limits
from loki_py.config.syslog_schema import SyslogConfig
from loki_py.config.zones import parse_zone
from loki_py.distributor.enrich.level_words import SYSLOG
from loki_py.distributor.enrich.levels import detector_of
from loki_py.importing.assembly import DistinctTimes
from loki_py.importing.times.names import ZONE_ABBREVIATIONS
from loki_py.model.batch import (
    EntryBatch,
    StreamIndex,
    Timestamps,
    value_bytes_of,
    with_names_as_columns,
    within_columns_max,
)
from loki_py.model.levels import DETECTED_LEVEL
from loki_py.model.results import Mask
from loki_py.wire.metadata import metadata_columns
from loki_py.wire.syslog.frames import Frames, Segment, frames_of
from loki_py.wire.syslog.messages import Messages, messages_of

_FACILITIES = (
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron",
    "authpriv", "ftp", "ntp", "audit", "alert", "clock",
    *(f"local{n}" for n in range(8)),
)  # fmt: skip
_SEVERITIES = ("emerg", "alert", "crit", "err", "warning", "notice", "info", "debug")
_STAMP = "syslog_timestamp"
_TEXT = pa.large_string()
_BY_PRIORITY = {
    name: pa.array([*values, *[None] * (256 - len(values))], _TEXT)
    for name, values in {
        "facility": [name for name in _FACILITIES for _ in _SEVERITIES],
        "severity": _SEVERITIES * len(_FACILITIES),
        DETECTED_LEVEL: [*SYSLOG.levels.values()] * len(_FACILITIES),
    }.items()
}
_OWN_NAMES = pa.array(
    [*_BY_PRIORITY, "procid", "msgid", _STAMP, "host", "program"], _TEXT
)


class Entries(NamedTuple):
    """Entries in order of time, and how many were adjusted for each reason.

    Attributes:
        streams: those of the batch.
        stamps: each message's own time, as it was written.
    """

    batch: EntryBatch
    adjusted: dict[str, int]
    streams: Sequence[SyslogStream]
    stamps: pa.LargeStringArray

    def slice(self, start: int, end: int) -> Entries:
        batch, stamps = self.batch.slice(start, end), self.stamps[start:end]
        return self._replace(batch=batch, stamps=stamps)


class SyslogDecoder:
    """Remembers the streams and the timestamps in use. Not thread-safe.

    Args:
        window_ns: `ingester.unordered_writes_window`.
        on_unframed: gets the number of messages that were cut off with a long line.
    """

    def __init__(
        self,
        settings: SyslogConfig,
        window_ns: int,
        on_unframed: Callable[[int], None] = lambda _: None,
    ) -> None:
        self._on_unframed = on_unframed
        self._settings, self._window_ns = settings, window_ns
        self._zone = parse_zone(settings.timezone)
        self._streams = SyslogStreams(settings.labels, settings.streams_max)
        self._times = DistinctTimes()

    def decode(
        self, segments: Sequence[Segment], limits: Limits, now_ns: int
    ) -> Entries | None:
        """Return the messages that the segments complete; None if there are none."""
        sizes = self._settings.message_bytes_max, limits.line_bytes_max
        frames = frames_of(
            segments, message_bytes_max=min(filter(None, sizes)), now_ns=now_ns
        )
        if frames.unframed_count:
            self._on_unframed(frames.unframed_count)
        if not len(frames.spans):
            return None
        messages = messages_of(frames, now_ns, ZONE_ABBREVIATIONS)
        messages = _with_hosts(messages, frames, segments)
        streams, stream = self._streams_of(messages, now_ns)
        times, is_replaced = self._times_of(messages, streams, stream, limits, now_ns)
        overflows = np.array([s is self._streams.overflow for s in streams])[stream]
        batch = EntryBatch(
            [s.labels for s in streams], stream, times, messages.line, {}
        )
        if limits.allow_structured_metadata:
            batch = _with_metadata(
                batch, messages, limits, is_replaced=is_replaced, overflows=overflows
            )
        is_wanted = self._settings.use_incoming_timestamp
        adjusted = {
            "truncated": frames.truncated_count,
            "time_replaced": int(is_replaced.sum()) if is_wanted else 0,
            "overflow_stream": int(overflows.sum()),
        }
        # In this order, no entry is "too far behind" another of its batch.
        order = times.argsort(kind="stable")
        return Entries(batch.take(order), adjusted, streams, messages.stamp.take(order))

    def retimed(
        self, entries: Entries, late: Mapping[str, int], limits: Limits, now_ns: int
    ) -> Entries:
        """Return the entries that were refused as too far behind, at the time `now_ns`.

        `decode` cannot foresee that after a restart, or if others write to a stream.

        Args:
            late: by a stream's label text, how many were refused: its oldest ones.
        """
        is_late = np.zeros(len(entries.batch), np.bool_)
        for at, stream in enumerate(entries.streams):
            if count := late.get(stream.labels.text):
                is_late[np.flatnonzero(entries.batch.stream == at)[:count]] = True
                stream.newest_ns = max(stream.newest_ns, now_ns)
        batch, stamps = entries.batch.filter(is_late), entries.stamps.filter(is_late)
        times = self._times.apart(np.full(len(batch), now_ns))
        batch = replace(batch, timestamp_ns=times)
        if limits.allow_structured_metadata:
            batch = with_names_as_columns(batch, [_STAMP]).with_metadata(_STAMP, stamps)
        return entries._replace(batch=within_columns_max(batch), stamps=stamps)

    def _streams_of(
        self, messages: Messages, now_ns: int
    ) -> tuple[list[SyslogStream], StreamIndex]:
        """Return the distinct streams, and the position of each message's."""
        names = pc.binary_join_element_wise(
            messages.host, messages.program, pa.scalar(" ", _TEXT)
        ).dictionary_encode()
        positions: dict[SyslogStream, int] = {}
        by_name = [
            positions.setdefault(self._streams.get(name, now_ns), len(positions))
            for name in names.dictionary.to_pylist()
        ]
        return [*positions], np.array(by_name, np.uint32)[names.indices.to_numpy()]

    def _times_of(
        self,
        messages: Messages,
        streams: Sequence[SyslogStream],
        stream: StreamIndex,
        limits: Limits,
        now_ns: int,
    ) -> tuple[Timestamps, Mask]:
        """Return distinct timestamps, and which of them replace the message's own."""
        own = times_of(messages, self._zone, now_ns)
        newest_ns = np.array([each.newest_ns for each in streams], np.int64)
        is_used = self._settings.use_incoming_timestamp & are_storable(
            own, newest_ns[stream], limits, window_ns=self._window_ns, now_ns=now_ns
        )
        times = self._times.apart(np.where(is_used, own, now_ns))
        np.maximum.at(newest_ns, stream, times)
        for each, time_ns in zip(streams, newest_ns.tolist(), strict=True):
            each.newest_ns = time_ns
        return times, ~is_used & (value_bytes_of(messages.stamp) > 0)


def _with_hosts(
    messages: Messages, frames: Frames, segments: Sequence[Segment]
) -> Messages:
    """Give the messages that name no host the address of their sender."""
    lacks_host = value_bytes_of(messages.host) == 0
    if not lacks_host.any():
        return messages
    addresses = pa.array(
        [each.address.removeprefix("::ffff:") for each in segments], _TEXT
    )
    senders = addresses.take(frames.spans[:, 2])
    return messages._replace(host=pc.if_else(lacks_host, senders, messages.host))


def _with_metadata(
    batch: EntryBatch,
    messages: Messages,
    limits: Limits,
    *,
    is_replaced: Mask,
    overflows: Mask,
) -> EntryBatch:
    own = {name: each.take(messages.priority) for name, each in _BY_PRIORITY.items()}
    if limits.discover_log_levels:
        defaults = own[DETECTED_LEVEL]
        levels = detector_of(limits).levels_of(messages.line, defaults, is_default=True)
        is_of_kernel = messages.priority < len(_SEVERITIES)  # it chooses priorities
        own[DETECTED_LEVEL] = pc.if_else(is_of_kernel, defaults, levels)
    for name, values, is_wanted in (
        ("procid", messages.procid, True),
        ("msgid", messages.msgid, True),
        (_STAMP, messages.stamp, is_replaced),
        ("host", messages.host, overflows),
        ("program", messages.program, overflows),
    ):
        if (has_value := (value_bytes_of(values) > 0) & is_wanted).any():
            own[name] = pc.if_else(has_value, values, pa.scalar(None, _TEXT))
    rows, names, values = messages.pairs
    # Structured data must not overwrite the fields of the header.
    names = pc.if_else(
        pc.is_in(names, _OWN_NAMES), pc.utf8_replace_slice(names, 0, 0, "sd_"), names
    )
    columns, rest = metadata_columns(rows, names, values, count=len(batch))
    return within_columns_max(
        replace(batch, metadata={**own, **columns}, metadata_rest=rest)
    )
