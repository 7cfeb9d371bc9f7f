"""Derive a stream's service name, policy and validity from its labels."""

import time
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from itertools import pairwise

import msgspec

from loki_py.base.runtime.caches import CACHES
from loki_py.base.runtime.generations import GenerationCache
from loki_py.config.limits import Limits, PolicySelector
from loki_py.distributor import refusals
from loki_py.distributor.enrich.level_words import (
    level_of_severity_number,
)
from loki_py.logql.parser import parse_selector
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, selects

SERVICE_NAME = "service_name"
UNKNOWN_SERVICE = "unknown_service"
SEVERITY_NUMBER = "severity_number"
EVERY_POLICY = "*"

STREAMS_MAX = 100_000
"""How many label sets fill one of the two dictionaries of a `GenerationCache`.

Each `Limits` object has its own such cache.
"""
TABLES_MAX = 64
"""The maximum number of distinct sets of limits that have a label set cache."""
CACHED_BYTES_MAX = 256 << 20
"""The limit of all these caches together."""
POLICY_LIMITS_MAX = 1_000
"""The maximum number of cached results of `under_policy`."""

_KEY_BYTES = 128
"""The memory of a cached key, without the text of its labels."""

_CHARACTER_BYTES_MAX = 4
"""The maximum size of a UTF-8 character."""

_OWN_STREAM_LABELS = frozenset({"__aggregated_metric__", "__pattern__"})


class ResolvedStream(msgspec.Struct, frozen=True, gc=False):
    """The properties of a stream that depend only on its labels and the limits.

    Attributes:
        source: the label set as it was pushed.
        labels: the label set as it is stored.
        fault: (reason, message) why the stream is refused, or None.
        missing: enforced labels that it does not have.
        policy: its ingestion policy, "" for none.
        level: the value of its level label, or None.
        severity: the level according to a severity number label, or None.
        suspect: whether it has a fault or lacks enforced labels.
    """

    source: LabelSet
    labels: LabelSet
    fault: tuple[str, str] | None
    missing: tuple[str, ...]
    policy: str
    level: str | None
    severity: str | None
    suspect: bool


class StreamResolver:
    """Computes the `ResolvedStream` of each pushed label set, and caches it.

    Within one call of `resolve`, equal label sets resolve to the same object. There is
    a separate cache for each `Limits` object, up to TABLES_MAX caches.

    Args:
        clock: returns seconds.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._tables: dict[int, _Table] = {}
        self.size_bytes_max = CACHES.scaled(CACHED_BYTES_MAX)
        CACHES.add("label_sets", self)

    @property
    def size_bytes(self) -> int:
        return sum(table.cache.size_bytes for table in self._tables.copy().values())

    def resolve(
        self, streams: Sequence[LabelSet], limits: Limits
    ) -> list[ResolvedStream]:
        """Return the `ResolvedStream` of each label set, given a tenant's limits."""
        table = self._tables.get(id(limits))
        if table is None:
            if len(self._tables) >= TABLES_MAX:
                self._tables.clear()
            table = _Table(limits, self._clock, self.size_bytes_max)
            self._tables[id(limits)] = table
        found = table.cache.find_young(map(id, streams))
        if all(found):
            return found  # type: ignore[return-value]
        if self.size_bytes > self.size_bytes_max:
            self._tables = {id(limits): table}
        return table.completed(found, streams)


class _Table:
    """The cache of resolved label sets for one `Limits` object."""

    def __init__(
        self, limits: Limits, clock: Callable[[], float], bytes_max: int
    ) -> None:
        self._limits = limits
        self._policies = _policies_of(limits)
        self._enforces = bool(limits.enforced_labels or limits.policy_enforced_labels)
        # Each stream has two keys: the id of the pushed label set (the decoder returns
        # one object per distinct raw string), and the text of the stored label set.
        self.cache = GenerationCache[int | str, ResolvedStream](
            2 * STREAMS_MAX,
            clock,
            size_bytes_max=bytes_max,
            bytes_of=lambda _, each: _KEY_BYTES + len(each.labels.text),
        )

    def completed(
        self, found: list[ResolvedStream | None], streams: Sequence[LabelSet]
    ) -> list[ResolvedStream]:
        """Resolve the streams that were not `found` in the young generation."""
        if self.cache.rotate_if_due():
            found = [None] * len(streams)
        return [
            known or self._cached(new)
            for known, new in zip(found, streams, strict=True)
        ]

    def _cached(self, source: LabelSet) -> ResolvedStream:
        resolved = self.cache.find(id(source)) or self._resolved(source)
        self.cache.put(id(source), resolved)
        self.cache.put(resolved.labels.text, resolved)
        return resolved

    def _resolved(self, source: LabelSet) -> ResolvedStream:
        limits = self._limits
        given = dict(source.pairs)
        is_own = not _OWN_STREAM_LABELS.isdisjoint(given)
        labels = source
        if limits.discover_service_name and not is_own and SERVICE_NAME not in given:
            pair = SERVICE_NAME, _service_of(given, limits.discover_service_name)
            labels = LabelSet(tuple(sorted((*source.pairs, pair))))
        if (equal := self.cache.find(labels.text)) is not None:
            labels = equal.labels
        policy = ""
        for name, matchers in self._policies:
            if selects(matchers, labels):
                policy = name
                break
        severity = given.get(SEVERITY_NUMBER)
        fault = None
        if len(given) < len(source.pairs) or not _is_plainly_short(labels, limits):
            fault = fault_of(labels, limits)
        missing = self._missing(labels, policy) if self._enforces else ()
        return ResolvedStream(
            source=source,
            labels=labels,
            fault=fault,
            missing=missing,
            policy=policy,
            level=level_of_labels(given, limits.log_level_fields),
            severity=None if severity is None else level_of_severity_number(severity),
            suspect=fault is not None or bool(missing),
        )

    def _missing(self, labels: LabelSet, policy: str) -> tuple[str, ...]:
        by_policy = self._limits.policy_enforced_labels
        enforced = [
            *self._limits.enforced_labels,
            *by_policy.get(EVERY_POLICY, ()),
            *(by_policy.get(policy, ()) if policy else ()),
        ]
        if not enforced or is_own_stream(labels):
            return ()
        return tuple(n for n in dict.fromkeys(enforced) if n not in labels.as_dict)


