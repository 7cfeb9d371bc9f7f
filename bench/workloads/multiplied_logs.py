"""Real logs, multiplied to the volume of a production cluster, for `mixed.py`.

The time range is filled with copies of the files, one after the other. Each copy has
new hexadecimal ids, so that it neither compresses with the others nor matches their
ids. A service runs in many pods, each of which is replaced after an hour.
"""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import mmh3
import numpy as np
import polars as pl
import pyarrow as pa

from bench.workloads.mixed_logs import HOUR_NS
from bench.workloads.real_logs import RealLogs
from bench.workloads.reference import TIMESTAMP

POD_NS = HOUR_NS
NODES = 200
BURST_LINES_MAX = 8
"""Up to this many consecutive lines of a service come from the same pod."""

_ID = re.compile(rb"\b(?:[0-9a-f]{16,}|[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})\b")
_ID_PLACES = 64
_DIGITS = np.frombuffer(b"0123456789abcdef", np.uint8)


class _Ids:
    """A column of texts, and the positions of the digits of its hexadecimal ids."""

    def __init__(self, texts: pl.Series) -> None:
        self._texts = texts.rechunk().to_arrow(compat_level=pl.CompatLevel.oldest())
        offsets = np.frombuffer(self._texts.buffers()[1], np.int64)
        self._data = np.frombuffer(self._texts.buffers()[2] or b"", np.uint8)
        spans = [
            (start + found.start(), start + found.end())
            for start, text in zip(offsets.tolist(), texts, strict=False)
            for found in _ID.finditer((text or "").encode())
        ]
        starts, ends = np.array(spans, np.int64).reshape(-1, 2).T
        lengths = ends - starts
        place = np.arange(lengths.sum()) - np.repeat(
            lengths.cumsum() - lengths, lengths
        )
        at = np.repeat(starts, lengths) + place
        is_digit = self._data[at] != ord("-")
        self._at, self._place = at[is_digit], place[is_digit] % _ID_PLACES
        self._value = _DIGITS.searchsorted(self._data[self._at])

    def renewed(self, copy: int) -> pl.Series:
        """Return the texts with new ids, except in copy 0; equal ids stay equal."""
        shifts = np.random.default_rng(copy).integers(16, size=_ID_PLACES) * bool(copy)
        data = self._data.copy()
        data[self._at] = _DIGITS[(self._value + shifts[self._place]) % 16]
        buffers = [*self._texts.buffers()[:2], pa.py_buffer(data)]
        return pl.Series(pa.Array.from_buffers(pa.large_string(), len(self), buffers))

    def __len__(self) -> int:
        return len(self._texts)


class _Pods(Sequence[Mapping[str, str]]):
    """The label sets of all pods. A *slot* is a series of pods that replace each other.

    Stream number `generation * slots + slot` is the pod of that slot and generation.
    """

    def __init__(self, labels: Sequence[Mapping[str, str]], generations: int) -> None:
        self._labels, self._generations = labels, generations

    def __len__(self) -> int:
        return len(self._labels) * self._generations

    def __getitem__(self, number: int) -> Mapping[str, str]:
        if number >= len(self):
            raise IndexError(number)
        labels = self._labels[number % len(self._labels)]
        suffix = mmh3.hash(b"%d" % number, signed=False)
        pod = f"{labels['service_name']}-{suffix:08x}-{number}"
        return {**labels, "pod": pod, "node": f"node-{suffix % NODES}"}


class MultipliedLogs(RealLogs):
    """About `megabytes` of lines of about `streams` streams in [start_ns, end_ns).

    Each file contributes about equally many lines. The first copy has the original ids.
    """

    def __init__(
        self,
        files: Sequence[Path],
        *,
        megabytes: float,
        streams: int,
        start_ns: int,
        span_ns: int,
    ) -> None:
        super().__init__(files, start_ns=start_ns, span_ns=span_ns)
        self._frame = self._balanced(self._frame)
        line_bytes = self._frame["line"].str.len_bytes().sum()
        self._copies = max(round(megabytes * 1e6 / line_bytes), 1)
        generations = span_ns // POD_NS + 1
        lines = np.bincount(self._frame["stream"].to_numpy())
        self._slots = np.ceil(streams / generations * lines / lines.sum()).astype(int)
        self._burst = min(
            max(self._copies * len(self._frame) // streams // 2, 1), BURST_LINES_MAX
        )
        labels = np.repeat(np.array(self.streams, object), self._slots)
        self.streams = _Pods(labels, generations)

    def frames(self) -> Iterator[pl.DataFrame]:
        frame, slots = self._frame, self._slots
        ids = {name: _Ids(frame[name]) for name in ("line", *self.metadata.values())}
        source = frame["stream"].to_numpy()
        line_number = frame.select(pl.int_range(pl.len()).over("stream")).to_series()
        lines = np.bincount(source)[source]
        copy_ns = (self.end_ns - self.start_ns) // self._copies
        after_ns = (frame["timestamp_ns"].to_numpy() - self.start_ns) // self._copies
        after_ns = after_ns.clip(max=copy_ns - len(frame) - 1) + np.arange(len(frame))
        for copy in range(self._copies):
            times_ns = copy * copy_ns + after_ns + 1
            turn = (copy * lines + line_number.to_numpy()) // self._burst
            slot = (slots.cumsum() - slots)[source] + turn % slots[source]
            # The pods of a service are replaced at different times.
            age_ns = (slot * (math.sqrt(5) - 1) / 2 % 1 * POD_NS).astype(np.int64)
            yield frame.with_columns(
                stream=(times_ns + age_ns) // POD_NS * slots.sum() + slot,
                timestamp_ns=self.start_ns + times_ns,
                **{name: each.renewed(copy) for name, each in ids.items()},
            )

    def _balanced(self, frame: pl.DataFrame) -> pl.DataFrame:
        """Repeat the lines of smaller files, with new ids, to match the largest."""
        parts, files = [], frame.partition_by("file")
        for own in files:
            ids = {name: _Ids(own[name]) for name in ("line", *self.metadata.values())}
            repeats = round(max(map(len, files)) / len(own))
            span_ns = (self.end_ns - self.start_ns) // repeats
            after_ns = (TIMESTAMP - self.start_ns) // repeats
            parts += [
                own.with_columns(
                    timestamp_ns=self.start_ns + number * span_ns + after_ns,
                    **{n: each.renewed(number << 32) for n, each in ids.items()},
                )
                for number in range(repeats)
            ]
        return pl.concat(parts).sort(TIMESTAMP, maintain_order=True).rechunk()
