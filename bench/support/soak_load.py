"""The clients of `soak.py`: agents, dashboards, users, tails, rules and an operator."""

import asyncio
import contextlib
import itertools
import json
import math
import random
import time
import urllib.parse
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from http import HTTPStatus

from websockets.asyncio.client import connect
from websockets.exceptions import WebSocketException

from bench.support.connections import Connection, Request, StatusError
from bench.support.soak_requests import new_log_query, new_query, refused_requests
from bench.workloads.agents import Agent, Agents, tenants_of
from bench.workloads.mixed_logs import NS_PER_S

LINES, PERIOD_S = 20, 4
PUSH_TRIES_MAX = 120
RETRY_S = 1
NEW_PODS = 0.05
"""The share of the pods that is replaced in each tick."""
NEW_TENANTS = 0.01
"""Likewise, of the tenants."""
NEW_QUERY_S = 5
FAILURE_S = 20
TAIL_S = 200
"""The turnover multiplies the two shares above, and divides these three times."""

REFRESH_S = 10
TAILS = 5
PATIENCE_S = 0.05
"""An abandoned query is left within this time."""
COMPACT_TICKS = 15
"""How often the operator runs `loki-py compact`, which removes expired lines."""

KINDS = (
    "lines", "panels", "queries", "refusals", "tailed", "rules", "alerts", "compactions"
)  # fmt: skip
TOO_MANY_SERIES = "400: maximum number of series"
"""The right response to a query by pod, once a large tenant has had many."""

RULES_PATH = "/loki/api/v1/rules/soak"
RULES = """
name: soak
interval: 1m
rules:
  - alert: PodIsLogging
    expr: topk(2, sum by (pod) (count_over_time({cluster="eu-1"}[1m])))
  - record: service:errors:rate5m
    expr: sum by (service_name) (rate({cluster="eu-1"} |~ "(?i)error" [5m]))
"""


async def response_to(url: str, request: Request) -> bytes:
    with contextlib.closing(Connection(url)) as connection:
        return await connection.send(request)


def _rules_of(tenant: str) -> Request:
    return Request.post(RULES_PATH, tenant, RULES.encode(), "application/yaml", lines=0)


