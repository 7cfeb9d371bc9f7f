"""What each mechanism of the planner saves, by switching it off in running servers.

    mechanisms --real FILE ... --streams 1000 --megabytes 2000      see mixed.py
               --states unflushed,hot,disk,bucket,cluster
               --off shapes,rollups

Prints a JSON line for each state and mechanism, with the query that loses most without
it. The mechanism `pays` there if that query is a quarter and 10 ms slower. The caches
of results are measured by the CPU of a dashboard that is refreshed; they pay if it
takes a quarter more. Exits with status 1 if a switch changes a result.
"""

import os
import statistics
import tempfile
import time
import urllib.parse
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from multiprocessing.connection import Client
from pathlib import Path

from bench import mixed
from bench.support.options import some_of
from bench.support.server import UNLIMITED, cpu_s_of
from bench.support.stores import TENANTS, Store, request
from bench.support.switches import sitecustomize as switches
from bench.workloads.mixed_logs import NS_PER_S
from bench.workloads.queries import Query
from bench.workloads.reference import Lines, Samples, difference
from launcher.cluster import LocalCluster

CACHES = ("result_cache", "refreshes")
LOSS_SHARE_MIN = 0.25
LOSS_S_MIN = 0.01
CANDIDATES = 3
REFRESHES = 3
ALL = '{service_name=~".+"}'


def further_queries(run: mixed.Run) -> Iterator[Query]:
    """Yield queries whose results are compared only with each other."""
    logs = run.workload
    errors = f'{ALL} | detected_level=~"error|fatal"'
    yield Query.over(logs, "newest_errors", errors, Lines())
    yield Query.over(logs, "ids_by_prefix", f'{ALL} | trace_id=~"abcde.*"', Lines())
    for name, step_s, logql in (
        ("errors_by_level", 300, f'sum(count_over_time({errors} |= "a" [300s]))'),
        ("rate_by_service", 300, f"sum by (service_name) (rate({ALL} [300s]))"),
        ("rate_in_short_steps", 14, f"sum by (service_name) (rate({ALL} [14s]))"),
    ):
        yield Query.over(logs, name, logql, Samples(step_s))


def _loss_of(on_s: float, off_s: float) -> float:
    """Return the lost time, relative to the least that justifies a mechanism."""
    return (off_s - on_s) / max(LOSS_SHARE_MIN * on_s, LOSS_S_MIN)


@dataclass(frozen=True)
class Servers:
    """The processes of one state; queries go to `store`."""

    run: mixed.Run
    state: str
    store: Store
    pids: Sequence[int]

    def switch_off(self, *names: str) -> None:
        for pid in self.pids:
            with Client(str(self.run.folder / str(pid))) as connection:
                connection.send(names)
                connection.recv()

    def timed(self, query: Query, *off: str) -> tuple[float, bytes]:
        self.switch_off(*off)
        began_s = time.perf_counter()
        body = self.store.send(query)
        return time.perf_counter() - began_s, body

    def measure_queries(self) -> None:
        """Try each query once; then repeat those that seem to lose most, in turns."""
        queries = self.run.queries
        on = [min(self.timed(query) for _ in range(2)) for query in queries]
        for name in (name for name in self.run.args.off if name not in CACHES):
            tried, problems = [], []
            for number, query in enumerate(queries):
                (on_s, body), (off_s, off_body) = on[number], self.timed(query, name)
                tried.append((_loss_of(on_s, off_s), number))
                if query.kind != "insight":  # its sample depends on what is read
                    results = map(query.reference.parsed, (off_body, body))
                    problems.append(difference(*results))
            worst = [queries[number] for _, number in sorted(tried)[-CANDIDATES:]]
            loss, query, on_s, off_s = max(self._repeated(each, name) for each in worst)
            problem = max(problems, default="")
            self._report(name, query, on_s, off_s, pays=loss >= 1, problem=problem)

    def _repeated(self, query: Query, name: str) -> tuple[float, str, float, float]:
        turns = range(self.run.args.repeat)
        pairs = [(self.timed(query)[0], self.timed(query, name)[0]) for _ in turns]
        on_s, off_s = map(statistics.median, zip(*pairs, strict=True))
        return _loss_of(on_s, off_s), query.name, on_s, off_s

    def measure_dashboard(self, name: str) -> None:
        on_s = self._refreshed_cpu_s(0)
        for number, cache in enumerate(CACHES, 1):
            if cache in self.run.args.off:
                off_s = self._refreshed_cpu_s(number, cache)
                self._report(cache, name, on_s, off_s, pays=_loss_of(on_s, off_s) >= 1)

    def _refreshed_cpu_s(self, number: int, *off: str) -> float:
        """Return the CPU of one refresh of all metric panels, each by one step."""
        self.switch_off(*off)
        panels = [q for q in self.run.queries if "step" in q.params]
        used_s = []
        for steps in range(REFRESHES + 1):
            for query in panels:
                shift_ns = (steps - REFRESHES) * query.reference.step_s * NS_PER_S
                times = query.start_ns + shift_ns, query.end_ns + shift_ns
                # Another text, so that no earlier dashboard's result is found.
                logql = f"({query.logql}) * {number + 1}"
                self._send(
                    replace(query, logql=logql, start_ns=times[0], end_ns=times[1])
                )
            used_s.append(sum(map(cpu_s_of, self.pids)))
        return (used_s[-1] - used_s[0]) / REFRESHES

    def _send(self, query: Query) -> None:
        url = f"{self.store.url}{query.path}?{urllib.parse.urlencode(query.params)}"
        request(url, headers={"X-Scope-OrgID": TENANTS["json"]})

    def _report(self, off: str, query: str, on_s: float, off_s: float, **more) -> None:
        times = {"on_ms": round(1e3 * on_s, 1), "off_ms": round(1e3 * off_s, 1)}
        self.run.report(state=self.state, off=off, query=query, **times, **more)


