"""Requests generated from the OpenAPI schema get documented statuses, never 5xx."""

import contextlib
import json
from hashlib import sha256

import pytest
import requests
import schemathesis
from fakes.machine_speed import slowness
from fakes.nightly import nightly_except
from harness import RESPONSE_S_MAX, Api, Server
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis.errors import Unsatisfiable
from schemathesis.generation import GenerationMode
from schemathesis.specs.openapi.checks import status_code_conformance

from bench.support.server import cpu_ms_of
from loki_py.api.auth.gates import Access, access_of
from loki_py.api.push.handler import PUSH_ROUTES
from loki_py.api.push.lines import LINES_ROUTES
from loki_py.api.push.otlp import OTLP_ROUTES

EXAMPLES = 4
EXAMPLES_NIGHTLY = 24
"""The number of valid requests, and of invalid requests, per route and method."""

GUARDED_EXAMPLES = 2
"""The number of requests per route, method and token when security is enabled."""

CPU_S_MAX = 0.5
"""CPU time that the server may spend on one request; more on a slow machine."""

TRIES = 5

# Not fuzzed, because they stop or drain the process, or fill its disk.
LEFT_OUT = {"/ingester/shutdown", "/ingester/prepare_shutdown", "/flush"}


@pytest.fixture(scope="module")
def server():
    with Server({"ingester.disk_ceiling_ratio": "1"}) as running:
        running.start()
        yield running


def operations_of(port):
    """Return the operations in the server's OpenAPI description."""
    with Api(port) as api:
        description = api.request("GET", "/openapi.json").body
    schema = schemathesis.openapi.from_dict(json.loads(description))
    url = f"http://127.0.0.1:{port}"
    schema.config.update(base_url=url, request_timeout=RESPONSE_S_MAX)
    return [
        found.ok()
        for found in schema.get_all_operations()
        if found.ok().path not in LEFT_OUT
    ]


@pytest.mark.parametrize(
    "mode", nightly_except(GenerationMode, GenerationMode.NEGATIVE)
)
def test_generated_requests_get_documented_statuses(server, mode, nightly):
    examples = EXAMPLES_NIGHTLY if nightly else EXAMPLES
    tested = set()
    for operation in operations_of(server.port):
        # A route without parameters has no invalid requests.
        with requests.Session() as session, contextlib.suppress(Unsatisfiable):
            fuzz(operation, mode, session, server.pid, examples=examples)
            tested.add((operation.method, operation.path))

    assert len(tested) >= 40


def within_cpu_limit(pid, send):
    """Return the response; fail unless one of a few tries stays within CPU_S_MAX.

    CPU time is measured instead of latency, which other programs can affect. There are
    several tries because the process that merges packs may start at any time.
    """
    costs = []
    for _ in range(TRIES):
        cpu_ms = cpu_ms_of(pid)
        response = send()
        costs.append((cpu_ms_of(pid) - cpu_ms) / 1000)
        if costs[-1] <= CPU_S_MAX or costs[-1] <= CPU_S_MAX * slowness():
            return response
    raise AssertionError(f"{min(costs):.2f} s of CPU: {response.text[:300]}")


SELECTOR = '{app="a"}'
LONG = {
    "line filters": SELECTOR + '|="x"' * 25_000,
    "parsers": SELECTOR + "|json" * 25_000,
    "alternatives": SELECTOR + '|="x"' + 'or"y"' * 25_000,
    "label filters": SELECTOR + '|a="x"' * 20_000,
    "names": SELECTOR + "|drop " + "a," * 60_000 + "a",
    "template": SELECTOR + '|line_format "' + "{{.a}}" * 20_000 + '"',
    "template's actions": SELECTOR + "|line_format `" + "{{" * 60_000 + "`",
    "pattern": SELECTOR + "|pattern `" + "<a> " * 30_000 + "`",
    "letters": SELECTOR + "|~`" + r"\pL" * 40_000 + "`",
    "repeated letters": SELECTOR + r"|~`\pL{100}\pL{100}`" * 2_000,
    "repetitions": SELECTOR + "|~`" + "(a{0,30}){0,30}" * 8_000 + "`",
    "captures": SELECTOR
    + "|regexp`"
    + "".join(f"(?P<a{number}>x)" for number in range(9_000))
    + "(`",
    "parentheses": "(" * 130_000,
    "operators": "1" + "+1" * 60_000,
    "rates": "+".join(['rate({a="b"}[1m])'] * 6_000),
    "blanks": "\n" * 130_000,
    "digits": "9" * 130_000,
}


