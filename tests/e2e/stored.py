"""Write a small data directory with this checkout, and record its query results.

    cd tests/e2e && PYTHONPATH=../.. ../../.venv/bin/python stored.py NAME

The archive `tests/stored/NAME.tar.gz` has every kind of file that a single process
keeps: packs, index files, flush records, patterns, block files that were not flushed,
and a write-ahead log that a kill left behind; `answers.json` in it has the query
results. `stored_formats.py` writes archives that also have the later formats.
"""

import json
import sys
import tarfile
from collections import Counter
from pathlib import Path

from fakes.waiting import until
from harness import Api, Server

ARCHIVES = Path(__file__).parent.parent / "stored"
NS_PER_S = 1_000_000_000
START_NS = 1_797_552_000 * NS_PER_S  # 2026-12-18, midnight UTC
SETTINGS = {
    "auth_enabled": "true",
    "pattern_ingester.enabled": "true",
}
TENANTS = ("shop", "29")
APPS = ("web", "api", "jobs")
LINES = 200


def streams_of(part):
    """Return streams to push: logfmt, JSON and non-ASCII lines, with metadata."""
    streams = []
    for number, app in enumerate(APPS):
        values = []
        for i in range(LINES):
            ns = START_NS + (part * LINES + i) * NS_PER_S + number
            status = (200, 200, 404, 500)[i % 4]
            line = {
                "web": f"level=info method=GET path=/cart/{i % 7} status={status}",
                "api": json.dumps({"level": "error", "status": status, "n": i * 3}),
                "jobs": f"job {i} übergeben ☃ “{'x' * (i % 50)}”",
            }[app]
            values.append([str(ns), line, {"trace_id": f"{part}{number}{i:04}"}])
        streams.append({"stream": {"app": app, "part": str(part)}, "values": values})
    return streams


def push(server, part):
    for tenant in TENANTS:
        with Api(server.port, tenant) as api:
            body = json.dumps({"streams": streams_of(part)}).encode()
            headers = {"Content-Type": "application/json"}
            response = api.request(
                "POST", "/loki/api/v1/push", body=body, headers=headers
            )
            assert response.status == 204, response


def requests():
    """Return (path, parameters) of the requests that are sent for every tenant."""
    span = {"start": START_NS, "end": START_NS + 3600 * NS_PER_S}
    ranged = "/loki/api/v1/query_range"
    newest = {**span, "limit": 5000, "direction": "backward"}
    return [
        (ranged, {**newest, "query": '{app=~".+"}'}),
        (ranged, {**newest, "query": '{app="web"} | logfmt | status="500"'}),
        (ranged, {**newest, "query": '{app="jobs"} |= "☃" | trace_id="020007"'}),
        (
            ranged,
            {
                **span,
                "step": 60,
                "query": "sum by (app, status) (count_over_time("
                '{app=~"web|api"} | json | logfmt | __error__="" [1m]))',
            },
        ),
        ("/loki/api/v1/labels", span),
        ("/loki/api/v1/label/part/values", span),
        ("/loki/api/v1/series", {**span, "match[]": '{app=~".+"}'}),
        ("/loki/api/v1/index/volume", {**span, "query": '{app=~".+"}'}),
        ("/loki/api/v1/patterns", {**span, "query": '{part="0"}'}),
    ]


def responses_of(server):
    """Return the results of all requests, without statistics."""
    found = {}
    for tenant in TENANTS:
        with Api(server.port, tenant) as api:
            for path, params in requests():
                data = api.get(path, **params).data()
                rows = data["result"] if isinstance(data, dict) else data
                rows.sort(key=json.dumps)
                if path.endswith("/patterns"):
                    rows = lines_by_level(rows)
                found[f"{tenant} {path} {params.get('query', '')}"] = rows
    return found


def lines_by_level(patterns):
    """Return what does not depend on how a release groups lines into patterns."""
    counts = Counter()
    for each in patterns:
        counts[each["level"]] += sum(count for _, count in each["samples"])
    return counts


def write(name):
    with Server({**SETTINGS, "ingester.head_max_age": "1s"}) as server:
        server.start()
        push(server, 0)
        with Api(server.port, TENANTS[0]) as api:
            api.flush()
        push(server, 1)
        until(lambda: not list(server.data.glob("wal/*.wal")))
        server.stop()
        server.settings["ingester.head_max_age"] = "1h"
        server.start()
        push(server, 2)
        results_file = server.directory / "answers.json"
        results_file.write_text(json.dumps(responses_of(server)), encoding="utf-8")
        server.kill()
        with tarfile.open(ARCHIVES / f"{name}.tar.gz", "w:gz") as archive:
            archive.add(server.data, arcname="data")
            archive.add(results_file, arcname="answers.json")


if __name__ == "__main__":
    write(sys.argv[1])
