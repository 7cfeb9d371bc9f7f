"""The live workload: agents that push small bodies, and a dashboard that reads them.

Each agent ships the logs of one node's pods. A pod belongs to a service of
`mixed_logs.py` and logs that service's lines. A pod's namespace is drawn independently
of its service, so every namespace has all line formats.
"""

import itertools
import random
import urllib.parse
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from bench.support.connections import Request
from bench.workloads.bodies import BODY_LINES, FORMATS, RESOURCE_ATTRIBUTES, Streams
from bench.workloads.mixed_logs import METADATA, NAMESPACES, NS_PER_S, Workload

PODS = 12
LIVE_NAMESPACES = NAMESPACES[:7]
POOL_MEGABYTES = 30
"""The total size of the generated lines; each pod repeats its service's lines."""

PANELS = 6
DASHBOARD_S = 15 * 60
POINTS = 90
PIPELINES = "", ' |~ "(?i)error|[0-4]ms|[0-4]\\\\b"', " | json"
"""The tails take turns with these."""
PUSH_PATHS = {"otlp": "/otlp/v1/logs"}


@dataclass(frozen=True, eq=False)
class Pod:
    labels: dict[str, str]
    entries: Iterator[tuple]


@dataclass
class Agent:
    """The agent of one node; it has sent all entries before `sent_until_ns`."""

    tenant: str
    pods: list[Pod]
    sent_until_ns: int


def tenants_of(agents: int, tenants: int, *, is_unequal: bool, seed: int) -> list[str]:
    """Return the tenant of each agent; every tenant has one.

    If tenants are unequal, the other agents follow Zipf's law: the last tenant is the
    largest, and the nth from the end gets about 1/n as many.
    """
    names = [f"tenant-{n}" for n in range(tenants)]
    if not is_unequal:
        return [names[n % tenants] for n in range(agents)]
    weights = [1 / rank for rank in range(tenants, 0, -1)]
    return names + random.Random(seed).choices(names, weights, k=agents - tenants)


