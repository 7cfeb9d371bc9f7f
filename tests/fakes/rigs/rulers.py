"""Ruler services that share a store."""

import time

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import SystemClock
from loki_py.config.ruler_schema import RulerConfig
from loki_py.ruler.groups import Rule, RuleGroup
from loki_py.ruler.metrics import GroupMetrics
from loki_py.ruler.service import Ruler
from loki_py.ruler.store import RuleStore

MS = 1_000_000
S = 1_000 * MS
INTERVAL_NS = 50 * MS
RECORD = Rule(record="a:b", expr="vector(1)")


class Rulers:
    """Any number of rulers that share the same rule groups."""

    def __init__(self, objects):
        self.objects = objects
        self.groups = RuleStore(objects)
        self.running, self.folder = [], None

    async def start(self, world, *, owns=None, poll_ns=10 * MS, webhooks=None):
        registry = CollectorRegistry()
        config = RulerConfig(
            evaluation_ns=INTERVAL_NS,
            resend_ns=S,
            poll_ns=poll_ns,
            disabled_tenants="off",
            webhooks=webhooks or {},
        )
        context, metrics = world.context(config, SystemClock()), GroupMetrics(registry)
        groups = RuleStore(self.objects, self.folder)
        ruler = Ruler(groups, self.objects, context, metrics, owns)
        ruler.webhooks = context.webhooks
        ruler.registry = registry
        self.running.append(ruler)
        await ruler.start()
        return ruler

    def put(self, *rules, name="g", tenant="t", interval_ns=0):
        group = RuleGroup(name, interval_ns, rules=rules)
        self.groups.put(tenant, "ns", group, now_ns=time.time_ns())
