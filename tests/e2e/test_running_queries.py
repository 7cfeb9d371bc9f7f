"""Every query can be seen and stopped, by those who may, with and without workers."""

import json
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from hashlib import sha256
from urllib.parse import urlencode

import pytest
from e2e.harness import Api, Server
from fakes.endless import LINE, QUERY, Endless
from fakes.waiting import until
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

from launcher.member import PROGRAM
from launcher.ports import free_port
from loki_py.client import FlightClient, RequestFailed

API = "/loki/api/v1"
TOKENS = {
    "root": {"tenants": ["*"], "scopes": ["admin", "read", "write"]},
    "ann": {"tenants": ["a"], "scopes": ["read"]},
    "bob": {"tenants": ["a"], "scopes": ["read"]},
    "lead": {"tenants": ["a"], "scopes": ["admin", "read"]},
    "eve": {"tenants": ["b"], "scopes": ["admin", "read"]},
}
GRAFANA = {
    "X-Grafana-User": "ann@example.com",
    "X-Dashboard-Uid": "shop",
    "X-Panel-Id": "4",
    "X-Query-Tags": "Source=board",
}


class Store:
    def __init__(self, server, endless, overrides, pool):
        self.server, self.endless = server, endless
        self.overrides, self.pool = overrides, pool

    def call(self, token, path, method="GET", tenant="a", headers=None, **params):
        headers = {"Authorization": f"Bearer {token}", **(headers or {})}
        with Api(self.server.port, tenant) as api:
            return api.request(method, path, headers=headers, params=params)

    def running(self, token="root", path="/queries", tenant="a"):
        return self.call(token, path, tenant=tenant).data()["running"]

    def started(self, work):
        """Return the future of some work, and the record of its query."""
        future = self.pool.submit(work)
        [record] = until(self.running)
        return future, record

    def endless_query(self, tenant="a", **more):
        token = "ann" if tenant == "a" else "root"
        found = self.started(
            lambda: self.call(token, f"{API}/query", tenant=tenant, query=QUERY, **more)
        )
        until(self.endless.works)
        return found

    def cancel(self, record, token="root"):
        return self.call(token, "/queries/cancel", "POST", id=record["id"])

    def logged(self, query_id):
        def lines():
            text = self.server.log.read_text()
            return [each for each in text.splitlines() if f" id={query_id} " in each]

        [line] = until(lines)
        return line

    def command(self, *arguments, token="root"):
        options = "--addr", self.server.url, "--bearer-token", token
        command = [PROGRAM, *arguments, *options]
        return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module", params=["0", "2"], ids=["alone", "workers"])