class Agents:
    """Builds the requests of all agents, which start at `start_ns`.

    Args:
        tenants: the tenant of each agent.
        lines, period_s: each agent logs this many lines in this time.
    """

    def __init__(
        self,
        *,
        seed: int,
        tenants: Sequence[str],
        lines: int,
        period_s: int,
        form: str,
        start_ns: int,
    ) -> None:
        self.lines, self.period_ns, self._form = lines, period_s * NS_PER_S, form
        self._rng = random.Random(seed)
        self._workload = Workload(seed=seed, megabytes=POOL_MEGABYTES)
        self._pools = self._entries_by_service()
        self.all = [
            Agent(tenant, [self._pod() for _ in range(PODS)], start_ns)
            for tenant in tenants
        ]
        self.tenants = list(dict.fromkeys(agent.tenant for agent in self.all))
        # Two panels read nested JSON fields, so give the first tenant a pod that logs
        # them; a small tenant might not get one by chance.
        self._watched = self._pod(self._workload.services_of("nested")[0].name)
        self.all[0].pods[0] = self._watched

    def _entries_by_service(self) -> dict[str, list[tuple]]:
        frame = next(self._workload.frames()).select("service_name", "line", *METADATA)
        pools: dict[str, list[tuple]] = {}
        for service, line, *values in frame.iter_rows():
            metadata = {k: v for k, v in zip(METADATA, values, strict=True) if v}
            entry = (line, metadata) if metadata else (line,)
            pools.setdefault(service, []).append(entry)
        return pools

    def _pod(self, service: str = "") -> Pod:
        rng, pools = self._rng, self._pools
        service = service or rng.choices([*pools], [*map(len, pools.values())])[0]
        labels = {
            "cluster": "eu-1",
            "namespace": rng.choice(LIVE_NAMESPACES),
            "pod": f"{service}-{rng.getrandbits(32):08x}",
            "service_name": service,
        }
        first = rng.randrange(len(pools[service]))
        return Pod(labels, itertools.islice(_endless(pools[service]), first, None))

    def replace_pods(self, share: float) -> int:
        """Replace each pod with this probability; return how many are new."""
        count = 0
        for agent, at in itertools.product(self.all, range(PODS)):
            if self._rng.random() < share:
                agent.pods[at] = self._pod()
                count += 1
        return count

    def push(self, agent: Agent, until_ns: int) -> Request:
        """Return the agent's next push."""
        streams = self._streams(agent, self.lines, until_ns)
        return _push_of(agent.tenant, self._form, streams, self.lines)

    def history(self, until_ns: int) -> Iterator[Request]:
        """Yield the entries up to `until_ns` as a backlog of large JSON pushes."""
        by_tenant = [[a for a in self.all if a.tenant == t] for t in self.tenants]
        most = max(BODY_LINES // (self.lines * max(map(len, by_tenant))), 1)
        sent_ns = self.all[0].sent_until_ns
        while (periods := min(most, (until_ns - sent_ns) // self.period_ns)) > 0:
            sent_ns += periods * self.period_ns
            lines = periods * self.lines
            for agents in by_tenant:
                streams = [
                    ({self._label(name): v for name, v in labels.items()}, entries)
                    for agent in agents
                    for labels, entries in self._streams(agent, lines, sent_ns)
                ]
                yield _push_of(agents[0].tenant, "json", streams, lines * len(agents))

    def _streams(self, agent: Agent, lines: int, until_ns: int) -> Streams:
        start_ns = agent.sent_until_ns
        step_ns = max((until_ns - start_ns) // lines, 1)
        agent.sent_until_ns = start_ns + lines * step_ns
        entries: dict[Pod, list] = {}
        for n, pod in enumerate(self._rng.choices(agent.pods, k=lines)):
            entry = (start_ns + n * step_ns, *next(pod.entries))
            entries.setdefault(pod, []).append(entry)
        return [(pod.labels, each) for pod, each in entries.items()]

    def _label(self, name: str) -> str:
        """Return a label's name in queries; OTLP pushes store it under another name."""
        is_otlp = self._form == "otlp"
        return RESOURCE_ATTRIBUTES[name].replace(".", "_") if is_otlp else name

    def probe(self, now_ns: int) -> Request:
        """Return a push of one line, whose timestamp shows a tail's delay."""
        streams = [({"service_name": "probe"}, [(now_ns, "probe")])]
        return _push_of(self.tenants[0], "json", streams, 1)

    def tails(self, count: int) -> list[tuple[str, str]]:
        """Return each tail's tenant and query: the probe, then an agent's pods."""
        agents, pipelines = itertools.cycle(self.all), itertools.cycle(PIPELINES)
        found = [(self.tenants[0], '{service_name="probe"}')]
        for agent, pipeline in itertools.islice(
            zip(agents, pipelines, strict=True), count - 1
        ):
            pods = "|".join(pod.labels["pod"] for pod in agent.pods)
            found.append(
                (agent.tenant, f'{{{self._label("pod")}=~"{pods}"}}{pipeline}')
            )
        return found

    def dashboard(
        self,
        now_ns: int,
        tenant: str = "",
        *,
        number: int = 0,
        range_s: int = DASHBOARD_S,
    ) -> dict[str, Request]:
        """Return the requests of the panels; by default for the first tenant.

        Dashboards with different numbers show different namespaces.
        """
        tenant = tenant or self.tenants[0]
        first = LIVE_NAMESPACES.index(self._watched.labels["namespace"])
        namespace = LIVE_NAMESPACES[(first + number) % len(LIVE_NAMESPACES)]
        step_s = max(range_s // POINTS, 1)
        selector = f'{{{self._label("namespace")}="{namespace}"}}'
        field, step = self._workload.schemas["nested"].label, f"[{step_s}s]"
        queries = {
            "volume": "sum by (level, detected_level) "
            f"(count_over_time({selector} | drop __error__ {step}))",
            "regex": "sum by (service_name) "
            f'(count_over_time({selector} |~ "(?i)error|exception" {step}))',
            "bytes": f"sum by (service_name) (bytes_over_time({selector} {step}))",
            "json": f"sum by ({field('status')}) "
            f'(count_over_time({selector} | json | __error__="" {step}))',
            "newest": selector,
            "quantile": f"quantile_over_time(0.99, {selector} | json | unwrap "
            f'{field("duration")} | __error__="" [1m]) by (service_name)',
        }
        times = {"start": now_ns - range_s * NS_PER_S, "end": now_ns}
        return {
            name: api_request(
                tenant, "query_range", query=q, step=step_s, limit=1000, **times
            )
            for name, q in queries.items()
        }


def count_query(tenant: str, *, start_ns: int, end_ns: int) -> Request:
    """Return a request for the query that counts a tenant's lines."""
    seconds = (end_ns - start_ns) // NS_PER_S + 2
    query = f'sum(count_over_time({{service_name=~".+"}}[{seconds}s]))'
    return api_request(tenant, "query", query=query, time=end_ns)


def _endless(entries: Sequence[tuple]) -> Iterator[tuple]:
    """Repeat the entries forever, without the copy per pod that `cycle` would make."""
    return itertools.chain.from_iterable(itertools.repeat(entries))


def _push_of(tenant: str, form: str, streams: Streams, lines: int) -> Request:
    encode, content_type = FORMATS[form]
    path = PUSH_PATHS.get(form, "/loki/api/v1/push")
    return Request.post(path, tenant, encode(streams), content_type, lines=lines)


def api_request(tenant: str, route: str, **params: object) -> Request:
    return Request.get(f"/loki/api/v1/{route}?{urllib.parse.urlencode(params)}", tenant)
