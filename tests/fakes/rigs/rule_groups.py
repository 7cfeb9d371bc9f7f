"""The surroundings of one group of rules."""

import numpy as np
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.config.ruler_schema import RulerConfig
from loki_py.model.results import Vector
from loki_py.ruler.group_run import GroupRun, RuleContext
from loki_py.ruler.groups import NamedGroup, RuleGroup
from loki_py.ruler.metrics import WebhookMetrics
from loki_py.ruler.webhooks import Webhooks

CONFIG = RulerConfig()
SHOP, PAY = (("app", "shop"),), (("app", "pay"),)


class World:
    """A fake query engine, notifier and remote writer.

    Attributes:
        found: for each query, the series to return or an exception to raise.
        values: for each query, the value of its series; 1 by default.
    """

    def __init__(self):
        self.found = {}
        self.values = {}
        self.queries = []
        self.notifications = []
        self.samples = []
        self.forgotten = []
        self.released = []
        self.lines = []
        self.searches = []

    async def run_query(self, tenant, query, at_ns):
        self.queries.append((tenant, query, at_ns))
        found = self.found.get(query, ())
        if isinstance(found, Exception):
            raise found
        values = np.full(len(found), self.values.get(query, 1.0))
        return Vector(list(found), at_ns, values)

    async def send(self, tenant, notices):
        assert tenant == "t"
        self.notifications += notices

    async def write(self, tenant, samples, *, at_ns):
        assert tenant == "t"
        self.samples.append((at_ns, dict(samples)))

    async def forget(self, tenant):
        self.forgotten.append(tenant)

    def release(self, tenant):
        self.released.append(tenant)

    async def find_lines(self, tenant, search, limit):
        self.searches.append((tenant, *search))
        if isinstance(self.lines, Exception):
            raise self.lines
        return self.lines[:limit]

    def context(self, config, clock):
        metrics = WebhookMetrics(CollectorRegistry())
        webhooks = Webhooks(config, "http://ui", self.find_lines, clock, metrics)
        return RuleContext(config, self.run_query, self, self, clock, webhooks)

    def run(self, *rules, **options):
        group = RuleGroup("g", rules=rules, **options)
        return GroupRun(
            "t",
            NamedGroup("ns", group),
            self.context(CONFIG, ManualClock()),
        )


def named(name, series, **more):
    return tuple(sorted({"__name__": name, **dict(series), **more}.items()))
