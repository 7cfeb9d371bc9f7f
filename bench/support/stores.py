"""Clients with which the mixed benchmark fills and queries each store.

The stores are this one, Loki and VictoriaLogs.
"""

import contextlib
import http.client
import json
import math
import re
import time
import urllib.parse
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from bench.support.delay_proxy import COUNTS_PATH
from bench.support.server import (
    cpu_s_of,
    highest_heap,
    memory_of,
    reset_peak_memory,
    settled_cpu_s_of,
)
from bench.workloads.bodies import FORMATS, json_of
from bench.workloads.line_formats import FIELD_NAMES
from bench.workloads.mixed_logs import NS_PER_S
from bench.workloads.queries import Query
from bench.workloads.reference import Lines, Result, difference

QUERY_S_MAX = 300
WRITE_S_MAX = 1_800
TENANTS = {"json": "1", "otlp": "2"}
"""The tenant for each push format; queries read the JSON tenant."""


def request(
    url: str,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    *,
    timeout_s: float = WRITE_S_MAX,
) -> bytes:
    """GET, or POST a body; raise RuntimeError unless the status is 2xx."""
    parts = urllib.parse.urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=timeout_s)
    with contextlib.closing(connection):
        target = url.partition(parts.netloc)[2]
        connection.request(
            "GET" if body is None else "POST", target, body, headers or {}
        )
        response = connection.getresponse()
        content = response.read()
    if response.status >= 300:
        raise RuntimeError(
            f"{response.status}: {content[:300].decode(errors='replace')}"
        )
    return content


