"""Seeded streams, policies and requests, and a comparison of two stores' responses."""

import json
import random
import re
import time
from collections import Counter
from dataclasses import dataclass
from hashlib import sha256
from urllib.parse import quote, urlencode

import httpx
from pyarrow import flight
from websockets.sync.client import connect

NS_PER_S = 10**9
TENANTS = ("large", "small", "other")
VALUES = {
    "team": ("a", "b", "c", "a.b", ""),
    "env": ("prod", "dev", ""),
    "app": ("web", "db"),
}
TOKEN_SELECTORS = (
    (("team", "=", "a"),),
    (("team", "=", "a.b"),),
    (("env", "!=", "prod"), ("team", "!~", "c|b")),
    (("app", "=", "db"), ("team", "=~", "b.*")),
)
ALL = '{app=~".+"}'
PUSH_NS = 150 * NS_PER_S
TRACE = "4bf92f3577b34da6a3ce929d0e0e473"
API = "/loki/api/v1"


def text_of(selector):
    return "{" + ", ".join(f'{n}{op}"{v}"' for n, op, v in selector) + "}"


def matches(selectors, labels):
    def holds(name, op, value):
        pattern = value if "~" in op else re.escape(value)
        return bool(re.fullmatch(pattern, labels.get(name, ""))) != op.startswith("!")

    return any(all(holds(*each) for each in selector) for selector in selectors)


def tokens():
    rights = {"tenants": ["*"], "scopes": ["read", "write", "admin"]}
    limited = {"selectors": [*map(text_of, TOKEN_SELECTORS)]}
    return [
        {"name": name, "sha256": sha256(name.encode()).hexdigest(), **rights, **more}
        for name, more in (("root", {}), ("limited", limited))
    ]


@dataclass
class Store:
    """The addresses of a store, and the headers of one reader."""

    url: str
    flight_port: int
    headers: dict

    def client(self):
        return httpx.Client(base_url=self.url, headers=self.headers, timeout=60)


