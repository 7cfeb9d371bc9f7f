"""What a tenant's queries must and may return. Plain sets; no I/O.

An entry *may* be returned once it was sent, and *must* be once it was acknowledged. A
rule (a delete request, retention, a size limit) lifts the *must* while any process may
be applying it, and the *may* while every process certainly applies it.
"""

import contextlib
import math
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

from simulation.entries import DAY_NS, HOUR_NS, Entry, Row
from simulation.queries import Filter

SPARED_AFTER_S = 15
"""A line that is pushed this long after a rule was lifted is safe from it."""


@dataclass(eq=False, kw_only=True)
class Rule(ABC):
    """Hides entries.

    Attributes:
        since_s: the monotonic time at which it was made.
        is_certain: every process applies it.
        ended_s: when it was lifted; a compactor may have to bring entries back.
        spared: entries that were pushed well after that, which it cannot destroy.
        destroys: whether entries may be permanently deleted once it has been in force
            for the delete delay.
    """

    since_s: float
    is_certain: bool = False
    ended_s: float = math.inf
    spared: set[Entry] = field(default_factory=set)
    destroys: bool = True

    @property
    def has_ended(self) -> bool:
        return self.ended_s < math.inf

    @abstractmethod
    def hidden(self, sent: Iterable[Entry], now_ns: int) -> set[Entry]:
        """Return the entries that it hides at the time `now_ns`."""


@dataclass(eq=False)
class DeleteRequest(Rule):
    """Both ends of its range are included.

    Attributes:
        id: "" while it is not known whether the request was stored.
        is_in_doubt: whether only the list of requests can say if it is in force.
        earlier: matched entries that were stored before the request and neither pushed
            nor restored since. Empty if the request was made during a fault or a push.
    """

    filter: Filter
    start_ns: int
    end_ns: int
    id: str = ""
    is_in_doubt: bool = True
    matched: set[Entry] = field(default_factory=set)
    earlier: set[Entry] = field(default_factory=set)

    def note_sent(self, entries: Iterable[Entry]) -> None:
        in_range = (
            e for e in entries if self.start_ns <= e.timestamp_ns <= self.end_ns
        )
        matched = set(filter(self.filter.matches, in_range))
        self.matched |= matched
        self.earlier -= matched

    def hidden(self, _sent: Iterable[Entry], _now_ns: int) -> set[Entry]:
        return self.matched


@dataclass(eq=False)
class Retention(Rule):
    """0 is no limit; `jobs_hours` is another period for the service `jobs`."""

    hours: int = 0
    jobs_hours: int = 0

    def overrides(self) -> dict[str, object]:
        jobs = {"selector": '{service_name="jobs"}', "period": f"{self.jobs_hours}h"}
        return {
            "retention_period": f"{self.hours}h",
            "retention_stream": [{**jobs, "priority": 1}] if self.jobs_hours else [],
        }

    def hidden(self, sent: Iterable[Entry], now_ns: int) -> set[Entry]:
        if not (self.hours or self.jobs_hours):
            return set()
        others_ns, jobs_ns = (
            now_ns - hours * HOUR_NS if hours else 0
            for hours in (self.hours, self.jobs_hours or self.hours)
        )
        return {
            e
            for e in sent
            if e.timestamp_ns
            < (jobs_ns if e.labels["service_name"] == "jobs" else others_ns)
        }


