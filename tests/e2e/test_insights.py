"""The insights API on a real server: benchmark data, incidents and unusual lines."""

import itertools
import json
import subprocess
import sys
import time

import polars as pl
import pytest
from fakes.nightly import nightly_rows_after
from fakes.waiting import until
from harness import NS_PER_S, PUSH, Api, Server

from bench.workloads.bodies import bodies_of
from bench.workloads.incidents import KINDS, rank_of, scenario_of
from bench.workloads.mixed_logs import DAY_NS, Workload

ALL = '{service_name=~".+"}'
# A fixed day keeps the tests repeatable: which lines are sampled depends on timestamps.
START_NS = 1_735_689_600 * NS_PER_S
END_NS = START_NS + DAY_NS
DAY = {"start": START_NS, "end": END_NS}
SIZE = {"megabytes": 5, "start_ns": START_NS}
NUMBERS = itertools.count()
OVERRIDES = """
overrides:
  small: {max_query_bytes_read: 1KB}
  short: {max_query_length: 1h}
  recent: {max_query_lookback: 1h}
  blocked: {blocked_queries: [{pattern: secret, regex: true}]}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    overrides = tmp_path_factory.mktemp("insights") / "overrides.yaml"
    overrides.write_text(OVERRIDES)
    settings = {
        "auth_enabled": "true",
        "querier.multi_tenant_queries_enabled": "true",
        "runtime_config.file": str(overrides),
    }
    with Server(settings) as server:
        server.start()
        yield server


@pytest.fixture
def own_tenant():
    return f"t{next(NUMBERS)}"


@pytest.fixture
def api(server, own_tenant):
    with Api(server.port, own_tenant) as api:
        yield api


@pytest.fixture
def command(server, own_tenant):
    """Return a function that runs `loki-py` on the test day and returns its output."""

    def command(*arguments, start=START_NS):
        where = f"--addr={server.url}", f"--org-id={own_tenant}"
        times = f"--from={start}", f"--to={END_NS}"
        whole = [sys.executable, "-m", "loki_py", *arguments, *where, *times]
        done = subprocess.run(whole, capture_output=True, text=True, check=True)
        return [" ".join(line.split()) for line in done.stdout.splitlines()]

    return command


@pytest.fixture(scope="module")
def calm(server):
    """Yield the API client, workload and entries of a tenant without an incident."""
    workload = Workload(**SIZE)
    with Api(server.port, "calm") as api:
        push_all(api, workload)
        yield api, workload, pl.concat(workload.frames())


def push_all(api, workload):
    for body in bodies_of(workload):
        headers = {"Content-Type": body.content_type}
        assert api.request("POST", PUSH, body=body.data, headers=headers).status == 204


def push(api, lines, service="app"):
    """Push lines evenly spread over the day."""
    step_ns = DAY_NS // len(lines)
    pairs = [(START_NS + n * step_ns, line) for n, line in enumerate(lines)]
    assert api.push([({"service_name": service}, pairs)]).status == 204


def insights(api, route, query=ALL, **params):
    return api.get(f"/loki/api/v1/insights/{route}", query=query, **DAY | params)


def fields_of(api, query=ALL, **params):
    found = insights(api, "fields", query, **params).data()["fields"]
    return {each["name"]: each for each in found}


def count(api, query, start=START_NS):
    return len(api.lines(query, start_ns=start, end_ns=END_NS))


@pytest.mark.parametrize(
    ("kind", "seed", "style"),
    nightly_rows_after(
        1, zip(KINDS, (1, 3, 2), ("logfmt", "nested", "nested"), strict=True)
    ),
)
def test_cause_of_an_incident_ranks_first(api, kind, seed, style):
    scenario = scenario_of(kind, style=style, seed=seed, **SIZE)
    push_all(api, scenario.workload)
    start = scenario.incident.start_ns

    found = insights(api, "changes", start=start).data()

    assert rank_of(scenario.cause, found["changes"]) == 1
    assert found["sampled"]
    assert found["baseline"]["start"] == str(START_NS)
    assert found["changes"][0]["services"][0] == scenario.incident.service
    exact = insights(api, "changes", start=start, sample=20_000).data()
    first = exact["changes"][0]
    matched = count(api, f"{ALL} {first['filter']}", start)
    assert matched == first["lines"]
    dropped = count(api, f"{ALL} {first['exclude']}", start)
    assert matched + dropped == found["selection"]["lines"]


def test_no_changes_are_reported_without_an_incident(calm):
    found = insights(calm[0], "changes", start=END_NS - DAY_NS // 5).data()

    assert found["changes"] == []


def test_sampled_estimates_are_close_and_deterministic(calm):
    api, workload, entries = calm
    nested = entries.filter(namespace=workload.namespaces["nested"])
    label = workload.schemas["nested"].label

    found = insights(api, "fields").data()

    assert (found["lines"], found["sampleLines"]) == (len(entries), 5_000)
    assert found["sampled"]
    fields = {each["name"]: each for each in found["fields"]}
    top = fields[label("status")]["values"][0]
    assert top["value"] == "200"
    assert top["lines"] == pytest.approx(len(nested.filter(status=200)), rel=0.1)
    median = fields[label("duration")]["percentiles"]["p50"]
    assert median == pytest.approx(nested["duration"].median(), rel=0.1)
    assert fields[label("request_id")]["distinct"] > 500
    assert fields["trace_id"]["source"] == "metadata"
    assert fields["pod"]["source"] == "label"
    assert insights(api, "fields").data() == found


def test_patterns_respect_query_filters_and_suggest_filters_for_their_lines(calm):
    api, _, entries = calm
    query = f'{ALL} |= "reconnecting"'

    found = insights(api, "patterns", query).data()

    assert not found["sampled"]
    assert found["lines"] == entries["line"].str.contains("reconnecting").sum()
    assert found["patterns"][0]["pattern"] == "lease <_> lost, reconnecting"
    for each in found["patterns"]:
        assert count(api, f"{query} {each['filter']}") == each["lines"], each
        assert sum(each["counts"]) == each["lines"]


def test_fields_combine_json_and_logfmt_and_keep_large_integers_exact(api):
    big = 2**63 - 25
    push(api, [f'{{"err":"no card","id":{big},"took":"1.5s"}}'] * 3, "json")
    push(api, ['err="no card" took=20ms'] * 4 + ["plain err"], "logfmt")

    fields = fields_of(api)

    [error] = fields["err"]["values"]
    assert (error["lines"], fields["err"]["parsers"]) == (7, ["json", "logfmt"])
    assert count(api, f"{ALL} {error['filter']}") == 7
    assert count(api, f"{ALL} {error['exclude']}") == 1
    [number] = fields["id"]["values"]
    assert (number["value"], fields["id"]["percentiles"]) == (str(big), None)
    assert count(api, f"{ALL} {number['filter']}") == 3
    assert fields["took"]["type"] == "duration"
    assert fields["took"]["percentiles"]["max"] == 1.5


def test_fields_are_computed_after_the_pipeline_stages_of_the_query(api):
    push(api, [json.dumps({"n": n % 4, "text": f"a=x{n % 2} b=y"}) for n in range(40)])
    query = ALL + ' | json | n < 3 | line_format "{{.text}}"'

    fields = fields_of(api, query)

    assert (fields["n"]["stages"], fields["n"]["lines"]) == ("", 30)
    top = fields["a"]["values"][0]
    assert (top["value"], top["lines"]) == ("x0", 20)
    assert count(api, f"{query} {top['filter']}") == 20
    assert list(fields_of(api, query, field="b")) == ["b"]


def test_suggested_filters_match_lines_with_special_characters(api):
    lines = [
        "a `b` (c)* \\ <_> $",
        "two\nlines\r\n\tat x",
        "ü\x00\u202e",
        "y " * 900,
        "",
    ]
    push(api, [*lines, *(json.dumps({"msg": f"j{text}"}) for text in lines)])

    patterns = insights(api, "patterns").data()["patterns"]
    values = fields_of(api)["msg"]["values"]

    assert (len(patterns), len(values)) == (10, 5)
    for each in (*patterns, *values):
        assert count(api, f"{ALL} {each['filter']}") == each["lines"], each


def test_times_counters_and_identifiers_are_not_reported_as_changes(api):
    push(
        api,
        [
            f"at=10:{n // 3_000:02}:{n // 50 % 60:02} offset={n} job=j{n // 25} "
            + (f'err="disk {n} is full"' if n >= 4_000 and n % 5 == 0 else "ok=yes")
            for n in range(5_000)
        ],
    )

    changes = insights(api, "changes", start=END_NS - DAY_NS // 5).data()["changes"]

    [change] = changes
    assert (change["lines"], change["ratio"]) == (200, None)
    values = {each["value"] for each in (change, *change["related"])}
    assert "disk <_> is full" in values


def test_empty_time_range_or_baseline_gives_empty_results(api):
    assert insights(api, "fields").data()["fields"] == []
    assert insights(api, "patterns").data()["patterns"] == []
    push(api, ["only now"])

    found = insights(api, "changes").data()

    assert (found["changes"], found["baseline"]["lines"]) == ([], 0)
    assert not found["sampled"]


def test_deleted_lines_are_hidden_before_and_after_a_flush(api):
    push(api, ["card=secret paid=1", "card=none paid=0"])
    seconds = {"start": START_NS // NS_PER_S, "end": END_NS // NS_PER_S}
    params = {"query": f'{ALL} |= "secret"', **seconds}
    assert api.request("POST", "/loki/api/v1/delete", params=params).status == 204
    until(lambda: count(api, ALL) == 1)

    for _ in range(2):
        for route in ("fields", "patterns"):
            response = insights(api, route)
            assert response.data()["lines"] == 1
            assert "secret" not in response.text
        api.flush()


def test_tenants_are_isolated_unless_queried_together(server):
    for tenant in ("a", "b"):
        with Api(server.port, tenant) as api:
            push(api, [f"of={tenant} n=1"])

    for tenant, values in (("a", ["a"]), ("a|b", ["a", "b"])):
        with Api(server.port, tenant) as api:
            assert [each["value"] for each in fields_of(api)["of"]["values"]] == values
    with Api(server.port) as api:
        assert insights(api, "fields").status == 401


@pytest.mark.parametrize(
    ("tenant", "text"),
    [("small", "too many bytes"), ("short", "time range"), ("blocked", "by policy")],
)
def test_query_limits_also_apply_to_insights(server, tenant, text):
    with Api(server.port, tenant) as api:
        push(api, ["a secret line"] * 200)

        response = insights(api, "patterns", f'{ALL} |= "secret"')

    assert response.status == 400
    assert text in response.text


def test_insights_ignore_lines_older_than_max_query_lookback(server):
    with Api(server.port, "recent") as api:
        now_ns, hour_ns = time.time_ns(), DAY_NS // 24
        pairs = [
            (now_ns - age_ns, "a") for age_ns in (3 * hour_ns, 3 * hour_ns // 2, 1)
        ]
        assert api.push([({"service_name": "app"}, pairs)]).status == 204

        found = insights(api, "changes", start=now_ns - 2 * hour_ns, end=now_ns).data()

    assert (found["selection"]["lines"], found["baseline"]["lines"]) == (1, 0)


@pytest.mark.parametrize(
    ("params", "text"),
    [
        ({"query": f"rate({ALL}[1m])"}, "expected a log query"),
        ({"query": "{"}, "parse error"),
        ({"sample": 20_001}, "expected 100 to 20000"),
        ({"limit": 0}, "expected 1 to 1000"),
        ({"baseline_start": END_NS}, "must be before"),
        ({"baseline_end": "soon"}, "soon"),
    ],
)
def test_invalid_requests_are_refused(api, params, text):
    response = insights(api, "changes", **params)

    assert response.status == 400
    assert text in response.text


def test_trace_finds_its_id_in_any_place_once_and_not_within_another_id(api):
    trace = "4bf92f3577b34da6a3ce929d0e0e4736"
    parent = f"00-{trace}-00f067aa0ba902b7-01"
    entries = [
        (f"both {trace}", {"trace_id": trace}),
        (f"line {trace.upper()}", {}),
        ("wrapped", {"traceparent": parent}),
        ("unusual", {"operation": trace.upper(), "offset": "100"}),
        ("short \x1b[1ma.7", {}),
        ("longer req=a.77 ax7", {"request_id": "ba.7"}),
    ]
    values = [[str(START_NS + n), *each] for n, each in enumerate(entries)]
    body = json.dumps({"streams": [{"stream": {"app": "a"}, "values": values}]})
    headers = {"Content-Type": "application/json"}
    assert api.request("POST", PUSH, body=body, headers=headers).status == 204

    def found(**params):
        result = insights(api, "trace", **params).data()["result"]
        return [each["values"][0][1].split()[0] for each in result]

    assert found(id=trace) == found(id=parent) == ["both", "line", "wrapped", "unusual"]
    assert found(id="a.7") == ["short"]
    assert found(id='"`(') == []
    assert "only the first 2 lines" in insights(api, "trace", id=trace, limit=2).text
    assert insights(api, "trace").status == 400


def test_commands_print_results_and_mark_estimates(api, command):
    usual, new = 'msg="paid {}" took=2s', 'msg="no card\\n{}" took=2s'
    push(api, [(new if n >= 160 else usual).format(n) for n in range(200)])

    assert command("patterns", ALL) == ["160 80.0% paid <_>", r"40 20.0% no card\n<_>"]
    assert command("top-values", ALL, "took", "--sample=100") == [
        "took (parsed, 1+ distinct, min ~2s, p50 ~2s, p90 ~2s, p99 ~2s, max ~2s)",
        "~200 ~100.0% 2s",
    ]
    start = END_NS - DAY_NS // 5
    printed = command("changes", ALL, start=start)
    assert printed[:3] == [
        "0 0.0% stopped paid <_>",
        "services: app",
        "category: stopped; 40 lines expected",
    ]
    assert r"40 100.0% new no card\n<_>" in printed
    baseline = f"--baseline-from={start - DAY_NS // 5}"
    _, item = map(json.loads, command("changes", ALL, baseline, "-ojsonl", start=start))
    assert (item["lines"], item["sampled"]) == (40, False)


def test_context_lines_come_from_the_stream_of_each_match(api, command):
    """Three lines share each timestamp, and another stream has one more label."""
    lines = [f"n={n} hit=yes" if n in {4, 6, 15} else f"n={n}" for n in range(17)]
    pairs = [(START_NS + n // 3, line) for n, line in enumerate(lines)]
    other = [(at_ns, f"other {n}") for n, (at_ns, _) in enumerate(pairs)]
    labels = {"service_name": "app"}
    assert api.push([(labels, pairs), (labels | {"pod": "b"}, other)]).status == 204
    query = f'{ALL} | logfmt | hit="yes"'

    forward = command("query", query, "-C2", "-A1", "--forward", "-oraw")
    backward = command("query", query, "-B1", "--limit=2", "--no-labels")
    formatted = command("query", query + ' | line_format "x"', "-A1", "-ojsonl")

    assert forward == [*lines[2:8], "--", *lines[13:17]]
    assert [line[0] for line in backward] == [">", "2", "-", ">", "2"]
    assert [line.partition("n=")[2] for line in backward[3:]] == ["6 hit=yes", "5"]
    newest = [(each["line"], each["match"]) for each in map(json.loads, formatted[:2])]
    assert newest[1] == ("x", True)
    assert not newest[0][1]
