"""An entry has an id, with which a result continues within one timestamp."""

import json
import subprocess
import sys

import pytest
from harness import NS_PER_S, PUSH, Api, Server

from loki_py.client import Client

ALL = '{service_name=~".+"}'
AT_NS = 1_735_689_600 * NS_PER_S
RANGE = {"start": AT_NS - NS_PER_S, "end": AT_NS + NS_PER_S}
CATEGORIZED = {"X-Loki-Response-Encoding-Flags": "categorize-labels"}


@pytest.fixture(scope="module")
def server():
    settings = {
        "auth_enabled": "true",
        "limits_config.max_entries_limit_per_query": "500",
    }
    with Server(settings) as server:
        server.start()
        yield server


@pytest.fixture
def tenant(request):
    return f"t{abs(hash(request.node.name))}"


@pytest.fixture
def api(server, tenant):
    with Api(server.port, tenant) as api:
        yield api


def push(api, values, app="a"):
    values = [[str(AT_NS + offset_ns), *rest] for offset_ns, *rest in values]
    body = json.dumps({"streams": [{"stream": {"app": app}, "values": values}]})
    headers = {"Content-Type": "application/json"}
    assert api.request("POST", PUSH, body=body, headers=headers).status == 204


def request(api, query=ALL, **params):
    params = {"query": query, "ids": "all", **RANGE, **params}
    return api.request(
        "GET", "/loki/api/v1/query_range", params=params, headers=CATEGORIZED
    )


def page(api, query=ALL, **params):
    """Return the lines by their ids, and the id of the last one."""
    data = request(api, query, **params).data()
    lines = [value[1] for each in data["result"] for value in each["values"]]
    return dict(zip(data["ids"], lines, strict=True)), data["next"]


@pytest.mark.parametrize("direction", ["forward", "backward"])
@pytest.mark.parametrize("stages", ["", '|= "n" | line_format "x"'])
def test_pages_have_each_entry_once_while_it_is_flushed_and_merged(
    api, direction, stages
):
    for part in range(3):  # each pack begins or ends with the crowded timestamp
        for app in "abc":
            crowd = [(0, f"n{part} {n % 50}", {"try": str(n)}) for n in range(100)]
            push(api, [*crowd, (1 - part, f"n{part}")], app)
        if part < 2:
            api.flush()
    ids, after = [], ""
    for turn in range(7):
        lines, after = page(
            api, ALL + stages, limit=130, direction=direction, after=after
        )
        ids += lines
        if turn == 3:
            api.flush()
        if turn == 4:
            assert api.request("POST", "/compactor/run").status < 300

    assert (len(ids), len({*ids}), after) == (909, 909, "")


def test_id_names_the_stored_entry_whatever_the_query_shows(api):
    push(api, [(0, f"line {n}") for n in range(400)] + [(1, "later")])
    [wanted], _ = page(api, ALL + '|= "line 250" | line_format "x" | keep a')
    api.flush()

    following, _ = page(api, at=wanted, limit=2, direction="forward")
    preceding, _ = page(api, after=wanted, limit=2, direction="backward")

    assert [*following.values()] == ["line 250", "line 251"]
    assert [*preceding.values()] == ["line 249", "line 248"]


def test_id_is_the_same_in_every_release(api):
    push(api, [(0, "line", {"a": "b", "detected_level": "info"})])

    assert [*page(api)[0]] == [f"{AT_NS}-2f3615adc19fdd82"]


def test_id_of_no_entry_begins_at_its_timestamp_and_stays_within_the_range(api):
    push(api, [(-1, "a"), (0, "b"), (1, "c")])

    def lines(offset_ns):
        after = f"{AT_NS + offset_ns}-{0:016}"
        return [*page(api, after=after, direction="forward")[0].values()]

    assert lines(0) == ["b", "c"]
    assert lines(-9 * NS_PER_S) == ["a", "b", "c"]
    assert lines(NS_PER_S) == []


@pytest.mark.parametrize(
    "params",
    [{"after": "12"}, {"ids": "yes"}, dict.fromkeys(["at", "after"], f"1-{0:016}")],
)
def test_invalid_ids_are_refused(api, params):
    assert request(api, **params).status == 400


def test_client_and_command_read_a_timestamp_beyond_the_limit(server, api, tenant):
    lines = [f"n={n}" for n in range(1_300)]
    push(api, [(n // 1_200, line) for n, line in enumerate(lines)])
    where = f"--addr={server.url}", f"--org-id={tenant}", "--batch=500", "-oraw", "-q"
    command = [
        sys.executable,
        "-m",
        "loki_py",
        "query",
        *where,
        "--forward",
        "--limit=0",
    ]
    command += [f"--from={RANGE['start']}", f"--to={RANGE['end']}"]

    def printed(*more):
        return subprocess.check_output([*command, *more], text=True).split()

    with Client(server.url, tenant=tenant) as client:
        found = client.query(
            ALL, **RANGE, limit=None, direction="forward", page_entries=500
        )

    assert [each.line for each in found] == printed(ALL) == lines
    assert printed(ALL + '|= "n=777" | line_format "x"', "-C1") == [
        "n=776",
        "x",
        "n=778",
    ]
