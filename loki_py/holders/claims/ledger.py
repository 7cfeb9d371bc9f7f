"""Decide when an ingester's claims must be widened, and when they may be narrowed.

Pure. `now_ns` is the wall clock, and `monotonic_ns` schedules.
"""

import math
from collections.abc import Callable, Mapping

from loki_py.base.time_units import HOUR_NS
from loki_py.holders.claims.desc import claim_for

NARROWING_NS = HOUR_NS
"""A tenant's claim is narrowed at most this often.

A tenant that pushes between flushes then causes two writes in this time: the removal of
its claim, and the next claim.
"""

REVIEWS_MAX = 128
"""How many claims are reviewed at once; each review looks at all block files."""


class ClaimLedger:
    """What etcd is known to claim, and which claims are worth a review.

    Attributes:
        granted: the stored claims cover at least this much.
    """

    def __init__(self) -> None:
        self.granted: dict[str, int] = {}
        self._review_ns: dict[str, int] = {}  # when a review is due, by tenant
        self._resting_ns: dict[str, int] = {}  # until when a claim is not narrowed
        self._review_all_ns = 0
        self._unreviewed: set[str] = set()  # what is left of a review of all claims

    def load(self, stored: dict[str, int], *, review_ns: int) -> None:
        """Start again from the stored claims; all are reviewed at `review_ns`."""
        self.granted = stored
        self._review_all_ns = review_ns

    def uncovered(self, oldest_ns: Mapping[str, int]) -> dict[str, int]:
        """Return those of the tenants' timestamps that no claim covers."""
        granted = self.granted
        return {t: ns for t, ns in oldest_ns.items() if ns < granted.get(t, math.inf)}

    def widened(self, oldest_ns: Mapping[str, int], *, now_ns: int) -> dict[str, int]:
        """Return the claims to write; add them to `granted` once they are written."""
        uncovered = self.uncovered(oldest_ns)
        return {t: claim_for(ns, now_ns=now_ns) for t, ns in uncovered.items()}

    def note_flush(self, tenant: str, *, review_ns: int) -> None:
        self._review_ns[tenant] = review_ns

    def narrow(
        self, held_from: Callable[[str], int | None], *, now_ns: int, monotonic_ns: int
    ) -> dict[str, int | None]:
        """Narrow some of the claims that are due, and return the changes to write.

        Args:
            held_from: returns the oldest timestamp that a tenant's claim must cover;
                None if it needs no claim.
        """
        due = {t for t, ns in self._review_ns.items() if ns <= monotonic_ns}
        if monotonic_ns >= self._review_all_ns:  # frequent flushes defer all others
            self._review_all_ns = monotonic_ns + NARROWING_NS
            self._unreviewed = set(self.granted)
        resting = self._resting_ns = {
            t: end_ns for t, end_ns in self._resting_ns.items() if end_ns > monotonic_ns
        }
        changes: dict[str, int | None] = {}
        self._unreviewed -= resting.keys()
        waiting = [*sorted(due - resting.keys()), *sorted(self._unreviewed - due)]
        for tenant in waiting[:REVIEWS_MAX]:
            self._unreviewed.discard(tenant)
            if self._review_ns.get(tenant, math.inf) <= monotonic_ns:
                del self._review_ns[tenant]
            if tenant not in self.granted:
                continue
            if (oldest_ns := held_from(tenant)) is None:
                del self.granted[tenant]
                changes[tenant] = None
            elif (claim := claim_for(oldest_ns, now_ns=now_ns)) > self.granted[tenant]:
                changes[tenant] = self.granted[tenant] = claim
        resting |= dict.fromkeys(changes, monotonic_ns + NARROWING_NS)
        return changes