class Load:
    """Sends the requests, as through a load balancer, and counts their outcomes.

    Attributes:
        acknowledged: for each tenant, the lines by the second in which they end up in
            a range query: their timestamp, rounded up.
        retention_s: of the tenants that have one, including future ones.
    """

    def __init__(
        self,
        *,
        agents: int,
        tenants: int,
        seed: int,
        tick_s: float,
        ticks: int,
        turnover: float,
        retention_s: int,
        webhook_port: int,
    ) -> None:
        self.tick_s, self._webhook_port = tick_s, webhook_port
        self.webhook_url = f"http://127.0.0.1:{webhook_port}/"
        self.start_ns, self._rng = time.time_ns(), random.Random(seed)
        self._agents = Agents(
            seed=seed,
            tenants=tenants_of(agents, tenants, is_unequal=True, seed=seed),
            lines=LINES,
            period_s=PERIOD_S,
            form="protobuf",
            start_ns=self.start_ns,
        )
        self._run_s = ticks * tick_s
        self._turnover = turnover
        self._active = [*self._agents.tenants]
        count = round(tenants * NEW_TENANTS * turnover * ticks)
        self._successors = [f"tenant-{tenants + n}" for n in range(count)]
        retaining = [*self._active, *self._successors][3::5]
        self.retention_s = dict.fromkeys(retaining, retention_s)
        self.acknowledged: dict[str, Counter[int]] = defaultdict(Counter)
        self.counts: Counter[str] = Counter()
        self._errors: dict[str, str] = {}
        self._urls: list[str] = []
        self._outage_until_s = 0.0

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Allow requests to fail that overlap with the block."""
        self._outage_until_s, begin_s = math.inf, time.monotonic()
        yield
        self._outage_until_s = time.monotonic()
        self.counts["outage_s"] = round(self._outage_until_s - begin_s)

    async def run(self, urls: Sequence[str]) -> None:
        self._urls = list(urls)
        end_s = time.monotonic() + self._run_s
        for tenant in self._active:
            await response_to(urls[0], _rules_of(tenant))
        receiver = asyncio.start_server(self._notified, "127.0.0.1", self._webhook_port)
        async with await receiver, asyncio.TaskGroup() as tasks:
            endless = [self._pods(), self._dashboards(), self._operator()]
            endless += [self._tenants(), self._queries(), self._failures()]
            endless += [self._tails() for _ in range(TAILS)]
            readers = [*map(tasks.create_task, endless)]
            await asyncio.gather(*(self._agent(a, end_s) for a in self._agents.all))
            for task in readers:
                task.cancel()

    async def checks(self) -> list[dict]:
        """Return a check for each kind of client."""
        for tenant in self._active:
            request = Request.get("/prometheus/api/v1/rules", tenant)
            response = json.loads(await response_to(self._urls[0], request))
            [group] = response["data"]["groups"]
            for rule in group["rules"]:
                self.counts["rules"] += 1
                if rule.get("lastError"):
                    self._failed("rules", rule["lastError"])
        return [
            {
                "check": kind,
                "count": self.counts[kind],
                "failed": self.counts[f"failed_{kind}"],
                "problem": self._errors.get(kind, "" if self.counts[kind] else "none"),
            }
            for kind in KINDS
        ]

    def _failed(self, kind: str, error: object, begin_s: float = math.inf) -> None:
        if begin_s < self._outage_until_s:
            self.counts["failed_in_outage"] += 1
        else:
            self.counts[f"failed_{kind}"] += 1
            self._errors.setdefault(kind, repr(error))

    async def _agent(self, agent: Agent, end_s: float) -> None:
        """Push once a period, and note the timestamps of the lines."""
        connections = {url: Connection(url) for url in self._urls}
        own = self._rng.choice(self._urls)
        await asyncio.sleep(self._rng.uniform(0, PERIOD_S))
        while time.monotonic() < end_s:
            from_ns = agent.sent_until_ns
            push = self._agents.push(agent, time.time_ns())
            await self._deliver(push, own, connections)
            step_ns = (agent.sent_until_ns - from_ns) // LINES
            times_ns = range(from_ns, agent.sent_until_ns, step_ns)
            self.acknowledged[push.tenant].update(-(-t // NS_PER_S) for t in times_ns)
            self.counts["lines"] += LINES
            await asyncio.sleep(PERIOD_S)
        for connection in connections.values():
            connection.close()

    async def _deliver(
        self, push: Request, url: str, connections: dict[str, Connection]
    ) -> None:
        """Repeat a push at any member until it succeeds, or raise its last error."""
        for tries in range(1, PUSH_TRIES_MAX + 1):
            if tries > 1:
                url = self._rng.choice(self._urls)
            try:
                await connections[url].send(push)
            except StatusError, OSError:
                if tries == PUSH_TRIES_MAX:
                    raise
                self.counts["retries"] += 1
                await asyncio.sleep(RETRY_S)
            else:
                return

    async def _pods(self) -> None:
        while True:
            await asyncio.sleep(self.tick_s)
            share = NEW_PODS * self._turnover
            self.counts["new_pods"] += self._agents.replace_pods(share)

    async def _tenants(self) -> None:
        """Give the agents and the rules of each tenant in turn to a new one."""
        for turn, new in enumerate(self._successors):
            await asyncio.sleep(self._run_s / (len(self._successors) + 1))
            at = turn % len(self._active)
            old = self._active[at]
            with contextlib.closing(Connection(self._urls[0])) as connection:
                await connection.send(_rules_of(new))
                self._active[at] = new
                for agent in self._agents.all:
                    if agent.tenant == old:
                        agent.tenant = new
                await connection.send(Request.delete(RULES_PATH, old))
            self.counts["new_tenants"] += 1

    async def _queries(self) -> None:
        while True:
            await asyncio.sleep(NEW_QUERY_S / self._turnover)
            tenant = self._rng.choice(self._active)
            await self._send("queries", new_query(self._rng, tenant))

    async def _failures(self) -> None:
        """Send requests that are refused, and then a query that is abandoned."""
        rng = self._rng
        while True:
            tenant = rng.choice(self._active)
            for request in refused_requests(rng, tenant):
                await asyncio.sleep(FAILURE_S / self._turnover)
                await self._send_invalid(request)
            try:
                async with asyncio.timeout(rng.uniform(0, PATIENCE_S)):
                    await self._send("queries", new_query(rng, tenant))
            except TimeoutError:
                self.counts["abandoned"] += 1

    async def _dashboards(self) -> None:
        """Refresh the largest tenant's dashboard, and in turn that of each other."""
        for turn in itertools.count():
            await asyncio.sleep(REFRESH_S)
            tenant = self._active[-1 if turn % 2 else turn // 2 % len(self._active)]
            panels = self._agents.dashboard(time.time_ns(), tenant).values()
            await asyncio.gather(*(self._send("panels", each) for each in panels))

    async def _operator(self) -> None:
        run = Request.post(
            "/compactor/run", self._active[0], b"", "text/plain", lines=0
        )
        while True:
            await asyncio.sleep(COMPACT_TICKS * self.tick_s)
            await self._send("compactions", run)

    async def _send(self, kind: str, request: Request) -> None:
        begin_s = time.monotonic()
        try:
            await response_to(self._rng.choice(self._urls), request)
            self.counts[kind] += 1
        except (StatusError, OSError) as error:
            if kind == "queries" and TOO_MANY_SERIES in str(error):
                self.counts["refusals"] += 1
            else:
                self._failed(kind, error, begin_s)

    async def _send_invalid(self, request: Request) -> None:
        begin_s = time.monotonic()
        try:
            await response_to(self._rng.choice(self._urls), request)
        except (StatusError, OSError) as error:
            if getattr(error, "status", None) == HTTPStatus.BAD_REQUEST:
                self.counts["refusals"] += 1
            else:
                self._failed("refusals", error, begin_s)

    async def _tails(self) -> None:
        """Follow one new query after another."""
        while True:
            try:
                async with asyncio.timeout(TAIL_S / self._turnover):
                    await self._tail(self._rng.choice(self._active))
            except TimeoutError:
                self.counts["tails"] += 1
            else:
                self.counts["ended_tails"] += 1
                await asyncio.sleep(RETRY_S)

    async def _tail(self, tenant: str) -> None:
        query = urllib.parse.urlencode({"query": new_log_query(self._rng)})
        headers = {"X-Scope-OrgID": tenant}
        url = self._rng.choice(self._urls)
        address = f"ws{url.removeprefix('http')}/loki/api/v1/tail?{query}"
        with contextlib.suppress(WebSocketException, OSError):
            async with connect(address, additional_headers=headers, proxy=None) as tail:
                async for message in tail:
                    streams = json.loads(message)["streams"]
                    self.counts["tailed"] += sum(len(s["values"]) for s in streams)

    async def _notified(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Receive one message of the webhook."""
        with contextlib.closing(writer), contextlib.suppress(EOFError, OSError):
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            size = int(head.partition(b"content-length:")[2].split()[0])
            body = await reader.readexactly(size)
            self.counts["alerts"] += len(json.loads(body)["alerts"])
            writer.write(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