def under_policy(limits: Limits, policy: str) -> Limits:
    """Return limits that give all streams the policy that their push names.

    Names that no limit mentions count as no policy, or as one if that is blocked, so
    that clients cannot fill the caches and metrics with names.
    """
    is_known = (
        policy in limits.policy_stream_mapping
        or policy in limits.policy_enforced_labels
        or policy in limits.block_ingestion_policy_until_ns
    )
    other = "other" if EVERY_POLICY in limits.block_ingestion_policy_until_ns else ""
    return _with_only_policy(limits, policy if is_known else other)


@lru_cache(POLICY_LIMITS_MAX)
def _with_only_policy(limits: Limits, policy: str) -> Limits:
    mapping = {policy: (PolicySelector(selector='{any=~".*"}'),)} if policy else {}
    return limits.model_copy(update={"policy_stream_mapping": mapping})


def _policies_of(limits: Limits) -> list[tuple[str, Sequence[Matcher]]]:
    """Return (policy, matchers), the highest priority first."""
    found = [
        (-item.priority, policy, parse_selector(item.selector, allows_any=True))
        for policy, items in limits.policy_stream_mapping.items()
        for item in items
    ]
    found.sort(key=lambda item: item[:2])
    return [(policy, matchers) for _, policy, matchers in found]


def is_own_stream(labels: LabelSet) -> bool:
    """Return whether the stream is internal: aggregated metrics or patterns."""
    return not _OWN_STREAM_LABELS.isdisjoint(dict(labels.pairs))


def _service_of(labels: Mapping[str, str], sources: Sequence[str]) -> str:
    """Return the service name, taken from the first of `sources` that exists."""
    for source in sources:
        if source in labels:
            return labels[source]
    return UNKNOWN_SERVICE


def level_of_labels(labels: Mapping[str, str], names: Sequence[str]) -> str | None:
    for name in names:
        if name in labels:
            return labels[name]
    return None


def fault_of(labels: LabelSet, limits: Limits) -> tuple[str, str] | None:
    """Return (reason, Loki's message) why the labels are refused, or None."""
    pairs = labels.pairs
    if not pairs:
        return (
            refusals.MISSING_LABELS,
            "error at least one label pair is required per stream",
        )
    if is_own_stream(labels):
        return None
    stream = refusals.shown(labels.text)
    count = len(pairs) - (SERVICE_NAME in dict(pairs))
    if count > limits.label_names_max:
        text = f"has {count} label names; limit {limits.label_names_max}"
        return refusals.MAX_LABEL_NAMES, f"entry for stream '{stream}' {text}"
    previous = [("", ""), *pairs]
    for (before, _), (name, value) in pairwise(previous):
        if len(name.encode()) > limits.label_name_bytes_max:
            text = f"has label name too long: '{refusals.shown(name)}'"
            return refusals.LABEL_NAME_TOO_LONG, f"stream '{stream}' {text}"
        if len(value.encode()) > limits.label_value_bytes_max:
            text = f"has label value too long: '{refusals.shown(value)}'"
            return refusals.LABEL_VALUE_TOO_LONG, f"stream '{stream}' {text}"
        if name == before:
            text = f"has duplicate label name: '{name}'"
            return refusals.DUPLICATE_LABEL_NAMES, f"stream '{stream}' {text}"
    return None


def _is_plainly_short(labels: LabelSet, limits: Limits) -> bool:
    """Return whether the labels are so few and short that no limit can be exceeded."""
    count = len(labels.pairs)
    bytes_max = len(labels.text) * _CHARACTER_BYTES_MAX
    return (
        0 < count <= limits.label_names_max
        and bytes_max <= limits.label_name_bytes_max
        and bytes_max <= limits.label_value_bytes_max
    )
