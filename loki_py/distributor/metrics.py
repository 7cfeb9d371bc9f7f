"""The distributor's metrics, under Loki's names."""

from collections.abc import Sequence

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.metrics import TenantSeries
from loki_py.cluster.protocols import Discard
from loki_py.distributor.preparation import Prepared, Received
from loki_py.distributor.refusal_log import RefusalLog
from loki_py.distributor.refusals import LINE_TOO_LONG
from loki_py.distributor.sender import Sender

FORMAT = "loki"
"""The default push protocol."""

_RECEIVED = {
    "loki_distributor_bytes_received_total": (
        "Uncompressed bytes received per tenant, structured metadata included."
    ),
    "loki_distributor_structured_metadata_bytes_received_total": (
        "Uncompressed bytes of structured metadata received per tenant."
    ),
    "loki_distributor_lines_received_total": "Lines received per tenant.",
}
_ACCEPTED = {
    "loki_py_accepted_bytes_total": "The part of the received bytes that was stored."
}
_DISCARDED = {
    "loki_discarded_samples_total": "Entries that were discarded, by reason.",
    "loki_discarded_bytes_total": (
        "Bytes of entries that were discarded, by reason; of a body that was refused "
        "before it was decoded, its size as sent."
    ),
}
_MUTATED = {"loki_mutated_samples_total": "Entries that were modified, by reason."}
_HIDDEN = {
    "loki_py_hidden_entries_total": (
        "Imported entries that a delete request or retention hid at once."
    )
}


class DistributorMetrics:
    """Counters of pushes, by tenant.

    Args:
        refusals: gets every discard that is counted.
    """

    def __init__(
        self, registry: CollectorRegistry, refusals: RefusalLog | None = None
    ) -> None:
        self._refusals = refusals
        counters = TenantSeries(registry).counters
        self._received = counters(_RECEIVED, "tenant", "retention_hours", "format")
        self._accepted = counters(_ACCEPTED, "tenant")
        self._discarded = counters(
            _DISCARDED, "reason", "tenant", "retention_hours", "policy", "format"
        )
        self._mutated = counters(_MUTATED, "reason", "tenant")
        self._hidden = counters(_HIDDEN, "reason", "tenant")

    def prepared(self, sender: Sender, parts: Sequence[Prepared]) -> None:
        """Count a push, and what its preparation has truncated or refused."""
        discards: list[tuple[Discard, str]] = []
        for part in parts:
            self.received(sender, part.received)
            self.truncated(sender.tenant, part.truncated_count)
            if part.refusals:
                discards += part.refusals.discards
        if discards:
            self.discarded(sender, discards)

    def received(self, sender: Sender, received: Received) -> None:
        self._received.add(
            sender.tenant,
            sender.labels(),
            received.line_bytes + received.metadata_bytes,
            received.metadata_bytes,
            received.entries_count,
        )

    def accepted(self, tenant: str, size_bytes: int) -> None:
        self._accepted.add(tenant, (tenant,), size_bytes)

    def discarded(
        self, sender: Sender, discards: Sequence[tuple[Discard, str]]
    ) -> None:
        """Count the discards of one push, each with its ingestion policy."""
        tenant, hours, push_format = sender.labels()
        by_reason: dict[str, list[Discard]] = {}
        for discard, policy in discards:
            labels = (discard.reason, tenant, hours, policy, push_format)
            self._discarded.add(tenant, labels, discard.entries_count, discard.bytes)
            by_reason.setdefault(discard.reason, []).append(discard)
        if self._refusals is None:
            return
        for reason, own in by_reason.items():
            self._refusals.note(
                tenant,
                reason,
                sender.origin,
                entries_count=sum(each.entries_count for each in own),
                size_bytes=sum(each.bytes for each in own),
                stream=own[0].example,
                detail=own[0].detail,
            )

    def truncated(self, tenant: str, lines: int) -> None:
        if lines:
            self._mutated.add(tenant, (LINE_TOO_LONG, tenant), lines)

    def hidden(self, tenant: str, reason: str, entries: int) -> None:
        self._hidden.add(tenant, (reason, tenant), entries)
