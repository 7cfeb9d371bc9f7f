"""Decide which entries of a group to accept, by stream count, rate and time window.

Each check runs once for all tenants, with their limits as arrays. Refused entries are
reported with Loki's messages. Pure: changes only the streams of the given state.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import (
    PER_STREAM_RATE_LIMIT,
    STORED,
    STREAM_LIMIT,
    TOO_FAR_BEHIND,
    Discard,
    PushResult,
)
from loki_py.config.limits import Limits, Overrides
from loki_py.config.units import print_bytes
from loki_py.errors import LimitExceeded, LokiError, ValidationFailed
from loki_py.ingester.head.generation import IngesterState
from loki_py.ingester.head.stream_slots import NEVER_NS, NO_SLOT, Slots
from loki_py.ingester.head.stream_table import Refs, TenantStreams
from loki_py.model.batch import Rows, Timestamps
from loki_py.model.group_batch import GroupBatch, PushKind
from loki_py.model.labels import LabelSet
from loki_py.model.results import Mask
from loki_py.model.runs import run_starts
from loki_py.model.tenant_loads import StreamCount
from loki_py.ring.lookup import EVERYTHING, Ownership

RETURNED_ERRORS_MAX = 10
"""The maximum number of refused entries that one stream's error message lists."""

ALLOWANCE_RATIO_MAX = 0.1
"""By how much an ingester may exceed its share of a global stream limit."""

Tokens = npt.NDArray[np.float64]

OwnershipOf = Callable[[str, int | None], Ownership]


def owns_everything(_tenant: str, _shard_size: int | None) -> Ownership:
    """Implement `OwnershipOf` for an ingester outside a cluster."""
    return EVERYTHING


@dataclass(slots=True)
class AdmissionRules:
    """The limits of an ingester.

    Attributes:
        window_ns: how much older an entry may be than the newest entry of its stream; 0
            is unlimited.
        stream_idle_ns: after this long without appends, a stream is not active and its
            window is reset.
        ownership: given a tenant and its shard size, or None for the current one,
            returns which of its streams the ring assigns to this ingester. Only these
            count against the ingester's share of the global stream limit.
    """

    overrides: Overrides
    window_ns: int
    stream_idle_ns: int
    ownership: OwnershipOf = owns_everything


class Admitted(NamedTuple):
    """The outcome of the admission of a group.

    Attributes:
        group, refs: the accepted rows, and the ref of each one's stream.
        result: what was refused; its positions are those of the pushed group.
        created: how many streams were created, by tenant.
    """

    group: GroupBatch
    refs: Refs
    result: PushResult
    created: Mapping[str, int]


class _Admission:
    """The progress of the checks for one group.

    Attributes:
        limits: those of each part.
        slots: the slot of each label set; NO_SLOT if its stream was refused.
        keep: the rows that passed all checks so far; None if all did.
    """

    slots: Slots

    def __init__(
        self,
        group: GroupBatch,
        state: IngesterState,
        rules: AdmissionRules,
        now_ns: int,
    ) -> None:
        self.group = group
        self.batch = group.rows
        self.state = state
        self.rules = rules
        self.now_ns = now_ns
        self.limits = [*map(rules.overrides.limits_of, group.tenants)]
        self.keep: Mask | None = None
        self.created: dict[str, int] = {}
        self.rejected: dict[int, LokiError] = {}
        self.discards: list[Discard] = []

    def by_stream(self, by_part: Sequence[float]) -> npt.NDArray[Any]:
        return np.repeat(by_part, np.diff(self.group.stream_edges))

    def refuse_rows(
        self,
        rows: Mask,
        reason: str,
        error_of: Callable[[int, Rows], LokiError],
        detail_of: Callable[[int], str] = lambda _: "",
    ) -> None:
        """Refuse the masked rows; `error_of(stream, rows)` builds a stream's error."""
        self.keep = ~rows if self.keep is None else self.keep & ~rows
        refused = np.flatnonzero(rows)
        part = self.batch.entries().take(refused)
        sizes = part.line_bytes() + part.metadata_bytes()
        for stream in np.unique(part.stream).tolist():
            own = part.stream == stream
            size = int(sizes[own].sum())
            count = int(own.sum())
            detail = detail_of(stream)
            self.discards.append(Discard(reason, count, size, stream, detail=detail))
            self.rejected.setdefault(stream, error_of(stream, refused[own]))

    def refuse_entries(
        self, rows: Mask, reason: str, why: Callable[[int], str]
    ) -> None:
        """Refuse the masked rows, and list them in the error of their stream.

        An error lists up to RETURNED_ERRORS_MAX rows, each with the text of `why(row)`.
        """
        batch = self.batch
        counts = np.bincount(self.batch.stream)
        error = LimitExceeded if reason == PER_STREAM_RATE_LIMIT else ValidationFailed

        def error_of(stream: int, refused: Rows) -> LokiError:
            listed = "".join(
                f"entry with timestamp {_go_time_of(int(batch.timestamp_ns[row]))} "
                f"ignored, reason: '{why(row)}',\n"
                for row in refused[:RETURNED_ERRORS_MAX].tolist()
            )
            return error(
                f"{listed}user '{self.group.tenant_of(stream)}', "
                f"total ignored: {len(refused)} out of "
                f"{counts[stream]} for stream: {batch.streams[stream].text}"
            )

        self.refuse_rows(rows, reason, error_of)


