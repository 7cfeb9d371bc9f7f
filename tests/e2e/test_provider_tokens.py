"""A provider's token with 200 groups works on every protocol, and is audited there."""

import json
import time
import uuid
from urllib.parse import urlencode

import grpc
import httpx
import pytest
from fakes.identity_provider import IdentityProvider, bearer
from fakes.waiting import WAIT_S_MAX, until
from opentelemetry.proto.collector.logs.v1 import (
    logs_service_pb2,
    logs_service_pb2_grpc,
)
from websockets.sync.client import connect

from bench.support.server import Server
from launcher.ports import free_port
from loki_py.client import FlightClient, RequestFailed

GROUPS = [str(uuid.uuid4()) for _ in range(200)]
ROLE = {"claims": {"groups": GROUPS[-1]}, "scopes": ["read", "write"]}
ROLES = [
    ROLE | {"name": "some", "tenants": ["a"], "selectors": ['{team="a"}']},
    ROLE | {"name": "all", "tenants": ["b"]},
]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with IdentityProvider() as provider:
        issuer = {"issuer": provider.issuer, "audience": "logs", "roles": ROLES}
        settings = {
            "auth_enabled": "true",
            "security.enabled": "true",
            "security.issuers": json.dumps([issuer]),
            "security.audit_reads": "true",
            "security.audit_file": str(tmp_path_factory.mktemp("audit") / "audit"),
            "lake.enabled": "true",
            "lake.flight_listen_port": str(free_port()),
            "otlp.grpc_listen_port": str(free_port()),
        }
        with Server(settings) as server:
            server.start()
            server.token = provider.token(groups=GROUPS)
            values = [[str(time.time_ns()), "line"]]
            streams = [{"stream": {"team": team}, "values": values} for team in "ab"]
            httpx.post(
                f"{server.url}/loki/api/v1/push",
                json={"streams": streams},
                headers=headers_of(server),
                timeout=WAIT_S_MAX,
            ).raise_for_status()
            yield server


def headers_of(server):
    return bearer(server.token, **{"X-Scope-OrgID": "a"})


def reads_of(server, route):
    with open(server.settings["security.audit_file"]) as file:  # noqa: PTH123
        return [line for line in map(json.loads, file) if line["route"] == route]


def test_otlp_over_grpc(server):
    """With its default limit, gRPC refuses a third of such calls."""
    metadata = [(name.lower(), value) for name, value in headers_of(server).items()]
    address = f"127.0.0.1:{server.settings['otlp.grpc_listen_port']}"
    request = logs_service_pb2.ExportLogsServiceRequest()
    request.resource_logs.add().scope_logs.add().log_records.add().body.string_value = (
        "x"
    )
    with grpc.insecure_channel(address) as channel:
        stub = logs_service_pb2_grpc.LogsServiceStub(channel)
        responses = [stub.Export(request, metadata=metadata) for _ in range(30)]

    assert not any(each.partial_success.rejected_log_records for each in responses)


def test_flight(server):
    url = f"grpc://127.0.0.1:{server.settings['lake.flight_listen_port']}"
    with FlightClient(url, tenant="a", token=server.token) as client:
        counts = [len(client.query('{team=~".+"}')) for _ in range(20)]

    assert set(counts) == {1}
    first, *others = reads_of(server, "flight_get")
    assert (first["who"], first["logql"]) == ("user", '{team=~".+"}')
    assert (first["status"], first["restricted"], len(others)) == (200, True, 19)
    assert first["bytes"] > 0


def test_failed_and_refused_flight_queries_are_audited(server):
    url = f"grpc://127.0.0.1:{server.settings['lake.flight_listen_port']}"
    for tenant in ("a", "other"):
        with (
            FlightClient(url, tenant=tenant, token=server.token) as client,
            pytest.raises(RequestFailed),
        ):
            client.query("{team=")

    lines = reads_of(server, "flight_get")[-2:]
    assert [
        (e["subject"], e["tenant"], e["status"], e.get("logql")) for e in lines
    ] == [
        ("user", "a", 400, "{team="),
        ("user", "other", 403, None),
    ]


def test_tail_is_audited_when_it_starts_and_ends(server):
    query = urlencode({"query": '{team=~".+"}'})
    url = f"ws://127.0.0.1:{server.port}/loki/api/v1/tail?{query}"
    with connect(url, additional_headers=headers_of(server)) as socket:
        frame = socket.recv(timeout=30)
        assert [each["bytes"] for each in reads_of(server, "loki_api_v1_tail")] == [0]

    until(lambda: len(reads_of(server, "loki_api_v1_tail")) == 2)
    assert reads_of(server, "loki_api_v1_tail")[1]["bytes"] == len(frame)


def test_iceberg_refuses_only_the_tenants_with_selectors(server):
    statuses = [
        httpx.get(
            f"{server.url}/iceberg/v1/namespaces/{tenant}/tables/logs",
            headers=bearer(server.token),
            timeout=WAIT_S_MAX,
        ).status_code
        for tenant in "ab"
    ]

    assert statuses == [403, 404]