@dataclass(eq=False)
class SizeLimit(Rule):
    """May hide all but the newest day; never certain, since sizes are not modelled."""

    size_bytes: int

    def hidden(self, sent: Iterable[Entry], _now_ns: int) -> set[Entry]:
        newest = max((e.timestamp_ns // DAY_NS for e in sent), default=0)
        return {e for e in sent if e.timestamp_ns // DAY_NS < newest}


@dataclass(eq=False)
class Absence(Rule):
    """Entries that the documentation says are absent for a while, without a warning."""

    entries: set[Entry]
    destroys: bool = field(default=False, kw_only=True)

    def hidden(self, _sent: Iterable[Entry], _now_ns: int) -> set[Entry]:
        return self.entries


@dataclass(eq=False)
class Bounds:
    """The entries that a response must and may have, at any time during its request.

    Attributes:
        at_risk: may be missing if the response warns of that.
    """

    must: set[Entry]
    may: set[Entry]
    at_risk: set[Entry]

    def widen(self, other: "Bounds") -> None:
        self.must &= other.must
        self.may |= other.may
        self.at_risk |= other.at_risk


@dataclass(eq=False)
class TenantModel:
    """Everything that was sent for one tenant.

    Attributes:
        clocks_ns: returns the earliest and the latest time that a process may be using.
        sent: the entries by row, in the order of their first push.
        safe: acknowledged, and neither destroyed by a rule nor given up after a loss.
        at_risk: entries that were sent before more disks were lost than is tolerated.
        unflushed_at_loss: the entries at risk that may be lost permanently. The others
            may be missing until every querier has listed their flush.
        lifted: delete requests that a restored directory would bring back.
    """

    name: str
    clocks_ns: Callable[[], tuple[int, int]]
    sent: dict[Row, Entry] = field(default_factory=dict)
    sendings: Counter[Entry] = field(default_factory=Counter)
    safe: set[Entry] = field(default_factory=set)
    at_risk: set[Entry] = field(default_factory=set)
    unflushed_at_loss: set[Entry] = field(default_factory=set)
    rules: list[Rule] = field(default_factory=list)
    lifted: list[DeleteRequest] = field(default_factory=list)
    _observed: list[Bounds] = field(default_factory=list)

    def send(self, entries: list[Entry]) -> None:
        self.sent.update((entry.row, entry) for entry in entries)
        self.sendings.update(entries)
        for request in (*self.rules_of(DeleteRequest), *self.lifted):
            request.note_sent(entries)

    def acknowledge(self, entries: list[Entry], began_s: float) -> None:
        self.safe.update(entries)
        for rule in self.rules:
            if began_s > rule.ended_s + SPARED_AFTER_S:
                rule.spared.update(entries)

    def entries_of(self, rows: Iterable[Row]) -> set[Entry]:
        return {self.sent[row] for row in rows}

    def rules_of(self, kind: type[Rule]) -> list:
        return [rule for rule in self.rules if isinstance(rule, kind)]

    def active(self, kind: type[Rule]) -> list:
        return [rule for rule in self.rules_of(kind) if not rule.has_ended]

    def add(self, rule: Rule) -> None:
        with self.changing():
            self.rules.append(rule)

    def end(self, rule: Rule, now_s: float) -> None:
        with self.changing():
            rule.is_certain, rule.ended_s = False, now_s

    def forget(self, rule: Rule, *, has_destroyed: bool) -> None:
        """Drop a rule that no process applies, and whose merges are undone."""
        with self.changing():
            self.rules.remove(rule)
            if has_destroyed:
                hidden = rule.hidden(self.sent.values(), self.clocks_ns()[1])
                self.safe -= hidden - rule.spared
        if isinstance(rule, DeleteRequest):
            self.lifted.append(rule)

    def bounds(self) -> Bounds:
        earliest_ns, latest_ns = self.clocks_ns()
        sent = self.sent.values()
        must, may = set(self.safe), set(sent)
        for rule in self.rules:
            must -= rule.hidden(sent, latest_ns)
            if rule.is_certain:
                may -= rule.hidden(sent, earliest_ns)
        return Bounds(must, may, set(self.at_risk))

    @contextlib.contextmanager
    def observed(self) -> Iterator[Bounds]:
        """Yield bounds that, after the block, hold for its whole duration."""
        self._observed.append(bounds := self.bounds())
        try:
            yield bounds
        finally:
            self._observed.remove(bounds)
        bounds.widen(self.bounds())

    @contextlib.contextmanager
    def changing(self) -> Iterator[None]:
        """Wrap every change except a push in this, to widen running queries' bounds."""
        self._widen()
        yield
        self._widen()

    def _widen(self) -> None:
        if self._observed:
            now = self.bounds()
            for bounds in self._observed:
                bounds.widen(now)