def _go_time_of(timestamp_ns: int) -> str:
    """Format a timestamp as Go does: `2026-11-20 21:45:53.696042101 +0000 UTC`."""
    text = print_time(timestamp_ns, fraction=True)
    return text.replace("T", " ").replace("Z", " +0000 UTC")


def admit(
    group: GroupBatch, state: IngesterState, rules: AdmissionRules, *, now_ns: int
) -> Admitted:
    """Decide which rows of a group are accepted, and create the streams they need.

    A label set may occur several times in a part. All occurrences are the same stream,
    but each occurrence gets its own error.
    """
    push = _Admission(group, state, rules, now_ns)
    _resolve_streams(push)
    if group.kind is PushKind.LIVE and any(map(_stream_rate_of, push.limits)):
        _check_rates(push)
    slots = push.slots.take(group.rows.stream)
    if rules.window_ns:
        _check_window(push, slots)
    if push.keep is not None:
        group = group.filter(push.keep)[0]
        slots = slots[push.keep]
    if group.kind is not PushKind.BACKFILL:
        state.slots.appended_ns[slots] = now_ns
    result = PushResult(push.rejected, push.discards) if push.rejected else STORED
    return Admitted(group, state.slots.ref[slots], result, push.created)


def _resolve_streams(push: _Admission) -> None:
    """Fill `slots`, creating streams up to each tenant's limit."""
    texts = [labels.text for labels in push.batch.streams]
    slots: list[int] = []
    for part, (tenant, start, end) in enumerate(push.group.stream_spans()):
        table = push.state.table_of(tenant)
        own = texts[start:end]
        if NO_SLOT in (found := table.find_slots(own)):
            pairs = zip(own, push.batch.streams[start:end], found, strict=True)
            new = {text: labels for text, labels, slot in pairs if slot == NO_SLOT}
            _create_streams(push, part, [*new.values()])
            found = table.find_slots(own)
        slots += found
    push.slots = np.array(slots, np.intp)
    if NO_SLOT in slots:
        push.refuse_rows(
            (push.slots == NO_SLOT)[push.batch.stream],
            STREAM_LIMIT,
            lambda stream, _: LimitExceeded(
                "maximum active stream limit exceeded when trying to create stream "
                f"{texts[stream]}, reduce the number of active streams (reduce labels "
                "or reduce label values), or contact your Loki administrator to see if "
                f"the limit can be increased, user: '{push.group.tenant_of(stream)}'"
            ),
            partial(_widest_label_of, push),
        )


def _widest_label_of(push: _Admission, stream: int) -> str:
    """Name the label that creates the most streams for the tenant of a stream."""
    table = push.state.tables[push.group.tenant_of(stream)]
    since_ns = push.now_ns - push.rules.stream_idle_ns
    name, count = table.widest_label(appended_since_ns=since_ns)
    return f"the label with the most values is {name} ({count} on one ingester)"