class Scenario:
    """The reader has the token `limited`, narrowed by a header for two tenants."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.end_s = int(time.time()) // 60 * 60
        self.start_s = self.end_s - 1_200
        self._pushes = Counter()
        self.streams = [
            {"team": team, "env": env, "app": app, f"only_{n}": "x"}
            for n, (team, env, app) in enumerate(
                (t, e, a)
                for t in VALUES["team"]
                for e in VALUES["env"]
                for a in VALUES["app"]
            )
        ]
        self.streams = [{n: v for n, v in s.items() if v} for s in self.streams]
        self.narrowing = {tenant: self._policy() for tenant in TENANTS[:2]}
        items = [
            f"{tenant}:{quote(text_of(selector))}"
            for tenant, selectors in self.narrowing.items()
            for selector in selectors
        ]
        self.header = {"X-Prom-Label-Policy": ", ".join(items)}

    def _policy(self):
        """Draw selectors that hide some, but not all, of what the token may see."""
        rng = self.rng
        allowed = [each for each in self.streams if matches(TOKEN_SELECTORS, each)]
        while True:
            selectors = [
                tuple(
                    (n, rng.choice(("=", "=", "!=", "=~", "!~")), rng.choice(VALUES[n]))
                    for n in rng.sample(sorted(VALUES), rng.randint(1, 2))
                )
                for _ in range(rng.randint(1, 3))
            ]
            if 3 < sum(matches(selectors, each) for each in allowed) < len(allowed):
                return selectors

    def is_visible(self, tenant, labels):
        narrowing = self.narrowing.get(tenant, [()])
        return matches(TOKEN_SELECTORS, labels) and matches(narrowing, labels)

    def push(self, whole, visible, tenant, lines, *, padding=0):
        """Push new lines to one store, and those that the reader may see to the other.

        Each line names its stream in a field and in metadata, so every stream has
        fields and patterns of its own. No two lines have the same timestamp. Pushes do
        not overlap in time, or no other member could evaluate a query.
        """
        rng, values = self.rng, {}
        start_ns = self.start_s * NS_PER_S + self._pushes[tenant] * PUSH_NS
        start_ns += 1 + TENANTS.index(tenant)
        self._pushes[tenant] += 1
        for number in range(lines):
            at = number % len(self.streams)
            level = rng.choice(("info", "info", "error"))
            line = (
                f"level={level} status={rng.choice((200, 404, 500))} field_{at}=yes "
                f"took={rng.randrange(100)} trace_id={TRACE}{number % 7} "
                f"pad={'p' * padding}"
            )
            time_ns = start_ns + number * PUSH_NS // lines
            metadata = {f"meta_{at}": "m", "team": "a"}
            values.setdefault(at, []).append([str(time_ns), line, metadata])
        streams = [{"stream": self.streams[n], "values": v} for n, v in values.items()]
        self.send(whole, visible, tenant, streams)

    def send(self, whole, visible, tenant, streams):
        seen = [each for each in streams if self.is_visible(tenant, each["stream"])]
        for store, some in ((whole, streams), (visible, seen)):
            headers = {"X-Scope-OrgID": tenant, "Authorization": "Bearer root"}
            url, body = f"{store.url}{API}/push", {"streams": some}
            httpx.post(url, json=body, headers=headers, timeout=60).raise_for_status()

    def requests(self):
        """Yield the route, the tenants, the path and the parameters of requests."""
        rng = self.rng
        for tenant in (*TENANTS[:2], "large|small|other"):
            narrow = f'{{app="{rng.choice(VALUES["app"])}", env!="dev"}}'
            for route, params in self._requests(ALL if tenant == "large" else narrow):
                if "|" not in tenant or route != f"{API}/patterns":
                    span = {"start": self.start_s, "end": self.end_s}
                    path = route.format(name="team" if "label" in route else "status")
                    yield route, tenant, path, span | params

    def _requests(self, selector):
        logs, rng = {"query": selector}, self.rng
        for query in (
            f"sum by (team, env) (count_over_time({selector} [1m]))",
            f"sum by (detected_level) (bytes_over_time({selector} [1m]))",
            f'sum by (status) (count_over_time({selector} |= "error" | logfmt [5m]))',
            f"max by (app) (max_over_time({selector} | logfmt | unwrap took [2m]))",
            'absent_over_time({team="c"} [1m])',
            f"sum(count_over_time({selector} | json [1m]))",  # its error names a stream
        ):
            yield f"{API}/query_range", {"query": query, "step": 60, "explain": "true"}
        for stages in ("", '|= "status=500"', '| team="a" | logfmt | took > 90'):
            direction = rng.choice(("forward", "backward"))
            params = {"query": f"{selector} {stages}", "direction": direction}
            yield f"{API}/query_range", params | {"limit": rng.choice((5, 200))}
        counted = f"sum by (team) (count_over_time({selector} [20m]))"
        yield f"{API}/query", {"query": counted, "time": self.end_s}
        yield "/api/prom/query", logs
        exported = {"format": "text", "columns": "timestamp,team,line"}
        yield f"{API}/export", exported | {"query": rng.choice((selector, "{}"))}
        for prefix in (API, "/api/prom"):
            yield f"{prefix}/label", logs
            yield f"{prefix}/label/{{name}}/values", {}
            yield f"{prefix}/series", {"match[]": [selector, '{team="c"}']}
        yield f"{API}/labels", {}
        yield f"{API}/series", {}
        yield f"{API}/index/stats", logs
        yield f"{API}/index/shards", logs | {"targetBytesPerShard": "1MB"}
        yield f"{API}/index/volume", {"query": "{}", "aggregateBy": "labels"}
        yield f"{API}/index/volume_range", logs | {"targetLabels": "team", "step": 300}
        yield f"{API}/detected_labels", {}
        yield f"{API}/detected_fields", logs
        yield f"{API}/detected_field/{{name}}/values", logs
        yield f"{API}/patterns", logs | {"step": 600}
        exact = logs | {"sample": 20_000, "limit": 1_000}
        yield f"{API}/insights/fields", exact | {"field_limit": 1_000}
        yield f"{API}/insights/patterns", exact
        yield f"{API}/insights/changes", exact
        yield f"{API}/insights/trace", logs | {"id": f"{TRACE}3"}

    def compare(self, restricted, visible, warming, writable):
        """Assert that a restricted reader gets what the store of visible streams gives.

        Args:
            warming: readers with more rights, who send each metric query first.
            writable: the member of the restricted reader's store that takes pushes.

        Returns: the routes that were compared.
        """
        routes = set()
        with restricted.client() as got, visible.client() as wanted:
            for route, tenant, path, params in self.requests():
                request = {"params": params, "headers": {"X-Scope-OrgID": tenant}}
                for reader in (
                    warming if "_over_time" in params.get("query", "") else ()
                ):
                    got.get(path, params=params, headers=reader | request["headers"])
                responses = [each.get(path, **request) for each in (got, wanted)]
                self._check(*responses, (tenant, path, params))
                routes.add(route)
        assert self._exported(restricted) == self._exported(visible) != []
        return routes | self._compare_tails(restricted, visible, writable)

    def _check(self, got, wanted, what):
        assert got.status_code == wanted.status_code, (what, got.text, wanted.text)
        if got.status_code == 400 and "| json" in what[2].get("query", ""):
            # Which stream fails first depends on the order of the fragments.
            tenants = what[0].split("|")
            named = int(re.search(r"only_(\d+)", got.text)[1])
            assert any(self.is_visible(t, self.streams[named]) for t in tenants)
            return
        assert got.status_code == 200, (what, got.text)
        if what[1].endswith("/export"):
            assert sorted(got.text.splitlines()) == sorted(wanted.text.splitlines())
            return
        data = got.json().get("data")
        if isinstance(data, dict) and "stats" in data:
            check_reveals_no_reading(data["stats"])
        assert comparable(got.json()) == comparable(wanted.json()), what

    def _exported(self, store):
        headers = store.headers | {"X-Scope-OrgID": "large|small"}
        pairs = [(k.lower().encode(), v.encode()) for k, v in headers.items()]
        times = {"start": self.start_s * NS_PER_S, "end": self.end_s * NS_PER_S}
        ticket = json.dumps({"query": f'{ALL} |= "status=404"', **times})
        with flight.connect(f"grpc://127.0.0.1:{store.flight_port}") as client:
            options = flight.FlightCallOptions(headers=pairs)
            table = client.do_get(flight.Ticket(ticket), options).read_all()
        return sorted(table.select(["timestamp", "line"]).to_pylist(), key=str)

    def _compare_tails(self, restricted, visible, writable):
        """A tail shows the stored and the new lines of only the visible streams."""
        routes, tenant = {f"{API}/tail", "/api/prom/tail"}, "small"
        seen = [n for n, s in enumerate(self.streams) if self.is_visible(tenant, s)]
        for route in sorted(routes):
            mark, now_ns = f"mark{self.rng.getrandbits(40)}", time.time_ns()
            now_ns += 60 * NS_PER_S  # after the range that is compared

            def send(kind, numbers, mark=mark, now_ns=now_ns):
                streams = [
                    {
                        "stream": self.streams[n],
                        "values": [[str(now_ns), f"{mark}-{kind}-{n}"]],
                    }
                    for n in numbers
                ]
                self.send(writable, visible, tenant, streams)

            send("old", range(len(self.streams)))
            query = urlencode({"query": f'{ALL} |= "{mark}"'})
            url = f"{restricted.url.replace('http', 'ws')}{route}?{query}"
            headers = restricted.headers | {"X-Scope-OrgID": tenant}
            with connect(url, additional_headers=headers) as socket:
                frames = socket.recv(timeout=30)
                send("new", range(len(self.streams)))
                while len(
                    found := set(re.findall(rf"{mark}-(\w+-\d+)", frames))
                ) < 2 * len(seen):
                    frames += socket.recv(timeout=30)
            assert found == {f"{kind}-{n}" for kind in ("old", "new") for n in seen}
        return routes


def check_reveals_no_reading(stats):
    """Only durations, and counts of the visible chunks and lines, may be above 0."""

    def nonzero(value, name=""):
        if isinstance(value, dict):
            return {key for n, each in value.items() for key in nonzero(each, n)}
        if isinstance(value, list):
            return {key for each in value for key in nonzero(each, name)}
        return {name} if value else set()

    assert nonzero(stats) <= {
        "restricted", "execTime", "queueTime", "querierExecTime", "splits", "selector",
        "totalReached", "totalEntriesReturned", "totalPostFilterLines",
        "postFilterLines", "estimatedQueryBytes", "totalStreams", "chunks",
        "totalChunks", "totalChunksRef", "totalChunksMatched",
    }  # fmt: skip


def comparable(value):
    """Drop what depends on how entries are stored, and the order of objects."""
    if isinstance(value, dict):
        unwanted = {"statistics", "chunks"}
        if "streams" not in value.get("stats", ()):
            unwanted.add("stats")
        return {k: comparable(v) for k, v in value.items() if k not in unwanted}
    if isinstance(value, list):
        items = [*map(comparable, value)]
        is_unordered = all(isinstance(each, dict | str) for each in items)
        return sorted(items, key=str) if is_unordered else items
    return value
