"""Validate the entries of a push, and collect the reasons for refusals.

Pure: the service supplies limits and clock. Rules are checked in Loki's order;
an entry is refused for the first rule that it breaks.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from operator import attrgetter

import numpy as np

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.protocols import Discard
from loki_py.config.limits import Limits
from loki_py.distributor import refusals
from loki_py.distributor.refusals import Refusals
from loki_py.distributor.streams import EVERY_POLICY, ResolvedStream
from loki_py.model.batch import EntryBatch, Rows, null_mask_of, with_names_as_columns
from loki_py.model.levels import DETECTED_LEVEL
from loki_py.model.results import Mask

_INT64_MAX = 2**63 - 1


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of validating a push.

    Attributes:
        batch: the accepted entries, with the label sets as they are stored. A label set
            that occurs several times in the push is repeated here too.
        streams: the resolved form of each of the batch's label sets.
        refusals, refused: the reasons, and a mask of refused rows (None if none).
    """

    batch: EntryBatch
    streams: Sequence[ResolvedStream]
    refusals: Refusals
    refused: Mask | None


def validated(
    tenant: str,
    batch: EntryBatch,
    streams: Sequence[ResolvedStream],
    metadata_bytes: Rows,
    *,
    limits: Limits,
    now_ns: int,
) -> Verdict:
    """Return the entries of a push that pass every rule, and the refusals.

    Args:
        metadata_bytes: `batch.metadata_bytes()`.
    """
    check = _Check(batch, streams, limits)
    if len(batch):
        check.streams(tenant, now_ns=now_ns)
        check.timestamps(now_ns=now_ns)
        check.lines()
        check.metadata(metadata_bytes)
    accepted = EntryBatch(
        [s.labels for s in streams],
        batch.stream,
        batch.timestamp_ns,
        batch.line,
        batch.metadata,
        batch.metadata_rest,
    )
    if check.refused is not None:
        accepted = accepted.filter(~check.refused)
    return Verdict(
        *_without_unused_streams(accepted, streams), check.refusals, check.refused
    )


def _without_unused_streams(
    batch: EntryBatch, streams: Sequence[ResolvedStream]
) -> tuple[EntryBatch, Sequence[ResolvedStream]]:
    """Return batch and streams without label sets that no row refers to.

    Otherwise the ingester would create streams for refused label sets.
    """
    has_rows = np.bincount(batch.stream, minlength=len(streams)) > 0
    if has_rows.all():
        return batch, streams
    used = [streams[index] for index in np.flatnonzero(has_rows).tolist()]
    stream = (np.cumsum(has_rows) - 1).astype(np.uint32)[batch.stream]
    return replace(batch, streams=[s.labels for s in used], stream=stream), used