@dataclass(frozen=True)
class Store:
    """A running loki-py process; `proxy_url` is the URL of its bucket's delay proxy."""

    url: str
    pid: int
    proxy_url: str = ""

    name: ClassVar = "this"
    push_paths: ClassVar = {"json": "/loki/api/v1/push", "otlp": "/otlp/v1/logs"}

    def fill(
        self, form: str, bodies: Sequence[Path], flushes: int, *, phase: float = 0
    ) -> None:
        """Push and flush alternately.

        Args:
            flushes: how often; with 0, nothing is flushed.
            phase: shifts the flushes by this fraction (0 to 1) of the flush interval,
                so that replicas can flush at different times.
        """
        url = self.url + self.push_paths[form]
        headers = {**self._headers(form), "Content-Type": FORMATS[form][1]}
        ends = {
            math.ceil(len(bodies) * (n + 1 - phase) / flushes) for n in range(flushes)
        }
        for count, body in enumerate(bodies, 1):
            request(url, body.read_bytes(), headers)
            if count in ends or (flushes and count == len(bodies)):
                self.flush()
        self._await_disk()

    @contextlib.contextmanager
    def costs(self) -> Iterator[dict[str, float]]:
        """Yield a record that gets the costs of the block, and of work that follows."""
        before_s, traffic = settled_cpu_s_of(self.pid), self._traffic()
        with highest_heap(self.pid) as figures:
            begin_s = time.perf_counter()
            yield figures
            figures["seconds"] = round(time.perf_counter() - begin_s, 3)
            figures["cpu_s"] = round(settled_cpu_s_of(self.pid) - before_s, 2)
        figures |= {name: n - traffic[name] for name, n in self._traffic().items()}

    def push(self, tenant: str, labels: Mapping[str, str], timestamp_ns: int) -> None:
        """Push one line."""
        body = json_of([(labels, [(timestamp_ns, "a line of its own")])])
        headers = {"X-Scope-OrgID": tenant, "Content-Type": FORMATS["json"][1]}
        request(self.url + self.push_paths["json"], body, headers)

    def delete(self, selector: str, start_ns: int, end_ns: int) -> None:
        times = {"start": start_ns // NS_PER_S, "end": end_ns // NS_PER_S}
        params = urllib.parse.urlencode({"query": selector, **times})
        request(f"{self.url}/loki/api/v1/delete?{params}", b"", self._headers())

    def flush_and_merge(self) -> None:
        """Flush twice and merge the results, while lines keep arriving."""
        for _ in range(2):
            time.sleep(1)
            self.flush()
        self.compact()

    def supports(self, query: Query) -> bool:
        return bool(query.logql)

    def send(self, query: Query) -> bytes:
        url = f"{self.url}{query.path}?{urllib.parse.urlencode(query.params)}"
        return request(url, headers=self._headers(), timeout_s=QUERY_S_MAX)

    def measure(self, query: Query, expected: Result) -> dict[str, object]:
        """Send a query once and return its figures; `problem` is "" on success."""
        reset_peak_memory(self.pid)
        reads, before_s = self._traffic(), cpu_s_of(self.pid)
        begin_s = time.perf_counter()
        with highest_heap(self.pid) as heap:
            try:
                body, problem = self.send(query), ""
            except (RuntimeError, OSError) as error:
                body, problem = b"", f"failed: {error}"
            seconds = round(time.perf_counter() - begin_s, 4)
        figures = {
            "seconds": seconds,
            **heap,
            "cpu_s": round(cpu_s_of(self.pid) - before_s, 4),
            "memory_mib": memory_of(self.pid)["resident_mib_highest"],
            **{name: count - reads[name] for name, count in self._traffic().items()},
        }
        return figures | {"problem": problem or self._check(query, body, expected)}

    def _traffic(self) -> dict[str, int]:
        if not self.proxy_url:
            return {}
        return json.loads(request(self.proxy_url + COUNTS_PATH))

    def _headers(self, form: str = "json") -> dict[str, str]:
        return {"X-Scope-OrgID": TENANTS[form], "Cache-Control": "no-cache"}

    def _check(self, query: Query, body: bytes, expected: Result) -> str:
        found, is_estimate = query.reference.parsed(body), query.kind == "insight"
        return difference(found, expected, is_estimate=is_estimate)

    def flush(self) -> None:
        request(self.url + "/flush", b"", self._headers())

    def _await_disk(self) -> None:
        """Wait for the background work of a flush to finish."""

    def compact(self) -> None:
        request(self.url + "/compactor/run?closed=true", b"", self._headers())


class Loki(Store):
    """A running Loki, which flushes in the background and never merges chunks."""

    name = "loki"

    def supports(self, query: Query) -> bool:
        return query.kind != "insight"

    def flush(self) -> None:
        super().flush()
        self._await_zero("ingester_flush_queue_length")

    def _await_disk(self) -> None:
        self._await_zero("ingester_memory_chunks")

    def compact(self) -> None:
        pass

    def _await_zero(self, gauge: str) -> None:
        deadline_s = time.monotonic() + WRITE_S_MAX
        while time.monotonic() < deadline_s:
            time.sleep(0.3)
            metrics = request(self.url + "/metrics").decode()
            if re.search(rf"^\w+_{gauge} 0$", metrics, re.MULTILINE):
                return
        raise TimeoutError(f"Loki's {gauge} is not 0 after {WRITE_S_MAX} s")


class VictoriaLogs(Store):
    """A running VictoriaLogs.

    It splits JSON lines into fields at ingestion, so its lines cannot be compared with
    the pushed lines. Results are checked by the sum of a column named `value`, or by
    their row count.
    """

    name = "victorialogs"
    push_paths: ClassVar = {
        "json": "/insert/loki/api/v1/push",
        "otlp": "/insert/opentelemetry/v1/logs",
    }
    IN_MEMORY_S = 5
    """The default of -inmemoryDataFlushInterval."""

    def supports(self, query: Query) -> bool:
        return bool(query.logsql)

    def send(self, query: Query) -> bytes:
        params = {
            "query": query.logsql,
            "start": query.start_ns // NS_PER_S,
            "end": query.end_ns // NS_PER_S,
        }
        if isinstance(query.reference, Lines):
            params["limit"] = query.reference.limit
        url = f"{self.url}/select/logsql/query?{urllib.parse.urlencode(params)}"
        return request(url, headers=self._headers(), timeout_s=QUERY_S_MAX)

    def _headers(self, form: str = "json") -> dict[str, str]:
        messages = ",".join(FIELD_NAMES["message"])
        return {"AccountID": TENANTS[form], "VL-Msg-Field": messages}

    def _check(self, query: Query, body: bytes, expected: Result) -> str:
        rows = [json.loads(line) for line in body.splitlines()]
        if isinstance(query.reference, Lines):
            return difference({"lines": len(rows)}, {"lines": len(expected)})
        if rows and "value" not in rows[0]:
            return difference({"points": len(rows)}, {"points": len(expected)})
        total = sum(float(row["value"]) for row in rows)
        return difference({"sum": total}, {"sum": sum(expected.values())})

    def flush(self) -> None:
        request(self.url + "/internal/force_flush", b"")

    def _await_disk(self) -> None:
        time.sleep(self.IN_MEMORY_S + 1)

    def compact(self) -> None:
        request(self.url + "/internal/force_merge", b"")