@pytest.mark.parametrize("query", LONG.values(), ids=LONG)
@pytest.mark.parametrize("path", ["query_range", "format_query"])
def test_very_long_query_is_refused_or_formatted_within_the_cpu_time_limit(
    server, path, query
):
    url = f"http://127.0.0.1:{server.port}/loki/api/v1/{path}"

    response = within_cpu_limit(
        server.pid, lambda: requests.post(url, {"query": query})
    )

    assert response.status_code in ({200, 400} if path == "format_query" else {400})


SCOPES = {"reader": {"read"}, "writer": {"write"}, "root": {"read", "write", "admin"}}
SECRETS = {"nobody": "", "unknown": "lpy_unknown", **{name: name for name in SCOPES}}
TOKENS = [
    {
        "name": name,
        "sha256": sha256(name.encode()).hexdigest(),
        "tenants": ["*" if name == "root" else "fake"],
        "scopes": sorted(scopes),
    }
    for name, scopes in SCOPES.items()
]


@pytest.fixture(scope="module")
def guarded():
    """Yield a server that requires tokens."""
    settings = {
        "tenants_enabled": "false",  # the fuzzer sends any name
        "security.enabled": "true",
        "security.tokens": json.dumps(TOKENS),
        "ingester.disk_ceiling_ratio": "1",
    }
    with Server(settings) as running:
        running.start()
        yield running


def refusal_of(operation, caller):
    """Return the status with which a token is refused; None if it is accepted."""
    has_tenant = operation.definition.raw["tags"] == ["logs"]
    is_change = operation.method.upper() not in {"GET", "HEAD"}
    access = access_of(operation.path, has_tenant=has_tenant, is_change=is_change)
    if operation.path in {*PUSH_ROUTES, *OTLP_ROUTES, *LINES_ROUTES}:
        access = Access.WRITE
    if access is Access.OPEN:
        return None
    if caller not in SCOPES:
        return 401
    if access is Access.KNOWN:
        return None
    if access is Access.METRICS:  # needs read access to all tenants
        return None if caller == "root" else 403
    is_theirs = has_tenant or caller == "root"
    return None if access.value in SCOPES[caller] and is_theirs else 403


@pytest.mark.parametrize("caller", SECRETS)
def test_each_token_is_accepted_only_within_its_scopes(guarded, caller):
    """With security on, every status is documented and no access is wrongly granted."""
    refused = []
    for operation in operations_of(guarded.port):
        expected = refusal_of(operation, caller)
        refused.append(expected)
        with requests.Session() as session:
            if SECRETS[caller]:
                session.headers["Authorization"] = f"Bearer {SECRETS[caller]}"
            fuzz(
                operation,
                GenerationMode.POSITIVE,
                session,
                guarded.pid,
                examples=GUARDED_EXAMPLES,
                refused=expected,
            )

    assert len(refused) >= 40
    assert None in refused
    assert caller == "root" or len(set(refused)) > 1


def fuzz(operation, mode, session, pid, *, examples, refused=None):
    """Send requests to one route.

    Args:
        refused: the status that every response must have, if the token is refused.
    """

    @settings(
        max_examples=examples,
        deadline=None,
        database=None,
        derandomize=True,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(operation.as_strategy(generation_mode=mode))
    def send(case):
        # The token comes from the session, not from the generated case.
        case.headers.pop("Authorization", None)
        response = within_cpu_limit(
            pid, lambda: case.call(session=session, allow_redirects=False)
        )
        body = response.content[:200]  # binary for OTLP
        message = f"{case.as_curl_command()}: {response.status_code} {body!r}"
        assert response.status_code < 500, message
        if refused is not None:
            assert response.status_code == refused, message
        # A login checks the token in its form body, not the header.
        elif "Authorization" in session.headers and operation.path != "/session":
            assert response.status_code not in {401, 403}, message
        if mode is GenerationMode.POSITIVE:
            case.validate_response(response, checks=[status_code_conformance])

    send()
