"""List and change the tenants' rules, for the API.

Owns no tasks or state. For groups that other rulers evaluate, the state is read from
the object store.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass

from loki_py.base.runtime.clock import Clock
from loki_py.config.limits import Overrides
from loki_py.errors import RequestRejected
from loki_py.ruler.alert_store import (
    GroupAlerts,
    StoredAlerts,
    alerts_prefix,
    matched,
    stored_rules,
)
from loki_py.ruler.group_run import GroupRun, RuleState
from loki_py.ruler.group_task import last_due_ns, offset_ns_of
from loki_py.ruler.groups import NamedGroup, RuleGroup
from loki_py.ruler.service import Ruler
from loki_py.ruler.store import RuleStore
from loki_py.ruler.validation import check_counts, check_groups


@dataclass(frozen=True, slots=True)
class GroupStatus:
    """A group, and the last evaluation of its rules; `evaluated_ns` is 0 if none."""

    named: NamedGroup
    rules: Sequence[RuleState]
    evaluated_ns: int = 0
    duration_ns: int = 0


NO_GROUPS = "no rule groups found"
NO_GROUP = "group does not exist"
NO_NAMESPACE = "group namespace does not exist"


@dataclass(frozen=True, slots=True)
class RuleCatalog:
    """Serves all tenants; every method may raise RequestRejected or Unavailable.

    Attributes:
        alerts: reads the alerts that other rulers have stored.
        notify: notifies all rulers that rules of a tenant have changed.
        interval_ns: the default for groups without an interval.
    """

    groups: RuleStore
    alerts: StoredAlerts
    ruler: Ruler
    overrides: Overrides
    clock: Clock
    interval_ns: int
    notify: Callable[[str], Awaitable[None]]

    async def list(self, tenant: str, namespace: str = "") -> Sequence[NamedGroup]:
        """Return the groups of a tenant, or of one of its namespaces."""
        found = await asyncio.to_thread(self.groups.groups, tenant)
        if namespace:
            found = [each for each in found if each.namespace == namespace]
        if not found:
            raise RequestRejected(NO_GROUPS, status=404)
        return found

    async def get(self, tenant: str, namespace: str, name: str) -> RuleGroup:
        found = await asyncio.to_thread(self.groups.get, tenant, namespace, name)
        if found is None:
            raise RequestRejected(NO_GROUP, status=404)
        return found

    async def put(self, tenant: str, namespace: str, group: RuleGroup) -> None:
        """Store a group, replacing any group with the same name."""
        await asyncio.to_thread(self._put, tenant, namespace, group)
        await self.notify(tenant)

    async def delete(self, tenant: str, namespace: str, name: str) -> None:
        await asyncio.to_thread(self.groups.delete, tenant, namespace, name)
        await self.notify(tenant)

    async def delete_namespace(self, tenant: str, namespace: str) -> None:
        if not await asyncio.to_thread(self.groups.delete_namespace, tenant, namespace):
            raise RequestRejected(NO_NAMESPACE, status=404)
        await self.notify(tenant)

    async def statuses(self, tenant: str) -> Sequence[GroupStatus]:
        runs = {run.named.place: run for run in self.ruler.runs(tenant)}
        return await asyncio.to_thread(self._statuses, tenant, runs)

    def _put(self, tenant: str, namespace: str, group: RuleGroup) -> None:
        check_groups([group])
        limits = self.overrides.limits_of(tenant)
        names = {(namespace, group.name)}
        if limits.rule_groups_max:
            names |= {each.place for each in self.groups.groups(tenant)}
        check_counts(group, limits, groups_count=len(names))
        self.groups.put(tenant, namespace, group, now_ns=self.clock.now_ns())

    def _statuses(
        self, tenant: str, runs: Mapping[tuple[str, str], GroupRun]
    ) -> Sequence[GroupStatus]:
        groups = self.groups.groups(tenant)
        are_ours = all(named.place in runs for named in groups)
        stored = {} if are_ours else self.alerts.of(tenant)
        return [
            _status_of(named, runs[named.place])
            if named.place in runs
            else self._stored_status(tenant, named, stored)
            for named in groups
        ]

    def _stored_status(
        self, tenant: str, named: NamedGroup, alerts: Mapping[str, GroupAlerts | None]
    ) -> GroupStatus:
        """Return the status that another ruler last stored for the group."""
        group, stored = named.group, alerts.get(alerts_prefix(tenant, *named.place))
        if stored is None:
            return GroupStatus(named, [RuleState(rule) for rule in group.rules])
        # Not every evaluation is stored, so report the last scheduled time instead.
        interval_ns, now_ns = group.interval_ns or self.interval_ns, self.clock.now_ns()
        offset_ns = offset_ns_of(tenant, *named.place, interval_ns=interval_ns)
        at_ns = last_due_ns(now_ns, interval_ns=interval_ns, offset_ns=offset_ns)
        found = zip(group.rules, stored_rules(stored, group.rule_ids()), strict=True)
        rules = [RuleState(rule, s.by_labels(), s.error, at_ns) for rule, s in found]
        return GroupStatus(named, rules, at_ns)


def _status_of(named: NamedGroup, run: GroupRun) -> GroupStatus:
    """Return the status of a group that may have changed since its last evaluation."""
    found = matched(named.group.rule_ids(), run.by_id())
    pairs = zip(found, named.group.rules, strict=True)
    rules = [copy(state) if state else RuleState(rule) for state, rule in pairs]
    return GroupStatus(named, rules, run.evaluated_ns, run.duration_ns)