def store(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("queries")
    tokens = [
        {"name": name, "sha256": sha256(name.encode()).hexdigest(), **rights}
        for name, rights in TOKENS.items()
    ]
    (folder / "tokens.yaml").write_text(json.dumps(tokens))
    overrides = folder / "overrides.yaml"
    overrides.write_text("overrides: {hasty: {query_timeout: 3s}}")
    settings = {
        "auth_enabled": "true",
        "security.enabled": "true",
        "security.tokens_file": str(folder / "tokens.yaml"),
        "runtime_config.file": str(overrides),
        "runtime_config.period": "100ms",
        "server.workers": request.param,
        "lake.flight_listen_port": str(free_port()),
    }
    with Server(settings) as server, ThreadPoolExecutor(2) as pool:
        endless = Endless(folder)
        server.prefix = endless.prefix
        server.start()
        body = json.dumps({"streams": [{"stream": {"app": "a"}, "values": []}]})
        body = body.replace("[]", json.dumps([[str(time.time_ns()), LINE]]))
        headers = {"Authorization": "Bearer root", "Content-Type": "application/json"}
        for tenant in ("a", "hasty", "blocked"):
            with Api(server.port, tenant) as api:
                pushed = api.request("POST", f"{API}/push", body=body, headers=headers)
                assert pushed.status == 204
        yield Store(server, endless, overrides, pool)
        assert "Traceback" not in server.log.read_text()
        server.kill()


def test_cancelled_query_stops_and_its_client_and_the_log_say_why(store):
    response, record = store.endless_query(headers=GRAFANA)

    assert store.cancel(record).data() == {"cancelled": [record["id"]]}

    assert store.endless.stops_within_a_second()
    failed = response.result()
    assert (failed.status, failed.headers["x-query-id"]) == (400, record["id"])
    assert f"query {record['id']} was cancelled by root" in failed.text
    names = "tenant", "query", "caller", "grafana_user", "dashboard", "tags"
    wanted = "a", QUERY, "ann", "ann@example.com", "shop/4", "Source=board"
    assert tuple(map(record.get, names)) == wanted
    line = store.logged(record["id"])
    assert all(part in line for part in ("outcome=cancelled", "caller=ann", "shop/4"))
    assert store.running() == []
    assert store.cancel(record).status == 404


def test_caller_sees_and_cancels_only_what_its_token_allows(store):
    response, record = store.endless_query()
    own, cancel = f"{API}/queries", f"{API}/queries/cancel"

    seen = {name: len(store.running(name, own)) for name in ("ann", "bob", "lead")}

    assert seen == {"ann": 1, "bob": 0, "lead": 1}
    assert store.running("eve", own, tenant="b") == []
    assert [store.call(t, "/queries").status for t in ("ann", "lead")] == [403, 403]
    assert store.call("eve", own).status == 403
    assert store.cancel(record, "eve").status == 403
    for token, tenant in (("bob", "a"), ("eve", "b")):
        assert store.call(token, cancel, "POST", tenant, id=record["id"]).status == 404
        everything = store.call(token, cancel, "POST", tenant, all="true")
        assert everything.data() == {"cancelled": []}
    assert store.endless.works()
    assert store.call("ann", cancel, "POST", id=record["id"]).status == 200
    assert response.result().status == 400
    costliest = {t: store.call(t, own).data()["costliest"] for t in ("ann", "bob")}
    assert (costliest["ann"][0]["last"]["id"], costliest["bob"]) == (record["id"], [])


def test_timeout_stops_the_work_and_is_logged(store):
    response, record = store.endless_query("hasty")

    assert response.result().status == 504
    assert store.endless.stops_within_a_second()
    assert "outcome=timeout" in store.logged(record["id"])


def test_work_stops_when_its_client_leaves(store):
    with socket.create_connection(("127.0.0.1", store.server.port)) as client:
        target = f"{API}/query?{urlencode({'query': QUERY})}"
        headers = "Host: localhost\r\nAuthorization: Bearer ann"
        client.sendall(f"GET {target} HTTP/1.1\r\n{headers}\r\n\r\n".encode())
        [record] = until(store.running)
        until(store.endless.works)

    assert store.endless.stops_within_a_second()
    assert "outcome=abandoned" in store.logged(record["id"])


def test_new_entry_in_blocked_queries_stops_a_running_query(store):
    response, record = store.endless_query("blocked")
    limits = {
        "hasty": {"query_timeout": "3s"},
        "blocked": {"blocked_queries": [{"hash": record["hash"]}]},
    }

    (new := store.overrides.with_suffix(".new")).write_text(
        json.dumps({"overrides": limits})
    )
    new.replace(store.overrides)

    assert "blocked by policy" in response.result(timeout=10).text
    assert store.endless.stops_within_a_second()


def test_cancelled_tail_is_closed_for_good(store):
    url = f"ws://127.0.0.1:{store.server.port}{API}/tail?query=%7Bapp=%22none%22%7D"
    with connect(url, additional_headers={"Authorization": "Bearer ann"}) as tail:
        [record] = until(store.running)
        store.cancel(record)

        with pytest.raises(ConnectionClosed) as closed:
            tail.recv(10)

    assert closed.value.rcvd.code == 1008
    assert "cancelled by root" in closed.value.rcvd.reason


def test_export_is_listed_and_can_be_cancelled(store):
    url = f"grpc://127.0.0.1:{store.server.settings['lake.flight_listen_port']}"
    query = f'{{app="a"}} | decolorize |= "{LINE}"'
    with FlightClient(url, token="ann") as client:
        export, record = store.started(lambda: client.query(query))
        store.cancel(record)

        with pytest.raises(RequestFailed, match="cancelled by root"):
            export.result()

    assert (record["query"], record["caller"]) == (query, "ann")
    assert store.endless.stops_within_a_second()


def test_evaluation_of_a_rule_is_listed_and_can_be_cancelled(store):
    group = {"name": "g", "interval": "1s", "rules": [{"alert": "A", "expr": QUERY}]}
    with Api(store.server.port, "a") as api:
        headers = {"Authorization": "Bearer root", "Content-Type": "application/yaml"}
        path, body = f"{API}/rules/n", json.dumps(group)
        assert api.request("POST", path, body=body, headers=headers).status == 202
        [record] = until(store.running)
        store.cancel(record)
        assert api.request("DELETE", path, headers=headers).status == 202

    assert (record["route"], record["tenant"]) == ("rule", "a")
    assert "outcome=cancelled" in store.logged(record["id"])
    until(lambda: not store.running())


@pytest.mark.parametrize(
    "route",
    ["query_range", "series", "labels", "index/volume", "patterns", "detected_fields"],
)
def test_every_reading_route_has_a_record(store, route):
    selector = f'{{app="a", route!="{route}"}}'
    params = {"match[]" if route == "series" else "query": selector}

    response = store.call("lead", f"{API}/{route}", **params)

    def recorded():
        groups = store.call("root", "/queries").data()["costliest"]
        return [each["last"] for each in groups if each["last"]["query"] == selector]

    [record] = until(recorded)
    assert (record["id"], record["outcome"]) == (response.headers["x-query-id"], "ok")
    assert record["start"] < record["end"]
    assert f" id={record['id']} " not in store.server.log.read_text()


def test_two_commands_find_and_stop_a_query(store):
    response, record = store.endless_query()

    listed = store.command("queries", token="lead")
    cancelled = store.command("queries", "--cancel", record["id"], token="lead")

    [row] = [each for each in listed.stdout.splitlines() if record["id"] in each]
    assert QUERY in row
    assert cancelled.stdout == f"Cancelled {record['id']}.\n"
    assert "cancelled by lead" in response.result().text
    assert store.command("queries", "--cancel", record["id"]).returncode == 1
    assert "--org-id" in store.command("queries", "--cancel", "all").stderr
