"""The clients of `soak.py`: agents, dashboards, tails, rules and an operator."""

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

from websockets.asyncio.client import connect
from websockets.exceptions import WebSocketException

from bench.support.connections import Connection, Request, StatusError
from bench.workloads.agents import Agent, Agents, tenants_of
from bench.workloads.mixed_logs import NS_PER_S

LINES, PERIOD_S = 20, 4
PUSH_TRIES_MAX = 120
RETRY_S = 1
NEW_PODS = 0.05
"""The share of the pods that is replaced in each tick."""
REFRESH_S = 10
TAILS = 5
COMPACT_TICKS = 15
"""How often the operator runs `loki-py compact`, which removes expired lines."""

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


class Load:
    """Sends the requests, as through a load balancer, and counts their outcomes.

    Attributes:
        acknowledged: for each tenant, the lines by the second in which they end up in
            a range query: their timestamp, rounded up.
        retention_s: of the tenants that have one.
    """

    def __init__(
        self,
        *,
        agents: int,
        tenants: int,
        seed: int,
        tick_s: float,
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
        self.tenants = self._agents.tenants
        self.retention_s = dict.fromkeys(self.tenants[3::5], retention_s)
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

    async def run(self, urls: Sequence[str], seconds: float) -> None:
        self._urls, end_s = list(urls), time.monotonic() + seconds
        for tenant in self.tenants:
            path, body = "/loki/api/v1/rules/soak", RULES.encode()
            rules = Request.post(path, tenant, body, "application/yaml", lines=0)
            await response_to(urls[0], rules)
        receiver = asyncio.start_server(self._notified, "127.0.0.1", self._webhook_port)
        async with await receiver, asyncio.TaskGroup() as tasks:
            endless = [self._pods(), self._dashboards(), self._operator()]
            endless += map(self._tail, self.tenants[-TAILS:])
            readers = [*map(tasks.create_task, endless)]
            await asyncio.gather(*(self._agent(a, end_s) for a in self._agents.all))
            for task in readers:
                task.cancel()

    async def checks(self) -> list[dict]:
        """Return a check for each kind of client."""
        for tenant in self.tenants:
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
            for kind in ("lines", "panels", "tailed", "rules", "alerts", "compactions")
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
            self.acknowledged[agent.tenant].update(-(-t // NS_PER_S) for t in times_ns)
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
            except (StatusError, OSError):
                if tries == PUSH_TRIES_MAX:
                    raise
                self.counts["retries"] += 1
                await asyncio.sleep(RETRY_S)
            else:
                return

    async def _pods(self) -> None:
        while True:
            await asyncio.sleep(self.tick_s)
            self.counts["new_pods"] += self._agents.replace_pods(NEW_PODS)

    async def _dashboards(self) -> None:
        """Refresh the largest tenant's dashboard, and in turn that of each other."""
        for turn in itertools.count():
            await asyncio.sleep(REFRESH_S)
            tenant = self.tenants[-1 if turn % 2 else turn // 2 % len(self.tenants)]
            panels = self._agents.dashboard(time.time_ns(), tenant).values()
            await asyncio.gather(*(self._send("panels", each) for each in panels))

    async def _operator(self) -> None:
        run = Request.post(
            "/compactor/run", self.tenants[0], b"", "text/plain", lines=0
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
            self._failed(kind, error, begin_s)

    async def _tail(self, tenant: str) -> None:
        """Follow a tenant's lines; like Grafana, connect again when the tail ends."""
        query = urllib.parse.urlencode({"query": '{cluster="eu-1"}'})
        headers = {"X-Scope-OrgID": tenant}
        while True:
            url = self._rng.choice(self._urls)
            address = f"ws{url.removeprefix('http')}/loki/api/v1/tail?{query}"
            with contextlib.suppress(WebSocketException, OSError):
                async with connect(
                    address, additional_headers=headers, proxy=None
                ) as tail:
                    async for message in tail:
                        streams = json.loads(message)["streams"]
                        self.counts["tailed"] += sum(len(s["values"]) for s in streams)
            self.counts["ended_tails"] += 1
            await asyncio.sleep(RETRY_S)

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
