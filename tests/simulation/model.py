"""The model of which entries a tenant's queries must and may return; it does no I/O.

An entry *may* be returned once it was sent, and *must* be returned once it was
acknowledged. A rule (a delete request, retention or a size limit) hides entries. A
hidden entry is optional while any process might apply the rule, and forbidden while
every process certainly applies it.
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
"""How long after a rule is lifted it may still destroy newly pushed lines."""


@dataclass(eq=False, kw_only=True)
class Rule(ABC):
    """Something that hides entries from queries, such as a delete request.

    Attributes:
        since_s: the monotonic time at which the rule was created.
        is_certain: whether every process is known to apply the rule.
        ended_s: when the rule was lifted. Its entries may stay hidden until a compactor
            brings them back.
        spared: entries that the rule cannot destroy, because they were pushed well
            after `ended_s`.
        destroys: whether entries may be permanently deleted once the rule has been in
            force for the delete delay.
        inherited_s: since when entries have been hidden by the rules that this one
            replaced. Their delete delay goes on if this rule hides them too.
    """

    since_s: float
    is_certain: bool = False
    ended_s: float = math.inf
    spared: set[Entry] = field(default_factory=set)
    destroys: bool = True
    inherited_s: dict[Entry, float] = field(default_factory=dict)

    @property
    def has_ended(self) -> bool:
        return self.ended_s < math.inf

    @abstractmethod
    def hidden(self, sent: Iterable[Entry], now_ns: int) -> set[Entry]:
        """Return the entries that the rule hides at the time `now_ns`."""


@dataclass(eq=False)
class DeleteRequest(Rule):
    """A delete request; its time range includes both `start_ns` and `end_ns`.

    Attributes:
        id: the store's id for the request; "" until it is known to be stored.
        is_in_doubt: whether it is unknown if the request is in force; the store's list
            of delete requests settles that.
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
    """A retention period, where 0 is unlimited.

    Unless `jobs_hours` is 0, it replaces `hours` for the service `jobs`.
    """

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
    """A size limit, which may hide every day except the newest.

    `is_certain` is never set, because the model does not track sizes.
    """

    size_bytes: int

    def hidden(self, sent: Iterable[Entry], _now_ns: int) -> set[Entry]:
        newest = max((e.timestamp_ns // DAY_NS for e in sent), default=0)
        return {e for e in sent if e.timestamp_ns // DAY_NS < newest}


@dataclass(eq=False)
class Absence(Rule):
    """A rule that lets entries be missing for a while, without a warning.

    It models the time until a loss can be known, and a restore of the object store.
    """

    entries: set[Entry]
    destroys: bool = field(default=False, kw_only=True)

    def hidden(self, _sent: Iterable[Entry], _now_ns: int) -> set[Entry]:
        return self.entries


@dataclass(eq=False)
class Bounds:
    """The entries that a response must contain, and those that it may contain.

    The bounds allow for every state of the model while the request was running.

    Attributes:
        at_risk: entries that may be missing if a partial response names a loss.
    """

    must: set[Entry]
    may: set[Entry]
    at_risk: set[Entry]

    def widen(self, other: Bounds) -> None:
        self.must &= other.must
        self.may |= other.may
        self.at_risk |= other.at_risk


@dataclass(eq=False)
class TenantModel:
    """Everything that was sent for one tenant.

    Attributes:
        clocks_ns: returns the earliest and the latest time that a process may be using.
        sent: all pushed entries, keyed by their `Row`, in order of first push.
        safe: acknowledged entries that must still exist. It excludes those that
            retention or a delete request has destroyed, and those that may be gone
            after a disk loss.
        at_risk: entries that were sent before more disks were lost than is tolerated.
        unflushed_at_loss: the `at_risk` entries that may be lost permanently. The other
            `at_risk` entries were flushed, and may be missing only until every querier
            has listed the bucket again.
        lifted: delete requests that no longer apply, but would apply again if a data
            directory were restored.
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
        """Drop a rule once no process applies it and its merges have been undone."""
        with self.changing():
            self.rules.remove(rule)
            if has_destroyed:
                hidden = rule.hidden(self.sent.values(), self.clocks_ns()[1])
                self.safe -= hidden - rule.spared
        if isinstance(rule, DeleteRequest):
            self.lifted.append(rule)

    def hand_over(self, rule: Rule, *, ripe_s: float) -> None:
        """Pass on for how long a limit has hidden entries; before it is forgotten.

        Those that have been hidden since `ripe_s` may be destroyed.
        """
        hidden = rule.hidden(self.sent.values(), self.clocks_ns()[1]) - rule.spared
        since_s = {e: rule.inherited_s.get(e, rule.since_s) for e in hidden}
        with self.changing():
            self.safe -= {e for e in hidden if since_s[e] <= ripe_s}
        for other in self.rules_of(type(rule)):
            if other.since_s >= rule.ended_s:
                other.inherited_s = since_s | other.inherited_s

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
        """Yield bounds that, on exit, cover all model states during the block."""
        self._observed.append(bounds := self.bounds())
        try:
            yield bounds
        finally:
            self._observed.remove(bounds)
        bounds.widen(self.bounds())

    @contextlib.contextmanager
    def changing(self) -> Iterator[None]:
        """Widen the bounds of running queries to cover the states around a change.

        Every change to the model except a push must be made inside this context.
        """
        self._widen()
        yield
        self._widen()

    def _widen(self) -> None:
        if self._observed:
            now = self.bounds()
            for bounds in self._observed:
                bounds.widen(now)
