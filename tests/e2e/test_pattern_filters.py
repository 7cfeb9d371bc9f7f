"""On a real server, the filters of a pattern divide the lines as its count says."""

import json
import random
from collections import Counter
from pathlib import Path

import pytest
from fakes.log_files import LOGHUB
from fakes.mixed_messages import mixed_lines
from harness import NS_PER_S, PUSH, Api, Server

ALL = '{service_name=~".+"}'
START_NS = 1_735_689_600 * NS_PER_S
RANGE = {"start_ns": START_NS, "end_ns": START_NS + 3_600 * NS_PER_S}
REAL_LOGS = sorted(Path(LOGHUB or "/absent").glob("*.log"))
"""Further inputs, such as Loghub's samples, whose licence keeps them out of here."""


@pytest.fixture(scope="module")
def server():
    with Server({"auth_enabled": "true"}) as server:
        server.start()
        yield server


@pytest.fixture
def api(server, request):
    with Api(server.port, f"t{abs(hash(request.node.name))}") as api:
        yield api


def push(api, lines, metadata=lambda _: {}):
    values = [[str(START_NS + n), line, metadata(n)] for n, line in enumerate(lines)]
    body = json.dumps({"streams": [{"stream": {"app": "a"}, "values": values}]})
    headers = {"Content-Type": "application/json"}
    assert api.request("POST", PUSH, body=body, headers=headers).status == 204


def patterns_of(api, query=ALL):
    times = {"start": RANGE["start_ns"], "end": RANGE["end_ns"], "limit": 1_000}
    return api.get("/loki/api/v1/insights/patterns", query=query, **times).data()


def count(api, query):
    counting = f"sum(count_over_time({query} [2h]))"
    result = api.get("/loki/api/v1/query", query=counting, time=RANGE["end_ns"]).data()
    return sum(int(each["value"][1]) for each in result["result"])


def assert_exact_filters(api, query=ALL):
    found, lines = patterns_of(api, query), Counter()
    assert not found["sampled"]
    for each in found["patterns"]:
        own = api.lines(f"{query} {each['filter']}", **RANGE)
        assert len(own) == each["lines"], each
        assert count(api, f"{query} {each['exclude']}") == found["lines"] - len(own), (
            each
        )
        lines.update(own)
    if found["distinct"] == len(found["patterns"]):
        assert lines == Counter(api.lines(query, **RANGE))


@pytest.mark.parametrize(
    ("seed", "stages"),
    [
        (0, ""),
        pytest.param(1, ' != "ann" | decolorize', marks=pytest.mark.nightly),
        (2, ' | json msg | line_format "{{.msg}}"'),
    ],
)
def test_every_line_is_in_exactly_one_pattern(api, seed, stages):
    lines = mixed_lines(random.Random(seed), 150)
    push(api, lines, lambda n: {} if n % 9 else {"exception_message": f"lost {n}"})

    for _ in range(2):
        assert_exact_filters(api, ALL + stages + " | drop __error__, __error_details__")
        api.flush()


@pytest.mark.nightly
@pytest.mark.timeout(600)
@pytest.mark.parametrize("path", REAL_LOGS, ids=lambda path: path.stem)
def test_every_line_of_a_real_log_is_in_exactly_one_pattern(api, path):
    push(api, path.read_text().splitlines())

    for _ in range(2):
        assert_exact_filters(api)
        api.flush()


def test_number_is_no_word_and_a_brace_is_no_json(api):
    lines = [f"order {n} paid" for n in range(10)] + ["order cancelled paid"] * 11
    push(api, [*lines, *["}"] * 12, *['{"msg":"a","b":"}"}'] * 13])

    assert [each["lines"] for each in patterns_of(api)["patterns"]] == [13, 12, 11, 10]
    assert_exact_filters(api)


@pytest.mark.parametrize(
    ("test", "expected"),
    [
        ('__line__=pattern("paid <#>")', 1),
        ('__line__=pattern("paid <#><error>no card")', 1),
        ('__line__=pattern("paid <*>")', 3),
        ('__message__=pattern("paid <#>")', 2),
        ('__message__=pattern("paid <_>")', 3),
        ('__message__!=pattern("paid <#>", "<<>#>")', 1),
        ('logfmt | err=pattern("no <_>") or __line__=pattern("paid late")', 2),
        ('logfmt | err=pattern("")', 3),
    ],
)
def test_pattern_is_a_label_filter(api, test, expected):
    push(api, ["paid 1", 'msg="paid 2" err="no card"', "paid late", "<#>"])

    assert len(api.lines(f"{ALL} | {test}", **RANGE)) == expected
    assert count(api, f"{ALL} | {test}") == expected


def test_pattern_with_the_most_wildcards_runs(api):
    push(api, ["a " * 200])

    assert count(api, f'{ALL} | __line__=pattern("{"<_> " * 200}")') == 1
    assert count(api, f'{ALL} | __line__=pattern("{"<_> " * 400}")') == 0


@pytest.mark.parametrize(
    ("path", "query", "text"),
    [
        ("query_range", f'{ALL} | a=pattern("{"<_> " * 401}")', "400 wildcards"),
        ("query_range", f"{ALL} | a=pattern()", "expecting STRING"),
        ("query", f'rate({ALL} | unwrap a | a=pattern("b") [1m])', "before unwrap"),
        ("delete", f'{ALL} | __line__=pattern("a")', "cannot use pattern()"),
    ],
    ids=["wildcards", "empty", "unwrap", "delete"],
)
def test_pattern_is_refused_where_it_cannot_work(api, path, query, text):
    params = {"query": query, **({"start": 1_735_689_600} if path == "delete" else {})}

    response = api.request("POST", f"/loki/api/v1/{path}", params=params)

    assert response.status == 400
    assert text in response.text
