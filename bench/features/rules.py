"""The cost and evaluation delay of many rule groups under normal load.

    rules                     1,000 groups of 5 rules, each evaluated every minute
    rules --groups 100        number of groups
    rules --seconds 30        how long each part lasts

The load is a steady rate of pushes and one query a second. The first part runs without
rules, the second with them, on the same server. Each group has three alerting rules and
two recording rules, over the streams of one app. No receiver of alerts or samples is
configured. Prints JSON lines.
"""

import argparse
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Self

from e2e.harness import Api

from bench.support.client import report
from bench.support.server import Server, cpu_s_of
from loki_py.ruler.groups import Rule, RuleGroup
from loki_py.ruler.store import RuleStore
from loki_py.storage.filesystem import FilesystemStore

NS_PER_S = 1_000_000_000
APPS = 100
LINES_PER_PUSH = 200
PAUSE_S = 0.1
SETTINGS = {"ruler.poll_interval": "10s"}
RULES_PATH = "/loki/api/v1/rules/notice"
ONE_MORE_GROUP = b"{name: notice, rules: [{record: one, expr: vector(1)}]}"
DELAY = "loki_py_rule_group_last_delay_seconds"


def group_of(number: int) -> RuleGroup:
    """Return a rule group whose queries read the streams of one app."""
    selector = f'{{app="app{number % APPS}"}}'
    errors = f"sum by (app) (rate({selector} |= `level=error` [5m]))"
    slow = f"sum by (app) (count_over_time({selector} | logfmt | took > 900 [1m]))"
    return RuleGroup(
        f"group{number}",
        rules=(
            Rule(alert="Errors", expr=f"{errors} > 100"),
            Rule(alert="Slow", expr=f"{slow} > 100000", for_ns=60 * NS_PER_S),
            Rule(alert="Silent", expr=f"absent_over_time({selector}[5m])"),
            Rule(record="app:errors:rate5m", expr=errors),
            Rule(record="app:lines", expr=f"sum(count_over_time({selector}[1m]))"),
        ),
    )


class Load:
    """Pushes lines and sends queries until the context exits."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._stopped = threading.Event()
        self.pushes = 0
        self.query_ms: list[float] = []
        self._threads = [threading.Thread(target=f) for f in (self._push, self._query)]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        for thread in self._threads:
            thread.join()

    def _push(self) -> None:
        with Api(self._port) as api:
            while not self._stopped.wait(PAUSE_S):
                now_ns = time.time_ns()
                streams = [
                    (
                        {"app": f"app{(self.pushes + n) % APPS}"},
                        [(now_ns + i, (f"level={'error' if i % 20 == 0 else 'info'} "
                          f"took={i * 7 % 1000} trace={now_ns + i:x} msg=done"))
                         for i in range(LINES_PER_PUSH // 10)],
                    )
                    for n in range(10)
                ]  # fmt: skip
                assert api.push(streams).status == 204
                self.pushes += 1

    def _query(self) -> None:
        with Api(self._port) as api:
            while not self._stopped.wait(1):
                begin_s = time.perf_counter()
                api.get(
                    "/loki/api/v1/query",
                    query='sum by (app) (rate({app=~".+"} | logfmt | took > 900 [1m]))',
                )
                self.query_ms.append((time.perf_counter() - begin_s) * 1000)


def delays(server: Server) -> list[float]:
    """Return the delay of each group's last evaluation, in seconds."""
    with Api(server.port) as api:
        lines = api.get("/metrics").text.splitlines()
    return [float(line.rpartition(" ")[2]) for line in lines if line.startswith(DELAY)]


def measure(name: str, server: Server, load: Load, seconds: float) -> None:
    """Print the server's CPU use and delays over the next `seconds`."""
    begin_s, cpu_s, queries_before = (
        time.monotonic(),
        cpu_s_of(server.pid),
        len(load.query_ms),
    )
    time.sleep(seconds)
    passed_s = time.monotonic() - begin_s
    late = sorted(delays(server)) or [0.0]
    latencies_ms = sorted(load.query_ms[queries_before:])
    with Api(server.port) as api:
        missed = api.metric("loki_prometheus_rule_group_iterations_missed_total")
        failed = api.metric("loki_prometheus_rule_evaluation_failures_total")
    report(
        part=name,
        cores=round((cpu_s_of(server.pid) - cpu_s) / passed_s, 3),
        groups_evaluated=len(late) if late != [0.0] else 0,
        late_s_p50=round(late[len(late) // 2], 3),
        late_s_max=round(late[-1], 3),
        missed=int(missed),
        failed=int(failed),
        query_ms_p50=round(latencies_ms[len(latencies_ms) // 2], 1),
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--groups", type=int, default=1_000)
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--program", type=Path)
    options = parser.parse_args()
    with Server(SETTINGS, program=options.program) as server:
        server.start()
        with Load(server.port) as load:
            time.sleep(2)
            measure("load", server, load, min(options.seconds, 15))
            objects = FilesystemStore(server.data / "chunks")
            objects.start()
            rules = RuleStore(objects)

            def put(number: int) -> None:
                rules.put("fake", "bench", group_of(number), now_ns=time.time_ns())

            with ThreadPoolExecutor(16) as threads:
                list(threads.map(put, range(options.groups)))
            # The groups were written directly to the store, and rulers seldom poll a
            # tenant that had no rules. So store one more group through the API, which
            # makes the rulers read the tenant's groups at once.
            with Api(server.port) as api:
                stored = api.request("POST", RULES_PATH, body=ONE_MORE_GROUP)
            assert stored.status == 202
            measure("load and rules", server, load, options.seconds)
