"""Time a join and a sort in SQL, beside Flight with DuckDB and VictoriaLogs.

    sql --real FILE ... --streams 500 --megabytes 160 --repeat 3     see mixed.py
        --victorialogs URL PID
        --also PATH       this `loki-py` serves Flight too, on the merged packs

The logs need `trace_id` as metadata, and a JSON service that logs durations. Statements
run through `Client.sql`, so without the command's start, which is timed apart. `spill`
is the command itself, sorting all lines.
"""

import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlencode

import duckdb

from bench import mixed
from bench.support.server import Server, highest_heap, memory_of, settled_cpu_s_of
from bench.support.stores import VictoriaLogs, request
from bench.workloads.real_logs import ALL, DURATION_KEY
from launcher.ports import free_port
from loki_py.client import Client, FlightClient

ERROR = "ERROR"


def median_s(run: mixed.Run, work: Callable[[], object]) -> tuple[float, object]:
    found, seconds = work(), []
    for _ in range(run.args.repeat):
        began_s = time.perf_counter()
        work()
        seconds.append(time.perf_counter() - began_s)
    return round(statistics.median(seconds), 3), found


def duration_field(client: Client, span: dict) -> tuple[str, str]:
    """Return a service that logs a duration in JSON, and that key."""
    [entry] = client.query(f"{ALL} |~ `{DURATION_KEY}`", limit=1, **span)
    return entry.labels["service_name"], re.search(DURATION_KEY, entry.line)[1]


def cases_of(service: str, key: str) -> dict[str, tuple[str, dict, str]]:
    """Return each case's statement, its tables' queries and columns, and its LogsQL."""
    field = key.replace(".", "_")
    join = """SELECT service_name, count(*) FROM {lines}
        WHERE trace_id IN (SELECT trace_id FROM {failed}) GROUP BY ALL ORDER BY ALL"""
    slowest = f"""SELECT {field}::BIGINT, timestamp::TIMESTAMPTZ, pod FROM {{requests}}
        ORDER BY 1 DESC LIMIT 10"""
    failed = f"{ERROR} trace_id:* | fields trace_id"
    selector, shown = f'{{service_name="{service}"}}', f'fields "{key}", _time, pod'
    return {
        "join": (
            join,
            {
                "lines": (ALL, ["service_name", "trace_id"]),
                "failed": (f'{ALL} |= "{ERROR}"', ["trace_id"]),
            },
            f"trace_id:in({failed}) | stats by (service_name) count()",
        ),
        "slowest": (
            slowest,
            {"requests": (f"{selector} | json", [field, "pod"])},
            f'{selector} | sort by ("{key}" desc) limit 10 | {shown}',
        ),
    }


def by_flight(flight: FlightClient, statement: str, tables: dict, span: dict) -> list:
    with duckdb.connect() as database:
        for name, (query, columns) in tables.items():
            database.register(name, flight.query(query, columns=columns, **span))
        named = statement.format_map({name: name for name in tables})
        return database.sql(named).to_arrow_table().column(0).to_pylist()


def measure(run: mixed.Run, store, state: str, ports: dict[str, int], peer) -> None:
    span = {"start": run.workload.start_ns, "end": run.workload.end_ns}
    with Client(store.url, tenant="1") as client:
        for name, case in cases_of(*duration_field(client, span)).items():
            statement, tables, logsql = case
            calls = {n: f"logql('{query}')" for n, (query, _) in tables.items()}
            own = statement.format_map(calls)
            seconds, found = median_s(run, partial(client.sql, own, **span))
            record = {"rows": len(found), "seconds": seconds, "problem": ""}
            for key, port in ports.items():
                with FlightClient(f"grpc://127.0.0.1:{port}", tenant="1") as flight:
                    ask = partial(by_flight, flight, statement, tables, span)
                    record[key], wanted = median_s(run, ask)
                if found.to_arrow().column(0).to_pylist() != wanted:
                    record["problem"] = "differs from Flight"
            if peer:
                url = f"{peer.url}/select/logsql/query?{urlencode({'query': logsql})}"
                ask = partial(request, url, headers={"AccountID": "1"})
                record["victorialogs_s"], rows = median_s(run, ask)
                record["victorialogs_rows"] = len(rows.splitlines())
            run.report(measured=name, state=state, **record)


def measure_command(run: mixed.Run, store, line_bytes: int) -> None:
    program = Path(sys.executable).with_name("loki-py")
    command = [program, "sql", "-q", "--addr", store.url, "--org-id", "1"]
    start_s, _ = median_s(run, partial(subprocess.check_output, [*command, "SELECT 1"]))
    run.report(measured="start", seconds=start_s)
    columns = {"columns": "service_name,trace_id", "format": "arrow"}
    params = urlencode({"query": ALL, "start": 0, **columns})
    sent = request(
        f"{store.url}/loki/api/v1/export?{params}", headers={"X-Scope-OrgID": "1"}
    )
    run.report(measured="bytes", of_lines=round(len(sent) / line_bytes, 3))
    settled_cpu_s_of(store.pid)
    began_s = time.perf_counter()
    output = "-o", "parquet", "--file", run.folder / "sorted.parquet"
    sorting = [*command, *output, "SELECT line FROM logs ORDER BY line"]
    command_mib = 0.0
    with highest_heap(store.pid) as server, subprocess.Popen(sorting) as process:
        while process.poll() is None:
            with suppress(OSError):
                command_mib = max(
                    command_mib, memory_of(process.pid)["resident_mib_highest"]
                )
            time.sleep(0.05)
    run.report(
        measured="spill",
        seconds=round(time.perf_counter() - began_s, 1),
        command_mib=command_mib,
        server=server,
        problem="failed" if process.returncode else "",
    )


def main() -> int:
    parser = mixed.workload_parser(__doc__)
    parser.add_argument("--victorialogs", nargs=2, metavar=("URL", "PID"))
    parser.add_argument("--also", type=Path)
    args, port, peer = parser.parse_args(), free_port(), None
    args.only = "^$"
    with tempfile.TemporaryDirectory(prefix="loki-py-sql-") as folder:
        run = mixed.Run(args, Path(folder))
        if args.victorialogs:
            peer = VictoriaLogs(args.victorialogs[0], int(args.victorialogs[1]))
            peer.fill("json", run.bodies["json"], run.flushes)
            peer.compact()
        settings = {
            "lake.flight_listen_port": str(port),
            "common.storage.filesystem.chunks_directory": f"{folder}/chunks",
        }
        with run.started(settings | mixed.NO_DELAY) as store:
            store.fill("json", run.bodies["json"], run.flushes)
            measure(run, store, "hot", {"flight_s": port}, peer)
            measure_command(run, store, run.records[0]["line_bytes"])
            store.compact()
        with run.started(settings) as store, ExitStack() as stack:
            ports = {"flight_s": port}
            if args.also:
                ports["also_flight_s"] = other = free_port()
                own = (
                    mixed.SETTINGS | settings | {"lake.flight_listen_port": str(other)}
                )
                own["common.storage.filesystem.chunks_directory"] = str(
                    shutil.copytree(f"{folder}/chunks", f"{folder}/also")
                )
                stack.enter_context(Server(own, program=args.also)).start()
            measure(run, store, "compacted", ports, peer)
    return any(record.get("problem") for record in run.records)