def measure(run: mixed.Run, state: str, store: Store, pids: Sequence[int] = ()) -> None:
    if run.wants(state):
        servers = Servers(run, state, store, pids or [store.pid])
        servers.measure_queries()
        servers.measure_dashboard("dashboard")


def measure_disk(run: mixed.Run) -> None:
    settings = {"common.storage.filesystem.chunks_directory": str(run.folder / "packs")}
    with run.started(settings) as store:
        store.fill("json", run.bodies["json"], run.flushes)
        measure(run, "hot", store)
    if run.wants("disk"):
        with run.started(settings) as store:
            store.compact()
            measure(run, "disk", store)
        # The dashboard's range begins before the oldest line that queries may read.
        lookback_s = (time.time_ns() - run.workload.start_ns) // NS_PER_S - 600
        settings["limits_config.max_query_lookback"] = f"{lookback_s}s"
        with run.started(settings) as store:
            servers = Servers(run, "disk", store, [store.pid])
            servers.measure_dashboard("dashboard_beyond_lookback")


def measure_unflushed(run: mixed.Run) -> None:
    with run.started({}) as store:
        store.fill("json", run.bodies["json"], 0)
        measure(run, "unflushed", store)


def measure_bucket(run: mixed.Run) -> None:
    with mixed.delayed_bucket(run.folder / "minio") as (minio, bucket, port):
        with run.started(minio.settings(bucket) | mixed.NO_DELAY) as store:
            store.fill("json", run.bodies["json"], run.flushes)
            store.compact()
        with run.started(minio.settings(bucket, port=port)) as store:
            measure(run, "bucket", store)


def measure_cluster(run: mixed.Run) -> None:
    settings = UNLIMITED | mixed.SETTINGS | dict(run.args.set)
    with LocalCluster(run.folder / "cluster", 3, settings=settings) as cluster:
        members = [Store(each.url, each.pid) for each in cluster.members.values()]
        bodies = run.bodies["json"]
        size = -(-len(bodies) // run.flushes)
        for start in range(0, len(bodies), size):
            members[0].fill("json", bodies[start : start + size], 0)
            for member in members:
                member.flush()
        measure(run, "cluster", members[0], [member.pid for member in members])


def main() -> int:
    parser = mixed.workload_parser(__doc__)
    parser.set_defaults(repeat=5)
    states = "unflushed", "hot", "disk", "bucket", "cluster"
    parser.add_argument("--states", **some_of(*states))
    parser.add_argument("--off", **some_of(*switches.REPLACEMENTS))
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="loki-py-off-") as folder:
        run = mixed.Run(args, Path(folder))
        run.queries += further_queries(run)
        paths = str(Path(switches.__file__).parent), os.environ.get("PYTHONPATH")
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
        os.environ |= {
            "MECHANISM_SWITCHES": folder,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        if run.wants("unflushed"):
            measure_unflushed(run)
        if run.wants("hot", "disk"):
            measure_disk(run)
        if run.wants("bucket"):
            measure_bucket(run)
        if run.wants("cluster"):
            measure_cluster(run)
    return any(record.get("problem") for record in run.records)
