"""What is recorded about queries, and how their records are grouped. Pure."""

from collections.abc import Iterable
from heapq import nlargest
from operator import attrgetter
from typing import Literal, Self

import msgspec

TEXT_CHARS_MAX = 2_000
"""A record has this much of a query's text and of its error."""

DETAIL_CHARS_MAX = 200
"""The same limit for what a request's headers say about its caller."""

Outcome = Literal[
    "waiting", "running", "ok", "refused", "failed", "timeout", "cancelled", "abandoned"
]


class QueryRecord(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One query, while it runs or after its end.

    Attributes:
        route: the name of the route, as in metrics; or `rule` or `rule_trial`.
        hash: of the whole text, for `blocked_queries`.
        caller: the name of its token or login; empty without tokens.
        owner: identifies that token or login, since names may be equal.
        grafana_user, dashboard, tags: from headers, which nothing verifies.
        waited_ns: its time in the tenant's queue; `ran_ns` is the rest.
        read_bytes: the lines that it has scanned, on all members.
        memory_bytes: the most that it has reserved in the process that plans it.
        outcome: `abandoned` if the client left.
    """

    tenant: str
    route: str
    query: str
    id: str = ""
    member: str = ""
    hash: int = 0
    start_ns: int = 0
    end_ns: int = 0
    caller: str = ""
    owner: str = ""
    address: str = ""
    grafana_user: str = ""
    dashboard: str = ""
    tags: str = ""
    began_ns: int = 0
    waited_ns: int = 0
    ran_ns: int = 0
    read_bytes: int = 0
    memory_bytes: int = 0
    outcome: Outcome = "running"
    error: str = ""

    @property
    def is_tail(self) -> bool:
        """Whether it mostly waits for new lines, so that its duration is no cost."""
        return self.route.endswith("_tail")


class QueryGroup(msgspec.Struct):
    """Finished queries of one tenant with the same text.

    Attributes:
        failures_count: those with any outcome but `ok`.
        memory_bytes: the most of one query; the other figures are sums.
    """

    last: QueryRecord
    count: int
    failures_count: int
    ran_ns: int
    read_bytes: int
    memory_bytes: int

    @classmethod
    def of(cls, record: QueryRecord) -> Self:
        ran_ns = 0 if record.is_tail else record.ran_ns
        failures = int(record.outcome != "ok")
        return cls(record, 1, failures, ran_ns, record.read_bytes, record.memory_bytes)

    @property
    def key(self) -> tuple[str, str, int]:
        """Equal for the groups of one text; the route stands for a missing text."""
        return self.last.tenant, self.last.query or self.last.route, self.last.hash

    def plus(self, other: QueryGroup) -> QueryGroup:
        return QueryGroup(
            max(other.last, self.last, key=attrgetter("began_ns")),
            self.count + other.count,
            self.failures_count + other.failures_count,
            self.ran_ns + other.ran_ns,
            self.read_bytes + other.read_bytes,
            max(self.memory_bytes, other.memory_bytes),
        )


class QueryScope(msgspec.Struct, frozen=True):
    """The queries that a caller may see and cancel.

    Attributes:
        tenant: those that read this tenant; None for any.
        owner: those of this owner; None for anyone's.
        is_admin: also others' queries that read no other tenant.
    """

    tenant: str | None = None
    owner: str | None = None
    is_admin: bool = False

    def has(self, record: QueryRecord) -> bool:
        if self.owner in {None, record.owner}:
            return self.tenant in {None, record.tenant, *record.tenant.split("|")}
        return self.is_admin and self.tenant == record.tenant


def costliest(groups: Iterable[QueryGroup], count: int) -> list[QueryGroup]:
    """Add up the groups of each text; return those that ran longest, in that order."""
    sums: dict[object, QueryGroup] = {}
    for each in groups:
        sums[each.key] = sums[each.key].plus(each) if each.key in sums else each
    return nlargest(count, sums.values(), key=attrgetter("ran_ns"))


def cut(text: str, chars_max: int) -> str:
    return text if len(text) <= chars_max else text[:chars_max] + "…"
