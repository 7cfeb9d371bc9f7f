"""Recent refusals of pushes, as members exchange them; they never contain a line."""

from collections.abc import Iterable

import msgspec

SENDERS_MAX = 5
"""How many senders a refusal names."""


class RefusedSender(msgspec.Struct, frozen=True):
    """A client whose push was refused.

    Attributes:
        address: see `distributor.refusal_log.Origin.shown_address`.
        token: the name of its token; empty while security is off.
        stream: the labels of one refused stream; empty if the push was not decoded.
    """

    address: str
    token: str
    stream: str
    last_ns: int


class Refusal(msgspec.Struct, frozen=True):
    """All recent refusals of one tenant's pushes for one reason.

    Attributes:
        tenant: empty if the pushes proved no right to any tenant.
        entries_count: 0 if the pushes were not decoded.
        senders: the latest ones, newest first.
        detail: what else is known about the latest refusal.
    """

    tenant: str
    reason: str
    entries_count: int
    pushes_count: int
    first_ns: int
    last_ns: int
    senders: tuple[RefusedSender, ...]
    detail: str = ""

    def plus(self, later: Refusal) -> Refusal:
        """Return the sum with a later refusal of the same tenant and reason."""
        senders: dict[tuple[str, str], RefusedSender] = {}
        for each in sorted((*self.senders, *later.senders), key=lambda s: s.last_ns):
            before = senders.pop((each.address, each.token), each)
            stream = each.stream or before.stream
            senders[each.address, each.token] = msgspec.structs.replace(
                each, stream=stream
            )
        return Refusal(
            self.tenant,
            self.reason,
            self.entries_count + later.entries_count,
            self.pushes_count + later.pushes_count,
            min(self.first_ns, later.first_ns),
            later.last_ns,
            tuple(reversed(senders.values()))[:SENDERS_MAX],
            later.detail or self.detail,
        )


def summed(refusals: Iterable[Refusal]) -> list[Refusal]:
    """Add up the refusals of several processes; return the newest first."""
    sums: dict[tuple[str, str], Refusal] = {}
    for each in sorted(refusals, key=lambda each: each.last_ns):
        before = sums.pop((each.tenant, each.reason), None)
        sums[each.tenant, each.reason] = before.plus(each) if before else each
    return [*reversed(sums.values())]
