"""The ClickHouse sink, on the real engine through the driver's chDB backend."""

import contextlib
import itertools
import json
import socketserver
import threading
import time
from dataclasses import replace
from functools import partial

import clickhouse_connect
import pytest
from clickhouse_connect.driver.exceptions import ClickHouseError
from clickhouse_connect.driver.query import QueryResult
from clickhouse_connect.driver.summary import QuerySummary
from fakes.compactors import NOON
from fakes.flushes import flush
from fakes.lakes import (
    LakeWorld,
    call,
    client_of,
    counts_of,
    delete_and_compact,
    entries_of,
    expected_counts,
    settings_of,
)
from fakes.nightly import nightly_except

from bench.support.server import Server
from launcher.ports import free_port
from loki_py.config.loader import parse_config, print_config
from loki_py.errors import ConfigInvalid, Unavailable
from loki_py.lake.clickhouse import _TenantCopy, options_of, sync_tenant
from loki_py.lake.snapshots import current_state

TLS_HANDSHAKE = 0x16
COUNT = "SELECT count() FROM otel_logs"


def rows_in(dsn, query):
    with contextlib.closing(clickhouse_connect.get_client(dsn=dsn)) as client:
        return client.query(query).result_rows


async def test_clickhouse_matches_the_store_after_retries_late_lines_and_deletes(
    tmp_path,
):
    world, dsn = LakeWorld(tmp_path), f"chdb://{tmp_path}/target"

    def lines(tenant="t"):
        query = f"SELECT Body FROM otel_logs WHERE Tenant = '{tenant}' ORDER BY Body"
        return [line for (line,) in rows_in(dsn, query)]

    def crash(_step):
        raise OSError("crashed")

    world.flush(-72, 11, 13)
    metadata = {"trace_id": "4bf9", "detected_level": "warn"}
    row = {"service_name": "a", "pod": "b"}, NOON + 1, "x", metadata
    flush(world.store, [row], now_ns=NOON, tenant="u")
    await world.run()
    assert [sync_tenant(world.space, dsn, each) for each in "tut"] == [3, 1, 0]
    before = lines()
    assert len(before) == 45

    world.flush(10)
    world.delete('{app="app1"}')
    world.set_limits(retention_period="72h")
    await world.run()
    with pytest.raises(OSError, match="crashed"):
        sync_tenant(replace(world.space, at_step=crash), dsn, "t")
    assert len(lines()) == 30  # the expired day is dropped; the others are intact

    assert sync_tenant(world.space, dsn, "t") == 2
    assert lines() == sorted(row[2] for row in await world.rows())
    assert rows_in(dsn, "SHOW TABLES") == [("otel_logs",)]
    assert rows_in(
        dsn,
        "SELECT toUnixTimestamp64Nano(Timestamp), ServiceName, TraceId, SeverityText,"
        " ResourceAttributes, LogAttributes FROM otel_logs WHERE Tenant = 'u'",
    ) == [(NOON + 1, "a", "4bf9", "warn", row[0], metadata)]


async def test_days_above_the_drop_limits_are_replaced_and_dropped(
    tmp_path, monkeypatch
):
    limits = {"max_table_size_to_drop": 1, "max_partition_size_to_drop": 1}
    limited = partial(clickhouse_connect.get_client, settings=limits)
    monkeypatch.setattr(clickhouse_connect, "get_client", limited)
    world, dsn = LakeWorld(tmp_path), f"chdb://{tmp_path}/target"
    world.flush(-72, 11)
    await world.run()
    sync_tenant(world.space, dsn, "t")

    world.flush(10)
    world.set_limits(retention_period="72h")
    await world.run()

    assert sync_tenant(world.space, dsn, "t") == 2
    assert rows_in(dsn, COUNT) == [(len(await world.rows()),)]


async def test_days_that_a_ttl_removes_fail_nothing_and_are_not_copied_again(tmp_path):
    world, dsn = LakeWorld(tmp_path), f"chdb://{tmp_path}/target"

    def expire(_step=""):
        for (table,) in rows_in(dsn, "SHOW TABLES"):
            client.command(f"OPTIMIZE TABLE {table} FINAL")

    with contextlib.closing(clickhouse_connect.get_client(dsn=dsn)) as client:
        world.flush(13)
        await world.run()
        sync_tenant(world.space, dsn, "t")
        age_s = int(time.time()) - NOON // 10**9
        client.command(f"ALTER TABLE otel_logs MODIFY TTL TimestampTime + {age_s}")
        world.flush(-72, -2, 11)  # a whole day expires, and half of another
        await world.run()

        assert sync_tenant(replace(world.space, at_step=expire), dsn, "t") == 2
        assert (sync_tenant(world.space, dsn, "t"), rows_in(dsn, COUNT)) == (0, [(30,)])

        _TenantCopy(client, world.space, "t").sync({})  # as by a mistaken retention
        assert sync_tenant(replace(world.space, at_step=expire), dsn, "t") == 2

        client.command("DROP TABLE otel_logs")
        assert (sync_tenant(world.space, dsn, "t"), rows_in(dsn, COUNT)) == (3, [(60,)])


