"""A store with workers is one store from outside, and their failures stay small.

Consecutive connections go to different workers, and each helper here opens a new one.
"""

import json
import os
import resource
import signal
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from pathlib import Path

import httpx
import pytest
from e2e.harness import NS_PER_S, PUSH, Api, Ledger, Server, Writers, push_body
from fakes.certificates import Authority
from fakes.identity_provider import IdentityProvider, bearer
from fakes.instrumented import running_first
from fakes.waiting import until
from websockets.exceptions import InvalidStatus
from websockets.sync.client import connect

from bench.support.server import workers_of
from launcher.programs import freeze
from loki_py.client.pools import tls_context

START_NS = (time.time_ns() // NS_PER_S - 1_800) * NS_PER_S
END_NS = START_NS + 600 * NS_PER_S
ALL = '{app=~".+"}'
SETTINGS = {
    "tenants_enabled": "true",
    "querier.multi_tenant_queries_enabled": "true",
    "ingester.head_size": "12MB",
    "limits_config.max_concurrent_tail_requests": "1",
    "runtime_config.period": "200ms",
}
TWO = {"server.workers": "2"}
SMALL_PARTS = """
from loki_py.ingester.flush import flusher
from loki_py.workers import packs
packs.PART_BYTES_MIN = flusher.SLICE_BYTES
"""
SIFTED = f'{ALL} | json | status = 503 | line_format "{{{{.n}}}}"'
QUERIES = (
    f"sum by (status) (count_over_time({ALL} | json [1m]))",
    f"last_over_time({ALL} | json | unwrap n [1m]) by (app)",
    f'sum by (__tenant_id__) (bytes_over_time({ALL} |~ "(?i)N.: 1" [1m]))',
    f'{ALL} |~ "7[0-9]7,"',
    SIFTED,
    SIFTED.replace("json", "decolorize | json"),
)


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    overrides = tmp_path_factory.mktemp("workers") / "overrides.yaml"
    limits = {"ingestion_rate_mb": 0.0001, "ingestion_burst_size_mb": 0.1}
    overrides.write_text(json.dumps({"overrides": {"slow": limits}}))
    with Server(SETTINGS | TWO | {"runtime_config.file": str(overrides)}) as server:
        server.prefix = running_first(SMALL_PARTS)
        server.start()
        yield server
        assert "Traceback" not in server.log.read_text()


def call(server, method, path, tenant=None, **params):
    with Api(server.port, tenant) as api:
        return api.request(method, path, params=params)


def push(server, tenant, line):
    with Api(server.port, tenant) as api:
        return api.push([({"app": "a"}, [(START_NS, line)])]).status


def lines(server, tenant):
    with Api(server.port, tenant) as api:
        return [line for _, line in api.lines(ALL, start_ns=START_NS, end_ns=END_NS)]


def query(server, tenant, text, **more):
    params = {"query": text, "start": START_NS, "end": END_NS, "step": 60, **more}
    return call(server, "GET", "/loki/api/v1/query_range", tenant, **params).data()


def delete(server, tenant, text):
    params = {"query": text, "start": START_NS // NS_PER_S}
    assert call(server, "POST", "/loki/api/v1/delete", tenant, **params).status == 204


def metric(server, name):
    with Api(server.port) as api:
        return api.metric(name)


def tail(server):
    """A push that overtakes the tail counts as stored, so `start` must cover it."""
    params = f"query=%7Bapp=%22a%22%7D&start={START_NS}"
    return connect(f"ws://127.0.0.1:{server.port}/loki/api/v1/tail?{params}")


def is_alive(pid):
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False


def replace_workers(server, pids, number=signal.SIGKILL):
    def starts():
        return server.log.read_text().count("worker runs")

    before = starts()
    for pid in pids:
        os.kill(pid, number)
    until(lambda: starts() == before + len(pids))


def test_pushes_and_deletes_take_effect_in_every_worker_at_once(server):
    for number in range(5):
        assert push(server, "now", f"line {number}") == 204
        assert [lines(server, "now") for _ in range(2)] == [[f"line {number}"]] * 2
        delete(server, "now", f'{ALL} |= "{number}"')
        assert [lines(server, "now") for _ in range(3)] == [[]] * 3


def test_rate_limit_refusals_and_metrics_are_those_of_the_whole_store(server):
    statuses = [push(server, "slow", letter * 80_000) for letter in "abcd"]

    assert statuses == [204, 429, 429, 429]
    [refusal] = call(server, "GET", "/loki/api/v1/refusals", "slow").data()
    assert (refusal["reason"], refusal["pushes"]) == ("rate_limited", 3)
    assert metric(server, "loki_discarded_samples_total") == 3


def test_tail_gets_the_pushes_of_all_workers_and_its_slot_ends_with_its_worker(server):
    with tail(server) as first:
        for line in ("one", "two", "three"):
            push(server, "fake", line)
            assert line in first.recv(timeout=60)
        for _ in range(2):
            with pytest.raises(InvalidStatus):
                tail(server)
        counted = metric(server, "loki_distributor_lines_received_total")

        replace_workers(server, workers_of(server.pid))

    with tail(server):
        assert metric(server, "loki_querier_tail_active") == 1
    assert metric(server, "loki_distributor_lines_received_total") == counted > 0
    assert "signal 9" in call(server, "GET", "/status").text


def test_log_level_reaches_every_worker(server):
    call(server, "POST", "/log_level", log_level="debug")
    for _ in range(2):
        call(server, "GET", "/loki/api/v1/labels")

    until(lambda: server.log.read_text().count("route=loki_api_v1_labels") == 2)
    assert call(server, "POST", "/log_level", log_level="info").status == 200


def test_panel_is_refreshed_whichever_worker_gets_it(server):
    push(server, "panel", "{}")

    found = [query(server, "panel", QUERIES[0])["stats"] for _ in range(3)]

    reused = [each["cache"]["result"]["queryLengthServed"] > 0 for each in found]
    assert reused == [False, True, True]


def fill(server):
    """Push lines with equal timestamps; the last push repeats the first."""
    with Api(server.port, "large") as api:
        for first in (*range(0, 150_000, 10_000), 0):
            entries = [
                (
                    START_NS + n // 12 * 40_000_000,
                    json.dumps(
                        {"n": n, "status": 500 + n % 1_009 // 336, "x": "y" * 150}
                    ),
                )
                for n in range(first, first + 10_000)
            ]
            streams = [({"app": str(n)}, entries[n::4]) for n in range(4)]
            assert api.push(streams).status == 204
    push(server, "small", '{"n": 1, "status": 503}')


def test_divided_scans_and_flushes_give_the_results_of_one_process(server):
    def compare(step):
        for tenant in ("large", "large|small"):
            for text in QUERIES:
                asked = {"limit": 1_000 + step, "step": step}
                wanted, found = (query(s, tenant, text, **asked) for s in stores)
                assert found["result"] == wanted["result"] != []
                assert found["stats"]["summary"]["shards"] > 0, (tenant, text)

    with Server(SETTINGS) as alone:
        alone.start()
        for each in (stores := (alone, server)):
            fill(each)
        compare(step=60)
        for each in stores:
            call(each, "POST", "/flush")
            delete(each, "large", '{app="1"} | json | n < 70000')
        assert len([*server.data.glob("chunks/large/packs/*/*")]) == 2
        compare(step=30)
        for each in stores:
            call(each, "POST", "/compactor/run", closed="true")
        compare(step=20)


@pytest.mark.nightly
@pytest.mark.parametrize("hot_tier_size", ["1GB", "0B"])
def test_rows_that_shapes_decide_are_divided_and_cached(hot_tier_size):
    def line_of(n):
        # The hot tier uses shapes only if most of a line is constant.
        own, text = sha256(b"%d" % n).hexdigest()[:32], "request served " * 16
        return f'{{"status":{500 + n % 3},"id":"{own}","msg":"{text}"}}'

    def counted(server, **asked):
        found = query(server, None, QUERIES[0], **asked)
        counts = {
            series["metric"]["status"]: sum(int(n) for _, n in series["values"])
            for series in found["result"]
        }
        assert counts == {"500": 80_000, "501": 80_000, "502": 80_000}
        return found["stats"]

    with Server(TWO | {"ingester.hot_tier_size": hot_tier_size}) as server:
        server.start()
        for numbers in (range(n, n + 60_000) for n in range(1, 240_000, 60_000)):
            entries = [(START_NS + n * 10**6, line_of(n)) for n in numbers]
            with Api(server.port) as api:
                assert api.push([({"app": "a"}, entries)]).status == 204
            call(server, "POST", "/flush")

        first = counted(server)
        wider = counted(server, start=START_NS - 600 * NS_PER_S)

    assert first["skipped"]["lines"]["promoted"] == 240_000
    assert first["summary"]["shards"] == 2
    assert wider["cache"]["result"]["entriesFound"] == 4
    assert wider["summary"]["shards"] == 0


@pytest.mark.nightly
def test_block_file_that_workers_cannot_open_is_flushed_by_the_main_process():
    with Server(TWO | {"ingester.head_max_age": "100ms"}) as server:
        server.start()
        push(server, None, "kept")
        until(lambda: metric(server, "loki_ingester_cuts_total"))
        next(server.data.glob("blocks/*.blocks")).unlink()

        params = {"query": ALL, "start": START_NS, "end": END_NS}
        failed = call(server, "GET", "/loki/api/v1/query_range", **params)
        call(server, "POST", "/flush")

        assert (failed.status, ".blocks is damaged" in failed.text) == (500, True)
        assert lines(server, None) == ["kept"]

        pids = workers_of(server.pid)
        os.kill(pids[0], signal.SIGSTOP)
        server.kill()
        until(lambda: not any(map(is_alive, pids)))


@pytest.mark.nightly
def test_heads_of_more_tenants_than_descriptors_are_read_and_then_freed():
    limit = "import resource; resource.setrlimit(resource.RLIMIT_NOFILE, (100, 100))"
    line = "x" * 150_000

    def shared_count():
        files = Path(f"/proc/{server.pid}/fd").iterdir()
        return sum("memfd:loki" in os.path.realpath(each) for each in files)

    with Server({"tenants_enabled": "true", "server.workers": "1"}) as server:
        server.prefix = running_first(limit)
        server.start()
        idle_count = shared_count()
        for tenant in map(str, range(100)):
            assert (push(server, tenant, line), lines(server, tenant)) == (204, [line])
        assert shared_count() > idle_count

        call(server, "POST", "/flush")

        until(lambda: shared_count() == idle_count)


def test_worker_that_is_stopped_leaves_its_counts(server):
    before = metric(server, name := "loki_distributor_lines_received_total")
    for line in "ab":
        push(server, "counted", line)

    for pid in (pids := workers_of(server.pid)):
        os.kill(pid, signal.SIGTERM)
    until(lambda: not any(map(is_alive, pids)))

    until(lambda: metric(server, "loki_py_workers") == 2)
    assert metric(server, name) == before + 2


def test_killed_workers_lose_no_acknowledged_line(server):
    ledger = Ledger()
    for number in (signal.SIGKILL, signal.SIGTERM):
        writers, count = (
            Writers(server.port, ledger, seed=number).start(),
            len(ledger.acked),
        )
        until(lambda count=count: len(ledger.acked) > count + 2_000)
        with ThreadPoolExecutor(1) as thread:
            replaced = thread.submit(
                replace_workers, server, workers_of(server.pid)[:1], number
            )
            until(lambda count=count: len(ledger.acked) > count + 8_000)
            writers.join()
            replaced.result()

    assert not ledger.refused
    with Api(server.port) as api:
        ledger.check(
            api.lines('{test="writers"}', start_ns=START_NS, end_ns=time.time_ns())
        )


@pytest.mark.nightly
def test_connection_that_a_killed_worker_had_not_taken_goes_to_another(server):
    [frozen, _] = workers_of(server.pid)
    freeze(frozen)
    with ThreadPoolExecutor(2) as threads:
        pushes = [threads.submit(push, server, "moved", line) for line in "ab"]
        until(lambda: any(each.done() for each in pushes))

        replace_workers(server, [frozen])

    assert [each.result() for each in pushes] == [204, 204]


def test_flush_succeeds_although_a_worker_cannot_open_files(server):
    pids, files = workers_of(server.pid), resource.RLIMIT_NOFILE
    with Api(server.port, "few-files") as api:
        api.push([({"app": "a"}, [(START_NS, "kept")])])
        limits = resource.prlimit(pids[0], files)
        for pid in pids:
            resource.prlimit(pid, files, (3, limits[1]))
        status = api.request("POST", "/flush").status
        for pid in pids:
            resource.prlimit(pid, files, limits)

    assert (status, lines(server, "few-files")) == (204, ["kept"])


def test_workers_have_no_address_and_are_killed_first_if_memory_is_short(server):
    for pid in workers_of(server.pid):
        own = {
            os.path.realpath(path).rpartition("/")[2]
            for path in Path(f"/proc/{pid}/fd").iterdir()
        }
        rows = map(str.split, Path("/proc/net/unix").read_text().splitlines())
        paths = [row[7:] for row in rows if f"socket:[{row[6]}]" in own]

        assert paths == [[]] * len(paths) != []
        assert Path(f"/proc/{pid}/oom_score_adj").read_text() == "1000\n"


@pytest.mark.nightly
def test_stop_waits_for_the_requests_of_every_worker_until_a_second_signal():
    body = json.dumps(push_body([({"app": "a"}, [(START_NS, "late")])])).encode()
    head = f"POST {PUSH} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n"
    with Server(TWO | {"ingester.flush_on_shutdown": "true"}) as server:
        server.start()
        pids = workers_of(server.pid)
        clients = [
            socket.create_connection(("127.0.0.1", server.port)) for _ in range(3)
        ]
        for each in clients:
            each.sendall(f"{head}Content-Type: application/json\r\n\r\n".encode())
        until(lambda: metric(server, "loki_inflight_requests") == 4)  # with the scrape

        server.process.terminate()
        time.sleep(1.5)

        for each in clients[:2]:
            with each:
                each.sendall(body)
                assert each.recv(1_000).startswith(b"HTTP/1.1 204")
        with clients[2]:
            assert (server.stop(), any(map(is_alive, pids))) == (0, False)
        assert any(server.data.glob("chunks/fake/packs/*/*"))


def test_store_ends_if_its_workers_cannot_start():
    with Server(TWO) as server:
        server.prefix = running_first("import sys; sys.executable = '/bin/false'")
        server.launch()

        assert server.wait() == 1
        assert "exit status 1" in server.log.read_text()


@pytest.mark.nightly
def test_workers_follow_reloads_and_start_while_the_files_are_broken(tmp_path):
    authority, tokens, limits = Authority(tmp_path), tmp_path / "t", tmp_path / "l"
    certificate, key = authority.issue("server")
    rights = {"scopes": ["read"], "tenants": ["*"]}

    def allow(name, *, entries):
        token = {"name": name, "sha256": sha256(name.encode()).hexdigest(), **rights}
        tokens.write_text(json.dumps([token]))
        limits.write_text(
            f"overrides: {{fake: {{max_entries_limit_per_query: {entries}}}}}"
        )

    def statuses(token):
        trusted = tls_context(authority.file)
        trusted.verify_flags &= ~ssl.VERIFY_X509_STRICT
        url = f"https://localhost:{server.port}/logs/loki/api/v1/query_range?query={{a=`b`}}"
        try:
            return {
                httpx.get(
                    url, headers=bearer(token), verify=trusted, timeout=60
                ).status_code
                for _ in range(2)
            }
        except httpx.ConnectError:
            assert server.is_running, server.log_tail()
            return None

    allow("old", entries=5)
    with IdentityProvider() as provider, Server(TWO) as server:
        roles = [{"name": "all", "claims": {"sub": "user"}, **rights}]
        server.settings |= {
            "security.enabled": "true",
            "security.tokens_file": str(tokens),
            "security.issuers": json.dumps(
                [{"issuer": provider.issuer, "audience": "logs", "roles": roles}]
            ),
            "security.reload_period": "200ms",
            "runtime_config.file": str(limits),
            "runtime_config.period": "200ms",
            "server.http_path_prefix": "/logs",
            "server.http_tls_config.cert_file": str(certificate),
            "server.http_tls_config.key_file": str(key),
        }
        server.launch()
        until(lambda: statuses("old") == {400})

        (authority := Authority(tmp_path, "other")).issue("server")
        allow("new", entries=500)
        until(lambda: statuses("new") == {200})
        provider.add_key("rotated")
        assert statuses(provider.token()) == {200}

        for path in (tokens, limits, key):
            path.write_text("{broken")
        replace_workers(server, workers_of(server.pid))
        assert (statuses("new"), statuses("old")) == ({200}, {401})
