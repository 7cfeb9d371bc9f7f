"""Push to and query a real server over plain HTTP, and write from several threads.

No client library is used, so a test sees exactly what the server sent.
"""

import http.client
import json
import random
import threading
import time
import urllib.parse
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

from fakes.waiting import until

from bench.support.server import Server

__all__ = ["Api", "Ledger", "Response", "Server", "Writers", "until"]

PUSH = "/loki/api/v1/push"
NS_PER_S = 1_000_000_000
RESPONSE_S_MAX = 240
"""Only a failing test waits this long, so the limits can suit the slowest machine."""

LINES_MAX = 5_000_000
WRITERS = 4


@dataclass(frozen=True)
class Response:
    """An HTTP response."""

    status: int
    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)

    @property
    def text(self) -> str:
        return self.body.decode()

    def data(self):
        """Return `data` of a successful JSON response."""
        assert self.status == 200, self
        return json.loads(self.body)["data"]


class Api:
    """The HTTP API of one server, over one persistent connection."""

    def __init__(self, port: int, tenant: str | None = None) -> None:
        self._connection = http.client.HTTPConnection(
            "127.0.0.1", port, timeout=RESPONSE_S_MAX
        )
        self._tenant = tenant

    def __enter__(self):
        return self

    def __exit__(self, *_: object) -> None:
        self._connection.close()

    def request(
        self, method, path, *, body=None, headers=None, params=None
    ) -> Response:
        """Send one request.

        Raises: OSError, HTTPException if the server disconnects; the next
            request opens a new connection.
        """
        target = path
        if params:
            target += "?" + urllib.parse.urlencode(params, doseq=True)
        sent = {} if self._tenant is None else {"X-Scope-OrgID": self._tenant}
        sent |= headers or {}
        try:
            self._connection.request(method, target, body=body, headers=sent)
            response = self._connection.getresponse()
            return Response(
                response.status, response.read(), dict(response.getheaders())
            )
        except OSError, http.client.HTTPException:
            self._connection.close()
            raise

    def get(self, path, **params) -> Response:
        return self.request("GET", path, params=params)

    def push(self, streams, path=PUSH) -> Response:
        """Push [(labels, [(timestamp ns, line), …]), …] as JSON."""
        return self.request(
            "POST",
            path,
            body=json.dumps(push_body(streams)).encode(),
            headers={"Content-Type": "application/json"},
        )

    def flush(self) -> None:
        response = self.request("POST", "/flush")
        assert response.status in {200, 204}, response

    def query_range(self, query, **params) -> Response:
        return self.get("/loki/api/v1/query_range", query=query, **params)

    def lines(self, query, *, start_ns, end_ns, limit=LINES_MAX):
        """Return the (timestamp ns, line) pairs of all streams, oldest first."""
        response = self.query_range(
            query, start=start_ns, end=end_ns, limit=limit, direction="forward"
        )
        found = sorted(
            (int(ns), line)
            for stream in response.data()["result"]
            for ns, line in stream["values"]
        )
        # A result that reaches the default limit may be truncated.
        assert len(found) < limit or limit < LINES_MAX
        return found

    def total(self, query, **params) -> float:
        """Return the sum of an instant metric query's values; 0 if there are none."""
        response = self.get("/loki/api/v1/query", query=query, **params)
        return sum(float(sample["value"][1]) for sample in response.data()["result"])

    def metric(self, name: str) -> float:
        """Return the sum of a metric over its label sets; 0 if it is missing."""
        total = 0.0
        for line in self.get("/metrics").text.splitlines():
            series, _, value = line.rpartition(" ")
            if series.partition("{")[0] == name:
                total += float(value)
        return total


def push_body(streams):
    return {
        "streams": [
            {"stream": labels, "values": [[str(ns), line] for ns, line in pairs]}
            for labels, pairs in streams
        ]
    }


@dataclass
class Ledger:
    """A record of the entries that were pushed and acknowledged.

    Attributes:
        sent: every (timestamp ns, line) that was ever sent.
        acked: the entries whose push returned 204.
        refused: for each status other than 204, the number of pushes that got it.
    """

    sent: set[tuple[int, str]] = field(default_factory=set)
    acked: set[tuple[int, str]] = field(default_factory=set)
    refused: Counter[int] = field(default_factory=Counter)

    def check(self, found: list[tuple[int, str]]) -> None:
        """Assert that every acknowledged entry is found once, and no unsent entry is.

        Entries that were sent but not acknowledged may be present or absent.
        """
        counts = Counter(found)
        assert [pair for pair, count in counts.items() if count > 1] == []
        assert self.acked - counts.keys() == set()
        assert counts.keys() - self.sent == set()


class Writers:
    """Threads that push unique lines until they are stopped."""

    def __init__(self, port: int, ledger: Ledger, *, seed: object = 0) -> None:
        self._port = port
        self._ledger = ledger
        self._seed = seed
        self._stopping = threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(number,), daemon=True)
            for number in range(WRITERS)
        ]

    def start(self) -> Writers:
        for thread in self._threads:
            thread.start()
        return self

    def join(self) -> Writers:
        """Stop the threads and wait for the outstanding responses."""
        self._stopping.set()
        for thread in self._threads:
            thread.join(RESPONSE_S_MAX)
            assert not thread.is_alive()
        return self

    def _run(self, number: int) -> None:
        rng = random.Random(f"{self._seed}/{number}")
        with Api(self._port) as api:
            while not self._stopping.is_set():
                streams = _random_streams(rng, number)
                pairs = {pair for _, found in streams for pair in found}
                self._ledger.sent.update(pairs)
                try:
                    response = api.push(streams)
                except OSError, http.client.HTTPException:
                    return
                if response.status == 204:
                    self._ledger.acked.update(pairs)
                else:
                    self._ledger.refused[response.status] += 1


ODD_STRINGS = ("", "ü€😀", '"quoted\\"', "\t\r\n", "\x00\x1f", "{a=b}", " ", "<&>")


def _random_streams(rng: random.Random, writer: int):
    """Return one push of a few streams; every line is unique."""
    now_ns = time.time_ns()
    streams = []
    for number in range(rng.randint(1, 3)):
        labels = {"test": "writers", "writer": str(writer), "stream": str(number)}
        pairs = [
            (
                now_ns + position,
                f"{writer}/{number}/{position} {rng.getrandbits(64):016x} "
                + rng.choice(ODD_STRINGS) * rng.randint(0, 40),
            )
            for position in range(rng.randint(1, 50))
        ]
        streams.append((labels, pairs))
    return streams
