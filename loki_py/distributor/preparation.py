"""Prepare pushed entries for storage: validate, normalize and enrich them."""

import re
from collections.abc import Sequence
from dataclasses import replace
from functools import lru_cache
from itertools import pairwise
from operator import add
from typing import NamedTuple

import numpy as np
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.encoding.words import Bytes
from loki_py.config.limits import Limits
from loki_py.distributor import refusals
from loki_py.distributor.enrich.discovery import with_levels
from loki_py.distributor.enrich.generic_fields import GenericFields
from loki_py.distributor.refusals import Refusals
from loki_py.distributor.streams import StreamResolver
from loki_py.distributor.validation import (
    Verdict,
    validated,
)
from loki_py.errors import ValidationFailed
from loki_py.model.batch import (
    SHADOWED_SUFFIX,
    EntryBatch,
    Rows,
    add_column,
    has_empty,
    offsets_of,
    with_names_as_columns,
    with_pairs,
    within_columns_max,
)
from loki_py.model.joined_batch import JoinedBatch
from loki_py.model.labels import normalized_name
from loki_py.model.results import Mask
from loki_py.wire.text import texts_of_spans

PART_ROWS_MAX = 20_000
"""The maximum number of entries that are processed at a time."""
PART_BYTES_MAX = 2 << 20
"""The maximum number of line bytes that are processed at a time."""


RULES_CACHED_MAX = 10_000

_RULES = (
    "allow_structured_metadata", "block_ingestion_policy_until_ns",
    "block_ingestion_status_code", "block_ingestion_until_ns", "creation_grace_ns",
    "discover_generic_fields", "discover_log_levels", "discover_service_name",
    "enforced_labels", "extended_level_detection", "increment_duplicate_timestamp",
    "label_name_bytes_max", "label_names_max", "label_value_bytes_max",
    "line_bytes_max", "log_level_fields", "log_level_json_depth_max",
    "metadata_bytes_max", "metadata_names_max",
    "policy_enforced_labels", "policy_stream_mapping", "reject_old_samples",
    "sample_age_ns_max", "truncate_identifier", "truncate_lines",
)  # fmt: skip
"""The names of the limits that `Preparation` uses."""

_rules_by_values: dict[str, Limits] = {}


@lru_cache(RULES_CACHED_MAX)
def rules_of(limits: Limits) -> Limits:
    """Return a copy with only the limits that `Preparation` uses.

    Tenants that differ only in other limits, such as rates, get the same object.
    """
    values = {name: getattr(limits, name) for name in _RULES}
    if len(_rules_by_values) >= RULES_CACHED_MAX:
        _rules_by_values.clear()
    return _rules_by_values.setdefault(repr(values), Limits.model_construct(**values))


