"""`loki-py mcp` with the SDK's own client, on a store with tenants and tokens."""

import json
import sys
import time
from hashlib import sha256
from urllib.parse import parse_qs, urlsplit

import pytest
from harness import NS_PER_S, Server

from loki_py.client import Client, Entry

RESULT_BYTES_MAX = 8_000
TOKENS = {"reader": ("read", ["shop"]), "agent": ("write", ["*"])}


def entries_of(end_ns):
    """Yield 50 minutes of requests; in the last five, a few fail in `pay`."""
    for n in range(1_500):
        at_ns, trace = (
            end_ns - (2 * n + 1) * NS_PER_S,
            sha256(b"%d" % n).hexdigest()[:32],
        )
        fails = n < 150 and n % 25 == 0
        yield Entry(
            {"app": "web"}, f"status={502 if fails else 200} trace={trace}", at_ns
        )
        text = f"ERROR vault {n} is sealed" if fails else "INFO paid"
        metadata = {
            "exception_stacktrace": "at Pay.run " * 9 * fails,
            "trace_id": trace,
        }
        yield Entry({"app": "pay"}, text, at_ns - 1, metadata)
    for n in range(300):
        text = f"{'ERROR' if n == 250 else 'INFO'} long-job " + '"\x01語' * 900
        yield Entry(
            {"app": f"{n % 150}" + "x" * 900}, text, end_ns - 9_000 * NS_PER_S + n
        )


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    path = tmp_path_factory.mktemp("tokens") / "tokens.yaml"
    tokens = [
        {"name": name, "sha256": sha256(name.encode()).hexdigest()}
        | {"scopes": [scope], "tenants": tenants}
        for name, (scope, tenants) in TOKENS.items()
    ]
    path.write_text(json.dumps(tokens))
    settings = {"auth_enabled": "true", "security.enabled": "true"}
    with Server(settings | {"security.tokens_file": str(path)}) as server:
        server.start()
        with Client(server.url, tenant="shop", token="agent") as client:
            client.push(entries_of(time.time_ns()))
        yield server


def assistant_of(server, tenant="shop"):
    import mcp

    return mcp.Client(
        mcp.StdioServerParameters(
            command=sys.executable,
            args=["-m", "loki_py", "mcp", f"--addr={server.url}", f"--org-id={tenant}"],
            env={"LOKI_BEARER_TOKEN": "reader"},
        )
    )


async def call(assistant, tool, **arguments):
    result = await assistant.call_tool(tool, arguments)
    assert not result.is_error, result.content
    assert len(result.model_dump_json().encode()) < RESULT_BYTES_MAX
    return json.loads(result.content[0].text)


async def test_four_calls_lead_from_the_services_to_a_failed_request(server):
    async with assistant_of(server) as assistant:
        services = await call(assistant, "services")
        changes = await call(assistant, "changes", start="8m")
        cause = changes["findings"][0]
        lines = await call(assistant, "search", query=cause["query"])
        trace = await call(assistant, "trace", id=lines["lines"][0]["trace"])

    assert services["services"][0] == {"service": "pay", "lines": 1_500, "errors": 6}
    assert (cause["what"], len(lines["lines"])) == ("ERROR vault <_> is sealed", 6)
    assert [each["line"][:10] for each in trace["lines"]] == [
        "ERROR vaul",
        "status=502",
    ]
    link = urlsplit(trace["link"])
    state = parse_qs(link.query)
    assert (link.port, state["view"], state["tenant"]) == (
        server.port,
        ["trace"],
        ["shop"],
    )


async def test_tools_are_read_only_exact_and_bounded(server):
    async with assistant_of(server) as assistant:
        tools = (await assistant.list_tools()).tools
        steps = await call(assistant, "count", errors=True, text="SEALED")
        values = await call(assistant, "count", service="web", by="status")
        patterns = await call(assistant, "patterns", service="pay")
        large = [
            await call(assistant, name, end="2h", **arguments)
            for name, arguments in (
                ("services", {}),
                ("search", {"limit": 50}),
                ("count", {"by": "app"}),
                ("trace", {"id": "long-job"}),
            )
        ]
        longest = await call(assistant, "search", end="2h", limit=1)

    assert [tool.annotations.read_only_hint for tool in tools] == [True] * 7
    assert sum(step["lines"] for step in steps["steps"]) == steps["lines"] == 6
    assert values["values"][1] == {"value": "502", "lines": 6}
    assert patterns["patterns"][0]["pattern"] == "INFO paid"
    assert all(each["omitted"] for each in large)
    assert large[-1]["lines"][-1]["level"] == "error"
    assert len(longest["lines"]) == 1


async def test_errors_say_what_is_wrong_and_the_token_limits_the_tenant(server):
    async with assistant_of(server, "other") as assistant:
        for arguments, text in (
            ({}, "no access to tenant"),
            ({"query": "{"}, "parse error"),
            ({"query": "vector(1)"}, "must be a log query"),
            ({"start": "yesterday"}, "expected a time"),
            ({"start": "2999-01-01"}, "before end"),
            ({"services": "pay"}, "unknown argument"),
            ({"limit": 51}, "50"),
        ):
            result = await assistant.call_tool("search", arguments)
            assert result.is_error
            assert text in result.content[0].text


async def test_sql_joins_within_bounds_and_reads_no_file(server, tmp_path):
    (file := tmp_path / "own.txt").write_text("private")
    join = """SELECT status, count(*) AS n FROM logql('{app="web"} | logfmt')
        WHERE trace IN (SELECT trace_id FROM logs WHERE line LIKE 'ERROR%')
        GROUP BY ALL"""
    async with assistant_of(server) as assistant:
        joined = await call(assistant, "sql", statement=join)
        large = await call(assistant, "sql", statement="FROM logs", end="2h")
        refused = await assistant.call_tool(
            "sql", {"statement": f"FROM read_text('{file}')"}
        )

    assert joined["rows"] == [{"status": 502, "n": 6}]
    assert len(large["rows"]) + large["omitted"] == 300
    assert refused.is_error
    assert "private" not in str(refused.content)
