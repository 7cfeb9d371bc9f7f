"""Write a data directory that has every format, and record the program's responses.

    cd tests/e2e
    PYTHONPATH=..:../.. ../../.venv/bin/python stored_formats.py NAME PROGRAM

PROGRAM is the `loki-py` of a release. Unlike the archive of `stored.py`, this one has
packs large enough for Bloom filters, rollups and promoted columns, both flushed and
merged; replaced objects; delete requests in every state; rules, alerts, deliveries and
samples; a view; the objects of the compactor, the feeder and the lake; a day in
windows, with a pack that a later merge kept; a horizon; a pack's copy; and a WAL
record of two tenants. The folder `backup` is the release's own backup of it.
`e2e_cluster/stored_cluster.py` writes what only a cluster stores.
"""

import contextlib
import hashlib
import json
import subprocess
import sys
import tarfile
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from fakes.http_receiver import HttpReceiver
from fakes.instrumented import running_first
from fakes.moved_clock import MovedClock
from fakes.s3_servers import ACCESS_KEY, SECRET_KEY, RcloneServer
from fakes.waiting import until
from harness import Api, Server
from stored import ARCHIVES, NS_PER_S

from launcher.ports import free_port

HOUR_NS = 3600 * NS_PER_S
DAY_NS = 24 * HOUR_NS
START_NS = 1_741_392_000 * NS_PER_S  # 2025-03-08, midnight UTC
END_NS = START_NS + 2 * DAY_NS
WRITTEN_NS = START_NS + DAY_NS + 12 * HOUR_NS
"""The server's time at the last push into the archive."""

TENANTS = ("shop", "sized")
LEVELS = ("info", "info", "warn", "info", "error")
RULES = """
name: errors
interval: 1s
rules:
  - alert: ManyErrors
    expr: sum by (app) (count_over_time({app="web"} |= "level=error" [30d])) > 10
    labels: {severity: page}
  - record: app:lines
    expr: sum by (app) (count_over_time({app="jobs"} [30d]))
"""


VIEW = {"name": "Errors ☃", "state": {"query": '{app="web"}', "from": "now-6h"}}

SMALL_LIMITS = """
from loki_py.compaction import windows
from loki_py.ingester.blocks import pack_copies
windows.JOB_BYTES, windows.PACK_BYTES_MIN = 200_000, 20_000
pack_copies.LINE_BYTES_MIN = 0
"""
"""Makes the server treat the archive's small day and flushes like large ones."""

OVERRIDES = (
    "overrides: {sized: {retention_bytes: 40KB}, aged: {retention_period: 2d}}\n"
)


def webhook_settings(receiver):
    return {"ruler.webhooks": json.dumps({"pager": {"url": receiver.url}})}


def settings_of(directory, receiver_port):
    receivers = {"main": {"url": f"http://127.0.0.1:{receiver_port}/write"}}
    return {
        "auth_enabled": "true",
        "pattern_ingester.enabled": "true",
        "compactor.compaction_interval": "0s",
        "compactor.delete_request_cancel_period": "1h",
        "runtime_config.file": str(directory / "overrides.yaml"),
        "ruler.remote_write.enabled": "true",
        "ruler.remote_write.clients": json.dumps(receivers),
    }


@contextlib.contextmanager
def feeder_source(directory):
    """Serve the folder `sources` as S3; yield the settings of a feeder for it."""
    s3 = RcloneServer(directory / "sources")
    try:
        yield {
            "feeder.s3.endpoint": f"http://127.0.0.1:{s3.port}",
            "feeder.s3.s3forcepathstyle": "true",
            "feeder.s3.access_key_id": ACCESS_KEY,
            "feeder.s3.secret_access_key": SECRET_KEY,
            "feeder.sources": json.dumps([{"bucket": "logs", "tenant": "fed"}]),
        }
    finally:
        s3.stop()


def add_source(directory, name):
    bucket = directory / "sources" / "logs"
    bucket.mkdir(parents=True, exist_ok=True)
    (bucket / name).write_text(f"2025-03-07T10:00:00Z a line of {name}\n")


def receipts_of(server):
    return list(server.data.glob("chunks/@feeder/done/*/*/*"))


def line_of(app, i):
    level, status = LEVELS[i % 5], (200, 200, 500)[i % 3]
    rare = f" order=7f3a9c1e5b2d4086a1c3e5f7{i:08}" if i % 499 == 3 else ""
    # Fields are promoted only if they take a small share of the pack, so lines must
    # not compress too well.
    session = hashlib.sha384(str(i % 400).encode()).hexdigest()
    if app == "web":
        return (
            f"level={level} status={status} path=/cart/{i % 70} session={session} "
            f'msg="request served{" from the cache of the edge" * 8}"{rare}'
        )
    if app == "api":
        call = {"msg": f"called{' the payment provider again' * 8}{rare}"}
        return json.dumps(
            {"level": level, "status": status, "session": session, "call": call}
        )
    return f"job {i % 90} übergeben ☃ “{'x' * (i % 50)}”{rare}"


