"""Helpers for lake tests: sample logs, and their counts from each query engine."""

import hashlib
import json
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

import httpx
import polars as pl
from fakes.compactors import DAY, DELAY, HOUR, S, World

from loki_py.client import Client, Entry
from loki_py.compaction.catalog import Catalog
from loki_py.compaction.index_jobs import summarize
from loki_py.lake.publishing import Publisher
from loki_py.lake.selection import table_of
from loki_py.lake.snapshots import committed, key_of, snapshots_of
from loki_py.lake.table import LakeTable, SnapshotPart
from loki_py.storage.filesystem import FilesystemStore

MIDNIGHT = time.time_ns() // DAY * DAY - DAY
ALL = '{service_name=~".+"}'
DELETED = '{service_name="cart"} |= "card=4"'
TOKENS = {"admin": ("*", "admin"), "shop": ("shop", "read"), "agent": ("shop", "write")}


class UnorderedStore(FilesystemStore):
    """Lists in reverse, since buckets promise no order."""

    def list(self, prefix):
        return reversed([*super().list(prefix)])


class LakeWorld(World):
    """A compactor that publishes Iceberg tables to an object store in a directory."""

    def __init__(self, folder, at_step=lambda _: None):
        self.root = folder / "objects"
        store = UnorderedStore(self.root)
        store.start()
        super().__init__(folder / "work", store, at_step)

    def new_tables(self, jobs):
        return Publisher(
            self.store, jobs, self.clock, lambda: f"file://{self.root}/", HOUR, DELAY
        )

    def snapshots(self, tenant="t"):
        return snapshots_of(self.store, tenant)

    def table(self, tenant="t"):
        """Open the tenant's current snapshot with pyiceberg."""
        from pyiceberg.table import StaticTable

        key = key_of(
            tenant, committed(self.snapshots(tenant))[-1], SnapshotPart.METADATA
        )
        return StaticTable.from_metadata(f"file://{self.root}/{key}")


def table_rows(world):
    """Return how many rows a snapshot of the current index would have."""
    index = summarize(world.space, "t")
    catalog = Catalog(damaged=index.damaged)
    catalog.add(index.files)
    return sum(f.rows for f in table_of(world.store, catalog, LakeTable()).files)


def lines_of(table):
    return sorted(table.scan(selected_fields=("line",)).to_arrow()["line"].to_pylist())


def entries_of(count=3_000):
    """Yield entries of three services, with timestamps on both sides of midnight.

    `status` is a field of every line. In the `search` service it is also structured
    metadata.
    """
    for n in range(count):
        service = ("cart", "checkout", "search")[n % 3]
        level = ("info", "info", "warn", "info", "error")[n % 5]
        line = f"level={level} status={500 if level == 'error' else 200} card={n % 7}"
        metadata = {"trace_id": f"{n // 3:032x}"}
        if service == "search":
            metadata |= {"status": "cached", "User": "a", "user": "b"}
        labels = {"service_name": service, "pod": f"{service}-{n % 2}"}
        yield Entry(labels, line, MIDNIGHT - 2 * HOUR + n * 5 * S + 1_001, metadata)


def expected_counts(entries):
    """Count entries by service, level and Unix hour, except matches of `DELETED`."""
    return Counter(
        (service, each.line.split()[0][6:], each.timestamp_ns // HOUR)
        for each in entries
        if (service := each.labels["service_name"]) != "cart"
        or "card=4" not in each.line
    )


def settings_of(**more):
    tokens = [
        {
            "name": name,
            "sha256": hashlib.sha256(secret_of(name).encode()).hexdigest(),
            "tenants": [tenant],
            "scopes": ["read", "write", "admin"] if scope == "admin" else [scope],
        }
        for name, (tenant, scope) in TOKENS.items()
    ]
    return {
        "auth_enabled": "true",
        "security.enabled": "true",
        "security.tokens": json.dumps(tokens),
        "lake.enabled": "true",
        "compactor.compaction_interval": "0s",
        "compactor.delete_request_cancel_period": "0s",
        "ingester.unordered_writes_window": "0s",
        **more,
    }


def secret_of(name):
    return f"secret-of-{name}"


def call(server, method, path, *, token="admin", tenant="shop", accept="*/*", **params):
    headers = {"authorization": f"Bearer {secret_of(token)}"} if token else {}
    headers |= {"x-scope-orgid": tenant} if tenant else {}
    headers["accept"] = accept
    return httpx.request(
        method, server.url + path, params=params, headers=headers, timeout=300
    )


def client_of(server, token="admin", tenant="shop", **more):
    return Client(server.url, tenant=tenant, token=secret_of(token), **more)


def delete_and_compact(server):
    span = {"start": MIDNIGHT // S - 86_400, "end": MIDNIGHT // S + 86_000}
    call(
        server, "POST", "/loki/api/v1/delete", query=DELETED, **span
    ).raise_for_status()
    done = call(server, "POST", "/compactor/run", closed="true").json()
    assert [each for each in done["days"] if each["problem"]] == []


def logql_counts(server):
    query = f"sum by (service_name, detected_level) (count_over_time({ALL}[1h]))"
    with client_of(server) as client:
        samples = client.query_samples(
            query, start=MIDNIGHT - 3 * HOUR, end=MIDNIGHT + 4 * HOUR, step=3_600
        )
    return {
        (labels["service_name"], labels["detected_level"], at // HOUR - 1): count
        for labels, points in samples
        for at, count in points
    }


def frame_counts(frame: pl.DataFrame):
    hour = pl.col("timestamp").dt.epoch("s") // 3_600
    return Counter(frame.select("service_name", "detected_level", hour).rows())


def counts_of(rows):
    """Convert rows of (service, level, hour, count) to a mapping of counts."""
    return {(service, level, int(hour)): int(n) for service, level, hour, n in rows}


def run_sql(*arguments):
    program = Path(sys.executable).with_name("loki-py")
    return subprocess.run(
        [program, "sql", *map(str, arguments)], capture_output=True, text=True
    )