def _create_streams(push: _Admission, part: int, new: Sequence[LabelSet]) -> None:
    tenant = push.group.tenants[part]
    is_backfill = push.group.kind is PushKind.BACKFILL
    if not is_backfill:
        new = new[: max(_room_for_streams(push, part, len(new)), 0)]
    if new:
        active_ns = 0 if is_backfill else push.now_ns
        push.state.tables[tenant].add_all(new, now_ns=active_ns)
        push.created[tenant] = len(new)


def _room_for_streams(push: _Admission, part: int, wanted: int) -> int:
    """Return how many more streams the part's tenant may create.

    A result of `wanted` or more may be an underestimate; a smaller result is exact.
    """
    tenant = push.group.tenants[part]
    limits = push.limits[part]
    rules = push.rules
    if not (limits.streams_local_max or limits.streams_global_max):
        return wanted
    ownership = rules.ownership(tenant, push.group.shard_sizes[part])
    streams_max = _streams_max_of(limits, ownership)
    table = push.state.tables[tenant]
    active = table.active(appended_since_ns=push.now_ns - rules.stream_idle_ns)
    room = streams_max - int(np.count_nonzero(active))
    if room >= wanted:
        return room
    return streams_max - _owned_count(tenant, table, active, ownership)


def stream_count_of(
    tenant: str, table: TenantStreams, rules: AdmissionRules, *, now_ns: int
) -> StreamCount:
    """Count the streams that count against the tenant's limit in this ingester."""
    ownership = rules.ownership(tenant, None)
    active = table.active(appended_since_ns=now_ns - rules.stream_idle_ns)
    count = _owned_count(tenant, table, active, ownership)
    streams_max = _streams_max_of(rules.overrides.limits_of(tenant), ownership)
    return StreamCount(count, count / streams_max if streams_max else 0)


def _owned_count(
    tenant: str, table: TenantStreams, active: Mask, ownership: Ownership
) -> int:
    if ownership.share == 1:
        return int(np.count_nonzero(active))
    return ownership.count_of(table.ring_tokens_of(tenant, np.flatnonzero(active)))


def _streams_max_of(limits: Limits, ownership: Ownership) -> int:
    shared_max = _part_of(limits.streams_global_max, ownership.share)
    return min(filter(None, (limits.streams_local_max, shared_max)), default=0)


def _part_of(streams_max: int, share: float) -> int:
    """Return the limit of an ingester that owns a share of the tokens; 0 for none.

    Streams are spread by a hash, so it may get more than its share of a tenant that is
    within the limit. That gets an allowance of three standard deviations.
    """
    mean = streams_max * share
    allowance = min(3 * math.sqrt(mean * (1 - share)), ALLOWANCE_RATIO_MAX * mean)
    return streams_max and max(int(mean + allowance), 1)


def _stream_rate_of(limits: Limits) -> int:
    """Return the per-stream rate limit that is in effect; 0 if there is none."""
    # Loki splits a busy stream into shards, so that it never hits the per-stream rate
    # limit. We therefore skip that limit, unless it is below the rate for sharding.
    is_sharded = 0 < limits.shard_streams.busy_rate_bytes <= limits.stream_rate_bytes
    return 0 if is_sharded else limits.stream_rate_bytes


def _check_rates(push: _Admission) -> None:
    """Apply the per-stream rate limit; a stream's entries pass or fail together."""
    batch = push.batch.entries()
    known = push.state.slots
    rates = push.by_stream([float(_stream_rate_of(each)) for each in push.limits])
    bursts = push.by_stream([float(each.stream_burst_bytes) for each in push.limits])
    sizes = batch.line_bytes() + batch.metadata_bytes()
    wanted: Tokens = np.bincount(
        batch.stream, weights=sizes, minlength=len(batch.streams)
    ).astype(np.float64)
    streams = np.flatnonzero((wanted > 0) & (rates > 0) & (push.slots != NO_SLOT))
    slots = push.slots[streams]
    elapsed = np.maximum(push.now_ns - known.refilled_ns[slots], 0) / NS_PER_S
    filled = np.minimum(known.tokens[slots] + elapsed * rates[streams], bursts[streams])
    passes = _spend(known.tokens, slots, filled, wanted[streams])
    known.refilled_ns[slots] = push.now_ns
    if passes.all():
        return

    def why(row: int) -> str:
        stream = batch.stream[row]
        return (
            "Per stream rate limit exceeded "
            f"(limit: {print_bytes(int(rates[stream]))}/sec) while attempting to "
            f"ingest for stream '{batch.streams[stream].text}' totaling "
            f"{print_bytes(int(sizes[row]))}, consider splitting a stream via "
            "additional labels or contact your Loki administrator to see if the limit "
            "can be increased"
        )

    over = np.isin(batch.stream, streams[~passes])
    push.refuse_entries(over, PER_STREAM_RATE_LIMIT, why)