class _Check:
    """Validates one batch; each rule adds to the refused rows."""

    def __init__(
        self, batch: EntryBatch, streams: Sequence[ResolvedStream], limits: Limits
    ) -> None:
        self._batch = batch
        self._streams = streams
        self._limits = limits
        self.refusals = Refusals()
        self.refused: Mask | None = None

    def streams(self, tenant: str, *, now_ns: int) -> None:
        """Refuse streams for their labels, missing labels, or blocked policy."""
        any_blocked = self._limits.block_ingestion_policy_until_ns
        if not any_blocked and not any(map(attrgetter("suspect"), self._streams)):
            return
        counts = np.bincount(self._batch.stream, minlength=len(self._streams))
        faulty: dict[str, Mask] = {}
        for index in np.flatnonzero(counts).tolist():
            found = self._stream_fault(tenant, self._streams[index], now_ns=now_ns)
            if found is not None:
                reason, message, status = found
                self.refusals.say(message, status=status)
                mask = faulty.setdefault(reason, np.zeros(len(counts), np.bool_))
                mask[index] = True
        for reason, mask in faulty.items():
            self._refuse(reason, mask[self._batch.stream])

    def _stream_fault(
        self, tenant: str, stream: ResolvedStream, *, now_ns: int
    ) -> tuple[str, str, int] | None:
        if stream.fault is not None:
            return *stream.fault, 400
        policy = stream.policy
        if stream.missing:
            message = (
                f"missing required labels '{','.join(stream.missing)}' for user "
                f"'{tenant}' for stream '{refusals.shown(stream.labels.text)}' "
                f"(policy: '{policy}')"
            )
            return refusals.MISSING_ENFORCED_LABELS, message, 400
        blocked = self._limits.block_ingestion_policy_until_ns
        until_ns = blocked.get(policy or EVERY_POLICY, 0)  # here, `*` is no policy
        if now_ns >= until_ns:
            return None
        status = self._limits.block_ingestion_status_code
        message = refusals.blocked(
            tenant, policy=policy, until=print_time(until_ns), status=status
        )
        return refusals.BLOCKED_POLICY, message, status

    def timestamps(self, *, now_ns: int) -> None:
        """Refuse entries that are too old or too new."""
        stamps = self._batch.timestamp_ns
        oldest_ns = now_ns - self._limits.sample_age_ns_max
        if self._limits.reject_old_samples and stamps.min() < oldest_ns:
            old = stamps < oldest_ns
            seconds = stamps // NS_PER_S
            self._refuse_entries(refusals.TOO_OLD, old, seconds, print_time(oldest_ns))
        newest_ns = min(now_ns + self._limits.creation_grace_ns, _INT64_MAX)
        if stamps.max() > newest_ns:
            new = stamps > newest_ns
            seconds = stamps // NS_PER_S
            self._refuse_entries(refusals.TOO_NEW, new, seconds)

    def lines(self) -> None:
        bytes_max = self._limits.line_bytes_max
        if not bytes_max or self._batch.total_line_bytes() <= bytes_max:
            return
        sizes = self._batch.line_bytes()
        if sizes.max() > bytes_max:
            self._refuse_entries(
                refusals.LINE_TOO_LONG, sizes > bytes_max, sizes, bytes_max
            )

    def metadata(self, sizes: Rows) -> None:
        """Refuse structured metadata that is disallowed or over a limit."""
        batch = self._batch
        limits = self._limits
        if not batch.metadata and batch.metadata_rest is None:
            return
        if not limits.allow_structured_metadata:
            counts = _pair_counts(batch)
            self._refuse_entries(
                refusals.METADATA_DISALLOWED, counts > 0, np.zeros_like(counts)
            )
        bytes_max = limits.metadata_bytes_max
        count_max = limits.metadata_names_max
        if bytes_max and sizes.max() > bytes_max:
            sizes = _without_level(batch).metadata_bytes()
            self._refuse_entries(
                refusals.METADATA_TOO_LARGE, sizes > bytes_max, sizes, bytes_max
            )
        if count_max and (len(batch.metadata) > count_max or batch.metadata_rest):
            counts = _pair_counts(batch)
            self._refuse_entries(
                refusals.METADATA_TOO_MANY, counts > count_max, counts, count_max
            )

    def _refuse_entries(
        self, reason: str, mask: Mask, values: Rows, limit: int | str = ""
    ) -> None:
        """Refuse the rows of `mask`.

        Rows with the same stream and the same offending value share one message.
        """
        if self.refused is not None:
            mask = mask & ~self.refused
        rows = np.flatnonzero(mask)
        if not len(rows):
            return
        keys = np.stack([self._batch.stream[rows].astype(np.int64), values[rows]], 1)
        groups, first, times = np.unique(
            keys, axis=0, return_index=True, return_counts=True
        )
        order = np.argsort(first, kind="stable")
        text = refusals.ENTRY_TEXTS[reason]
        for index in order[: refusals.MESSAGES_MAX].tolist():
            stream, value = groups[index].tolist()
            labels = refusals.shown(self._streams[stream].labels.text)
            if reason in {refusals.TOO_OLD, refusals.TOO_NEW}:
                value = print_time(value * NS_PER_S)
            message = text.format(labels=labels, value=value, limit=limit)
            if reason == refusals.TOO_OLD:
                first_ns = int(self._batch.timestamp_ns[rows[first[index]]])
                message += refusals.advice_on_unit(first_ns)
            self.refusals.say(message, times=int(times[index]))
        self.refusals.unshown += int(times[order[refusals.MESSAGES_MAX :]].sum())
        self._refuse(reason, mask)

    def _refuse(self, reason: str, mask: Mask) -> None:
        batch = self._batch
        sizes = (batch.line_bytes() + batch.metadata_bytes())[mask]
        policies = [stream.policy for stream in self._streams]
        streams = batch.stream[mask]
        for policy in dict.fromkeys(policies):
            is_own = np.array([p == policy for p in policies])[streams]
            if len(own := sizes[is_own]):
                example = self._streams[streams[is_own.argmax()]].labels.text
                discard = Discard(reason, len(own), int(own.sum()), example=example)
                self.refusals.discards.append((discard, policy))
        self.refused = mask if self.refused is None else self.refused | mask


def _pair_counts(batch: EntryBatch) -> Rows:
    counts = np.zeros(len(batch), np.int64)
    for values in batch.metadata.values():
        counts += 1
        if values.null_count:
            counts[null_mask_of(values)] -= 1
    if batch.metadata_rest is not None:
        counts += np.diff(np.asarray(batch.metadata_rest.offsets))
    return counts


def _without_level(batch: EntryBatch) -> EntryBatch:
    batch = with_names_as_columns(batch, [DETECTED_LEVEL])
    if DETECTED_LEVEL not in batch.metadata:
        return batch
    kept = {n: v for n, v in batch.metadata.items() if n != DETECTED_LEVEL}
    return replace(batch, metadata=kept)