def push(server, tenant, start_ns, lines, status=None):
    """Push `lines` lines to each of three streams, with timestamps 0.1 s apart."""
    streams = [
        {
            "stream": {"app": app, "hour": str((start_ns - START_NS) // HOUR_NS)},
            "values": [
                [str(start_ns + i * NS_PER_S // 10), line_of(app, i)]
                + ([{"pod": f"pod-{i % 3}"}] if app == "jobs" else [])
                for i in range(lines)
            ],
        }
        for app in ("web", "api", "jobs")
    ]
    body = json.dumps({"streams": streams}).encode()
    send(server, tenant, "POST", "/loki/api/v1/push", body, status)


def send(server, tenant, method, path, body=None, status=None, **params):
    headers = {"Content-Type": "application/json"}
    with Api(server.port, tenant) as api:
        response = api.request(method, path, body=body, headers=headers, params=params)
    assert response.status in ([status] if status else range(200, 300)), response
    return response


def compact(server):
    return send(server, "shop", "POST", "/compactor/run", closed="true")


def delete(server, query, start_ns, end_ns):
    span = {"start": start_ns // NS_PER_S, "end": end_ns // NS_PER_S}
    send(server, "shop", "POST", "/loki/api/v1/delete", query=query, **span)


def delete_requests(server, tenant):
    return json.loads(send(server, tenant, "GET", "/loki/api/v1/delete").body)


def requests():
    """Return (path, parameters) of the requests that are sent for every tenant."""
    span = {"start": START_NS, "end": END_NS}
    logs = [
        '{app=~".+"}',
        '{app=~".+"} |= "7f3a9c1e5b2d4086a1c3e5f700001500"',
        '{app="web"} | logfmt | level="error" | status="500" | drop session, path',
        '{app="api"} | json | level!="info" | call_msg=~".*order.*"',
        '{app="jobs"} |= "☃" | pod="pod-1"',
    ]
    metrics = [
        'sum by (app, detected_level) (count_over_time({app=~".+"} [1h]))',
        'sum by (app) (bytes_over_time({app=~".+"} [1h]))',
        'sum by (hour) (count_over_time({app="web"} |= "level=error" [1h]))',
        'sum by (level) (count_over_time({app="web"} | logfmt [1h]))',
        'sum by (status) (count_over_time({app="api"} | json | level="warn" [1h]))',
    ]
    ranged = "/loki/api/v1/query_range"
    return [
        *((ranged, {**span, "limit": 100_000, "query": query}) for query in logs),
        *((ranged, {**span, "step": 3600, "query": query}) for query in metrics),
        ("/loki/api/v1/label/hour/values", span),
        ("/loki/api/v1/series", {**span, "match[]": '{app=~".+"}'}),
    ]


def responses_of(server):
    """Return all query results, without statistics.

    In the results of log queries, each stream's lines are replaced by their count and
    digest.
    """
    found = {}
    for tenant in TENANTS:
        for path, params in requests():
            data = send(server, tenant, "GET", path, **params).data()
            rows = data["result"] if isinstance(data, dict) else data
            if "limit" in params:
                rows = [
                    [row["stream"], len(row["values"]), digest_of(row["values"])]
                    for row in rows
                ]
            rows.sort(key=lambda row: json.dumps(row, sort_keys=True))
            found[f"{tenant} {path} {params.get('query', '')}"] = rows
    return found


def digest_of(values):
    return hashlib.sha256(json.dumps(values).encode()).hexdigest()[:16]


def rules_of(server):
    return send(server, "shop", "GET", "/loki/api/v1/rules").text


def alerts_of(server):
    """Return the labels, state and start of each alert."""
    alerts = send(server, "shop", "GET", "/prometheus/api/v1/alerts").data()["alerts"]
    return [[each["labels"], each["state"], each["activeAt"]] for each in alerts]


def write_expired(server, clock):
    """Let retention destroy a day, which leaves a horizon."""
    push(server, "aged", START_NS - 4 * DAY_NS, 10)
    send(server, "aged", "POST", "/flush")
    compact(server)
    clock.advance(3 * HOUR_NS)
    compact(server)
    assert list(server.data.glob("chunks/@horizons/aged/*.json"))


def write_flushed(server, clock):
    """Store one day of merged packs, one day of flushed packs, and delete requests."""
    for hour in (9, 10):
        clock.set(START_NS + (hour + 1) * HOUR_NS)
        push(server, "shop", START_NS + hour * HOUR_NS, 3000)
        push(server, "sized", START_NS + hour * HOUR_NS, 300)
        send(server, "shop", "POST", "/flush")
    minute_ns = START_NS + 9 * HOUR_NS + 60 * NS_PER_S
    delete(server, '{app="jobs"}', minute_ns, minute_ns + 60 * NS_PER_S)
    clock.set(WRITTEN_NS - HOUR_NS // 2)
    server.restart()
    push(server, "sized", START_NS + 33 * HOUR_NS, 300)
    send(server, "shop", "POST", "/flush")
    for _ in range(2):  # the first run finds tenant `sized` over its size limit
        compact(server)
    push(server, "shop", START_NS + 10 * HOUR_NS + HOUR_NS // 2, 10)  # late lines
    send(server, "shop", "POST", "/flush")
    compact(server)
    push(server, "shop", START_NS + 33 * HOUR_NS, 4000)
    send(server, "shop", "POST", "/flush")
    delete(server, '{app="api"}', START_NS, WRITTEN_NS - HOUR_NS)
    cancelled = delete_requests(server, "shop")[-1]["request_id"]
    send(server, "shop", "DELETE", "/loki/api/v1/delete", request_id=cancelled)
    delete(server, '{app="web"} |= "path=/cart/3"', START_NS, WRITTEN_NS - HOUR_NS)


def has_stored_delivery(server):
    paths = server.data.glob("chunks/shop/alerts/*/*/*.json")
    stored = (json.loads(path.read_bytes()).get("deliveries", ()) for path in paths)
    return any(each["sent_ns"] for deliveries in stored for each in deliveries)


def push_together(server, start_ns):
    """Push for both tenants at once, so that they share WAL records."""
    with ThreadPoolExecutor(16) as pool:
        pushes = [
            pool.submit(push, server, TENANTS[n % 2], start_ns + n * NS_PER_S, 1)
            for n in range(32)
        ]
    for each in pushes:
        each.result()


def write_unflushed(server, clock):
    """Create a hot tier, an unflushed block file, a WAL, and the ruler's files."""
    server.settings["ingester.hot_tier_size"] = "2GB"
    server.restart()
    push(server, "shop", START_NS + 34 * HOUR_NS, 300)
    send(server, "shop", "POST", "/flush")
    push(server, "shop", START_NS + 35 * HOUR_NS, 200)
    server.restart()
    clock.set(WRITTEN_NS)
    push(server, "shop", START_NS + 35 * HOUR_NS + HOUR_NS // 2, 200)
    push_together(server, WRITTEN_NS - HOUR_NS // 4)
    send(server, "shop", "POST", "/loki/api/v1/rules/web", RULES.encode())
    send(server, "shop", "POST", "/loki/api/v1/views", json.dumps(VIEW).encode())
    until(lambda: has_stored_delivery(server))
    until(lambda: list(server.data.glob("ruler-wal/shop/main/*.samples")))


def write(name, program, directory):
    clock = MovedClock(directory, START_NS)
    overrides = directory / "overrides.yaml"
    overrides.write_text(OVERRIDES)
    settings = settings_of(directory, free_port()) | {"ingester.hot_tier_size": "0B"}
    add_source(directory, "old.log")
    with (
        feeder_source(directory) as feeder,
        HttpReceiver() as webhook,
        Server(settings, directory=directory, program=program) as server,
    ):
        server.settings |= feeder | webhook_settings(webhook) | {"lake.enabled": "true"}
        python = str(program.with_name("python"))
        server.prefix = clock.prefix + running_first(SMALL_LIMITS, python)
        server.start()
        until(lambda: receipts_of(server))
        write_expired(server, clock)
        write_flushed(server, clock)
        write_unflushed(server, clock)
        assert list(server.data.glob("flush/*.pack"))
        recorded = {
            "responses": responses_of(server),
            "deletes": {tenant: delete_requests(server, tenant) for tenant in TENANTS},
            "rules": rules_of(server),
            "alerts": alerts_of(server),
        }
        backup = [program, "backup", directory / "backup", "--data-dir", server.data]
        subprocess.run(backup, check=True)
        server.kill()
    (directory / "recorded.json").write_text(json.dumps(recorded), encoding="utf-8")
    with tarfile.open(ARCHIVES / f"{name}.tar.gz", "w:gz") as archive:
        for part in ("data", "backup", "sources", "overrides.yaml", "recorded.json"):
            archive.add(directory / part, arcname=part)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        write(sys.argv[1], Path(sys.argv[2]), Path(folder))