def _spend(tokens: Tokens, slots: Slots, filled: Tokens, wanted: Tokens) -> Mask:
    """Take the `wanted` bytes from the token buckets; return which requests fit.

    `filled` has the current level of each request's bucket.
    """
    order = np.argsort(slots, kind="stable")
    ordered = slots[order]
    starts = run_starts(ordered)
    distinct = ordered[starts]
    filled_once = filled[order[starts]]
    after = filled_once - np.add.reduceat(wanted[order], starts)
    if after.min(initial=0) >= 0:
        tokens[distinct] = after
        return np.ones(len(slots), np.bool_)
    # At least one bucket runs out, so grant the requests one by one, in order.
    passes = np.zeros(len(slots), np.bool_)
    left = dict(zip(slots.tolist(), filled.tolist(), strict=True))
    for position, (slot, size) in enumerate(
        zip(slots.tolist(), wanted.tolist(), strict=True)
    ):
        if size <= left[slot]:
            passes[position] = True
            left[slot] -= size
    tokens[list(left)] = list(left.values())
    return passes


def _check_window(push: _Admission, slots: Slots) -> None:
    """Advance the streams' windows, and refuse live entries that are before them."""
    known = push.state.slots
    times = push.batch.timestamp_ns
    rules = push.rules
    is_live = push.group.kind is PushKind.LIVE
    ends_ns = known.window_end_ns
    if is_live:
        is_idle = known.appended_ns[push.slots] < push.now_ns - rules.stream_idle_ns
        ends_ns[push.slots[is_idle]] = NEVER_NS
    if push.keep is not None:
        slots = np.where(push.keep, slots, NO_SLOT)
    before_ns = ends_ns[slots]
    np.maximum.at(ends_ns, slots, times)
    if is_live and len(lagging := slots[times < ends_ns[slots] - rules.window_ns]):
        any_order = [each.shard_streams.accepts_any_order for each in push.limits]
        exempt = np.append(push.slots[push.by_stream(any_order)], NO_SLOT)
        rows = np.flatnonzero(np.isin(slots, np.setdiff1d(lagging, exempt)))
        floor_ns = np.full(len(slots), NEVER_NS)
        newest_ns = _newest_before(slots[rows], times[rows], before_ns[rows])
        floor_ns[rows] = newest_ns - rules.window_ns
        _refuse_before(push, floor_ns)


def _refuse_before(push: _Admission, floor_ns: Timestamps) -> None:
    """Refuse each entry that is older than its floor."""
    batch = push.batch
    is_too_old = batch.timestamp_ns < floor_ns
    if not is_too_old.any():
        return

    def why(row: int) -> str:
        return (
            "entry too far behind, entry timestamp is: "
            f"{print_time(int(batch.timestamp_ns[row]))}, "
            f"oldest acceptable timestamp is: {print_time(int(floor_ns[row]))}"
        )

    push.refuse_entries(is_too_old, TOO_FAR_BEHIND, why)


def _newest_before(
    slots: Slots, timestamp_ns: Timestamps, newest_ns: Timestamps
) -> Timestamps:
    """Return for each row the running maximum of its stream's timestamps.

    A refused entry is never the newest of its stream, so including it changes nothing.
    The result is at least NEVER_NS + the widest window, so that the caller can subtract
    a window without overflow.
    """
    order = np.argsort(slots, kind="stable")
    starts = run_starts(slots[order])
    result = np.empty(len(slots), np.int64)
    bounds = [*starts.tolist(), len(order)]
    for start, end in pairwise(bounds):
        rows = order[start:end]
        newest = np.maximum.accumulate(timestamp_ns[rows])
        result[rows] = np.maximum(newest, newest_ns[rows])
    return np.maximum(result, NEVER_NS // 2)