def _parts_count(batch: EntryBatch) -> int:
    by_rows = -(-len(batch) // PART_ROWS_MAX)
    return max(by_rows, -(-batch.total_line_bytes() // PART_BYTES_MAX))


def is_large(batch: EntryBatch) -> bool:
    return _parts_count(batch) > 1


def parts_of(batch: EntryBatch, limits: Limits) -> Sequence[EntryBatch]:
    """Split a push into parts that each take a few milliseconds to process.

    Incrementing duplicate timestamps needs all entries of the push at once.
    """
    count = _parts_count(batch)
    if count <= 1 or limits.increment_duplicate_timestamp:
        return [batch]
    rows = -(-len(batch) // count)
    parts = (batch.slice(at, at + rows) for at in range(0, len(batch), rows))
    return [*map(_with_own_streams, parts)]


def _with_own_streams(part: EntryBatch) -> EntryBatch:
    first = part.stream.min()
    last = part.stream.max()
    streams = part.streams[int(first) : int(last) + 1]
    return replace(part, streams=streams, stream=part.stream - first)


class Received(NamedTuple):
    """The size of a push before it is validated."""

    entries_count: int
    line_bytes: int
    metadata_bytes: int


class Prepared(NamedTuple):
    """One push after its preparation.

    Attributes:
        joined, tenants: the accepted entries and the tenants of several pushes.
        position: this push's index among them.
        size_bytes: the line and metadata bytes of the accepted entries, before
            enrichment.
        truncated_count: the number of lines that were truncated.
        refusals: why entries were refused; None if all entries were accepted.
    """

    joined: JoinedBatch
    tenants: Sequence[str]
    position: int
    received: Received
    size_bytes: int
    truncated_count: int
    refusals: Refusals | None

    @classmethod
    def unchecked(cls, batch: EntryBatch) -> Prepared:
        """Count entries without validating them; the result must not be stored."""
        sizes = batch.total_line_bytes(), batch.total_metadata_bytes()
        received = Received(len(batch), *sizes)
        return cls(JoinedBatch.of(batch), (), 0, received, sum(sizes), 0, None)

    @property
    def entries_count(self) -> int:
        edges = self.joined.row_edges
        return edges[self.position + 1] - edges[self.position]

    @property
    def streams_count(self) -> int:
        edges = self.joined.stream_edges
        return edges[self.position + 1] - edges[self.position]

    def busiest_stream(self) -> str:
        """Return the labels of the stream with the most entries; there must be one."""
        start, end = self.joined.row_edges[self.position : self.position + 2]
        batch = self.joined.batch
        return batch.streams[int(np.bincount(batch.stream[start:end]).argmax())].text


class Preparation:
    """Validates entries, and adds the levels and fields that their tenant wants.

    Caches label sets. Not thread-safe.
    """

    def __init__(self) -> None:
        self._resolver = StreamResolver()
        self._fields = GenericFields()

    def prepare(
        self, pushes: JoinedBatch, tenants: Sequence[str], limits: Limits, now_ns: int
    ) -> list[Prepared]:
        """Validate and enrich the pushes; return one result for each.

        Raises: ValidationFailed if structured metadata has no name.
        """
        batch = pushes.batch
        is_truncated = None
        line_bytes = batch.line_bytes()
        metadata_bytes = pushes.metadata_bytes
        may_have_empty = metadata_bytes is None
        if metadata_bytes is None:
            metadata_bytes = batch.metadata_bytes()
        counts = [end - start for start, end in pairwise(pushes.row_edges)]
        sizes = pushes.sums_of(line_bytes), pushes.sums_of(metadata_bytes)
        if now_ns >= limits.block_ingestion_until_ns:
            batch, is_truncated = with_lines_truncated(batch, line_bytes, limits)
        verdict = self._verdict(tenants[0], batch, metadata_bytes, limits, now_ns)
        if may_have_empty or verdict.refused is not None:
            verdict = replace(verdict, batch=without_empty_metadata(verdict.batch))
        enriched = self._enriched(verdict, limits)
        accepted = JoinedBatch(enriched, pushes.row_edges, pushes.stream_edges)
        accepted_bytes = [*map(add, *sizes, strict=True)]
        reasons: list[Refusals | None] = [None] * len(pushes)
        if is_truncated is not None or verdict.refused is not None:
            by_row = batch.line_bytes() + metadata_bytes
            is_accepted = True if verdict.refused is None else ~verdict.refused
            accepted_bytes = pushes.sums_of(by_row * is_accepted)
        if verdict.refused is not None or len(verdict.streams) < len(batch.streams):
            accepted = _with_edges_after(accepted, batch, verdict.refused)
        if verdict.refused is not None:
            # A push without entries is refused too if its tenant is blocked.
            for at, count in enumerate(pushes.sums_of(verdict.refused)):
                if len(pushes) == 1:
                    reasons[at] = verdict.refusals
                elif count or not counts[at]:
                    own = replace(pushes, batch=batch).batch_of(at)
                    reasons[at] = self._verdict(
                        tenants[at], own, own.metadata_bytes(), limits, now_ns
                    ).refusals
        columns = (
            map(Received, counts, *sizes, strict=True),
            accepted_bytes,
            [0] * len(pushes) if is_truncated is None else pushes.sums_of(is_truncated),
            reasons,
        )
        rows = enumerate(zip(*columns, strict=True))
        return [Prepared(accepted, tenants, at, *row) for at, row in rows]

    def _verdict(
        self,
        tenant: str,
        batch: EntryBatch,
        metadata_bytes: Rows,
        limits: Limits,
        now_ns: int,
    ) -> Verdict:
        if now_ns < limits.block_ingestion_until_ns:
            return _all_blocked(tenant, batch, limits)
        streams = self._resolver.resolve(batch.streams, limits)
        return validated(
            tenant, batch, streams, metadata_bytes, limits=limits, now_ns=now_ns
        )

    def _enriched(self, verdict: Verdict, limits: Limits) -> EntryBatch:
        """Return the accepted entries, normalized and with levels and fields added."""
        if not len(verdict.batch):
            return verdict.batch
        batch = with_plain_names(verdict.batch)
        if limits.increment_duplicate_timestamp:
            batch = with_distinct_timestamps(batch)
        if limits.allow_structured_metadata and limits.discover_log_levels:
            batch = with_levels(batch, verdict.streams, limits)
        if limits.allow_structured_metadata and limits.discover_generic_fields:
            batch = self._fields.with_fields(batch, limits.discover_generic_fields)
        return within_columns_max(batch)


def _with_edges_after(
    pushes: JoinedBatch, pushed: EntryBatch, refused: Mask | None
) -> JoinedBatch:
    """Recompute where each push begins, without refused rows and unused label sets."""
    is_kept = np.ones(len(pushed), np.bool_) if refused is None else ~refused
    has_rows = np.bincount(pushed.stream[is_kept], minlength=len(pushed.streams)) > 0
    return JoinedBatch(
        pushes.batch,
        np.append(0, is_kept.cumsum()).take(pushes.row_edges).tolist(),
        np.append(0, has_rows.cumsum()).take(pushes.stream_edges).tolist(),
    )


def _all_blocked(tenant: str, batch: EntryBatch, limits: Limits) -> Verdict:
    found = Refusals()
    status = limits.block_ingestion_status_code
    until = print_time(limits.block_ingestion_until_ns)
    found.say(
        refusals.blocked(tenant, policy="", until=until, status=status), status=status
    )
    found.discards.append((refusals.all_discarded(refusals.BLOCKED, batch), ""))
    return Verdict(batch.slice(0, 0), (), found, np.ones(len(batch), np.bool_))


_NORMAL_NAME = "^_?[a-zA-Z][a-zA-Z0-9]*(_[a-zA-Z0-9]+)*_?$"
"""Matches only names that `normalized_name` does not change."""

_is_normal = re.compile(_NORMAL_NAME).fullmatch


def _character_starts(data: Bytes, at: Rows) -> Rows:
    """Move each position back to the first byte of its UTF-8 character."""
    for _ in range(3):
        at = at - ((data[at] & 0xC0) == 0x80)
    return at


def with_lines_truncated(
    batch: EntryBatch, sizes: Rows, limits: Limits
) -> tuple[EntryBatch, Mask | None]:
    """Truncate over-long lines; return the batch and a mask of those lines.

    A truncated line ends with `truncate_identifier`, which counts towards the limit.

    Args:
        sizes: the bytes of each line.
    """
    bytes_max = limits.line_bytes_max
    if not (limits.truncate_lines and bytes_max and len(batch)):
        return batch, None
    long = sizes > bytes_max
    if not long.any():
        return batch, None
    identifier = limits.truncate_identifier
    kept_bytes = max(bytes_max - len(identifier.encode()), 0)
    assert batch.line is not None
    data = batch.line.buffers()[2]
    start = offsets_of(batch.line)[:-1]
    end = start + np.where(long, kept_bytes, sizes)
    end[long] = _character_starts(np.frombuffer(data, np.uint8), end[long])
    cut = texts_of_spans(data, start, end)
    marked = pc.binary_join_element_wise(
        cut, pa.scalar(identifier, pa.large_string()), pa.scalar("", pa.large_string())
    )
    line = pc.if_else(pa.array(long), marked, cut)
    return replace(batch, line=line), long


def with_distinct_timestamps(batch: EntryBatch) -> EntryBatch:
    """Return the batch with duplicate timestamps moved one nanosecond apart.

    An entry with the timestamp of its predecessor in the stream and a different line is
    moved one nanosecond after it.
    """
    if len(batch) < 2:
        return batch
    order = np.argsort(batch.stream, kind="stable")
    stamps = batch.timestamp_ns[order]
    streams = batch.stream[order]
    repeats = (np.diff(stamps) == 0) & (streams[1:] == streams[:-1])
    if not repeats.any():
        return batch
    assert batch.line is not None
    line = batch.line.take(pa.array(order))
    differs = pc.not_equal(line[1:], line[:-1]).to_numpy(zero_copy_only=False)
    steps = np.r_[0, np.cumsum(repeats & differs)]
    run_start = np.r_[True, ~repeats]
    steps -= steps[run_start][np.cumsum(run_start) - 1]
    moved = np.empty_like(stamps)
    moved[order] = stamps + steps
    return replace(batch, timestamp_ns=moved)


def without_empty_metadata(batch: EntryBatch) -> EntryBatch:
    """Return the batch without structured metadata that has an empty value."""
    columns = {name: _with_values(each) for name, each in batch.metadata.items()}
    non_empty = {n: each for n, each in columns.items() if each.null_count < len(each)}
    if any(non_empty.get(name) is not each for name, each in batch.metadata.items()):
        batch = replace(batch, metadata=non_empty)
    rest = batch.metadata_rest
    if rest is None:
        return batch
    offsets = np.asarray(rest.offsets)
    has_value = np.diff(offsets_of(rest.items))[offsets[0] : offsets[-1]] > 0
    if has_value.all():
        return batch
    return replace(batch, metadata_rest=with_pairs(rest, has_value))


def _with_values(column: pa.LargeStringArray) -> pa.LargeStringArray:
    """Replace empty strings with null; return the same column if there are none."""
    if not has_empty(column):
        return column
    is_empty = pa.array(np.diff(offsets_of(column)) == 0)
    return pc.if_else(is_empty, pa.scalar(None, column.type), column)


def with_plain_names(batch: EntryBatch) -> EntryBatch:
    """Return the batch with metadata names normalized to valid label names.

    If two names normalize to the same name, the first that an entry has wins; see
    `add_column`. No value may be empty.

    Raises: ValidationFailed if a name is empty.
    """
    if batch.metadata_rest is None and all(map(_is_normal, batch.metadata)):
        return batch
    columns: dict[str, pa.LargeStringArray] = {}
    for name, values in batch.metadata.items():
        add_column(columns, plain_name(name), values, wins=False)
    renamed = replace(batch, metadata=columns, metadata_rest=_plain_rest(batch))
    return with_names_as_columns(renamed, columns)


def plain_name(name: str) -> str:
    """Return the name as a label name; see `normalized_name`.

    Raises: ValidationFailed if the name is empty.
    """
    if not name:
        raise ValidationFailed("label name is empty")
    return normalized_name(name)


def _plain_rest(batch: EntryBatch) -> pa.MapArray | None:
    rest = batch.metadata_rest
    if rest is None:
        return None
    is_odd = pc.invert(pc.match_substring_regex(rest.keys, _NORMAL_NAME))
    odd = rest.keys.filter(is_odd).unique()
    if not len(odd):
        return rest
    plain = pa.array([plain_name(name) for name in odd.to_pylist()], odd.type)
    names = pc.coalesce(plain.take(pc.index_in(rest.keys, odd)), rest.keys)
    renamed = pa.MapArray.from_arrays(rest.offsets, names, rest.items)
    return _with_distinct_names(renamed)


def _with_distinct_names(rest: pa.MapArray) -> pa.MapArray:
    """Resolve the names that an entry has several times, as `add_column` does."""
    offsets = np.asarray(rest.offsets)
    used = slice(offsets[0], offsets[-1])
    columns = (
        np.repeat(np.arange(len(rest)), np.diff(offsets)),
        rest.keys[used],
        rest.items[used],
    )
    pairs = pl.DataFrame(dict(zip(("row", "name", "value"), columns, strict=True)))
    pairs = pairs.with_columns(
        is_new=pl.struct("row", "name", "value").is_first_distinct()
    )
    pairs = pairs.with_columns(rank=pl.col("is_new").cum_sum().over("row", "name") - 1)
    suffixes = pc.binary_repeat(
        pa.scalar(SHADOWED_SUFFIX, pa.large_string()),
        pairs["rank"].to_numpy().astype(np.int64),
    )
    names = pc.binary_join_element_wise(
        rest.keys[used], suffixes, pa.scalar("", pa.large_string())
    )
    is_kept = pairs.with_columns(name=pl.Series(names)).select(
        pl.struct("row", "name").is_first_distinct() & pl.col("is_new")
    )
    own = pa.array(offsets - offsets[0], pa.int32())
    renamed = pa.MapArray.from_arrays(own, names, rest.items[used])
    return with_pairs(renamed, is_kept.to_series().to_numpy())