@pytest.mark.nightly
class LosingClient:
    """Answers one request as the driver does after a gateway's empty 200."""

    def __init__(self, client, lost):
        self._client, self._lost, self.count = client, lost, 0

    def __getattr__(self, name):
        empty = {"command": QuerySummary(), "insert_arrow": QuerySummary()}
        empty["query"] = QueryResult([])
        self.count += name in empty
        if name in empty and self.count == self._lost:
            return lambda *_: empty[name]
        return getattr(self._client, name)


@pytest.mark.parametrize("has_ttl", nightly_except([False, True], False))
async def test_copy_is_complete_or_fails_whichever_request_is_lost(tmp_path, has_ttl):
    world, states = LakeWorld(tmp_path), []
    for hours in ((-72, 11), (10, 13)):
        world.flush(*hours)
        await world.run()
        states.append(dict(current_state(world.store, "t")[1].table.days))
        if len(states) == 1:  # keep the packs of the first state readable
            kept = {key: world.store.get(key) for key in world.store.list("t/packs/")}
    for key, data in kept.items():
        world.store.put(key, data)
    before, after = states
    del after[min(after)]
    wanted = [(sum(file.rows for day in after.values() for file in day.files),)]
    dsn, failures = f"chdb://{tmp_path}/target", 0
    with contextlib.closing(clickhouse_connect.get_client(dsn=dsn)) as client:
        copy = _TenantCopy(client, world.space, "t")
        copy.sync({})
        if has_ttl:
            client.command(
                "ALTER TABLE otel_logs MODIFY TTL TimestampTime + INTERVAL 70 YEAR"
            )
        for lost in itertools.count(1):
            copy.sync(before)
            losing = LosingClient(client, lost)
            try:
                _TenantCopy(losing, world.space, "t").sync(after)
            except ClickHouseError, Unavailable:
                failures += 1
                copy.sync(after)
            assert client.query(COUNT).result_rows == wanted, lost
            if losing.count < lost:
                break

    assert failures > 10


@pytest.mark.nightly
def test_target_that_is_down_is_reported_and_blocks_no_other(tmp_path):
    down, up = f"http://user:hush@127.0.0.1:{free_port()}/logs", f"chdb://{tmp_path}/a"
    entries = list(entries_of())
    with Server(settings_of(**{"lake.clickhouse": json.dumps([down, up])})) as server:
        server.start()
        with client_of(server) as client:
            client.push(entries)
        call(server, "POST", "/flush").raise_for_status()
        delete_and_compact(server)
        for _ in range(600):
            page = call(server, "GET", "/compactor", accept="application/json")
            failed, copied = page.json()["clickhouse"]
            if failed["problem"] and copied["is_current"]:
                break
            time.sleep(0.1)
        assert server.stop() == 0
        assert "hush" not in page.text + server.log.read_text()

    assert (failed["target"], failed["is_current"]) == (
        down.replace("user:hush@", ""),
        False,
    )
    assert failed["problem"]
    assert copied == {"target": up, "tenant": "shop", "is_current": True, "problem": ""}
    counted = rows_in(
        up,
        "SELECT ServiceName, SeverityText, intDiv(toUnixTimestamp(Timestamp), 3600),"
        " count() FROM otel_logs GROUP BY ALL",
    )
    assert counts_of(counted) == expected_counts(entries)


@pytest.mark.parametrize(
    ("dsn", "is_encrypted"),
    [
        ("https://u:hush@{}/logs", True),
        ("HTTPS://u:hush@{}/logs?secure=false", True),
        ("clickhouse://u:hush@{}/logs?secure=True&connect_timeout=5", True),
        ("http://u:hush@{}/logs", False),
    ],
)
def test_dsn_determines_whether_tls_is_used_regardless_of_the_port(dsn, is_encrypted):
    first_bytes = []

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            first_bytes.append(self.request.recv(4096))

    with socketserver.TCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        options = options_of(dsn.format(f"127.0.0.1:{server.server_address[1]}"))
        try:
            with pytest.raises(ClickHouseError):
                clickhouse_connect.get_client(**options)
        finally:
            server.shutdown()

    assert {data[0] == TLS_HANDSHAKE for data in first_bytes} == {is_encrypted}


def test_setting_accepts_a_single_dsn_and_redacts_it():
    config = parse_config("lake: {enabled: true, clickhouse: 'http://u:hush@db/logs'}")

    assert len(config.lake.clickhouse) == 1
    assert "hush" not in print_config(config)
    with pytest.raises(ConfigInvalid, match="needs enabled"):
        parse_config("lake: {clickhouse: 'http://db'}")
    with pytest.raises(ConfigInvalid, match="is not a DSN"):
        parse_config("lake: {enabled: true, clickhouse: 'db:8123'}")
