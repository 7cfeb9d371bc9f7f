"""Each cause beside a fixed message is a pattern and a finding, in any format."""

import itertools
import json
import string

import pytest
from fakes.rigs.insights import END, NOW, findings, line, patterns, sampled, traffic

from loki_py.analysis.insights.key_patterns import ERRORS_MAX

BACKENDS = {"tides": 40, "berths": 30, "cranes": 20, "pilots": 15, "tugs": 10}
FRAME = "\n    at pay (/app/till.js:3:17)"
LOGGERS = {
    "json": lambda e: json.dumps({"error": e, "message": "call failed"}),
    "logfmt": lambda e: f'msg="call failed" err={json.dumps(e)}',
    "no message": lambda e: f"caller=a.go:3 err={json.dumps(e)} try=1",
    "unquoted": lambda e: f"10:00:00 ERROR call failed error={e} try=1 port=a",
    "array": lambda e: json.dumps({"msg": "call failed", "errors": [e]}),
    "objects": lambda e: json.dumps(
        {"event": "call failed", "exception": [{"exc_type": "E", "exc_value": e}]}
    ),
    "dotted": lambda e: json.dumps({"message": "call failed", "error.message": e}),
    "object": lambda e: json.dumps(
        {"err": {"type": "Error", "message": e}, "msg": "call failed"}
    ),
    "stack": lambda e: json.dumps(
        {"err": {"type": "Error", "stack": f"Error: {e}{FRAME}"}, "msg": "call failed"}
    ),
    "two lines": lambda e: json.dumps({"msg": "call failed", "reason": f"\n{e}\nbye"}),
    "header": lambda e: f"10:00:00\tERROR\tcall failed\t{json.dumps({'error': e})}",
    "wrapped": lambda e: json.dumps({"log": LOGGERS["logfmt"](e) + "\n"}),
    "metadata": lambda _: "call failed",
}


def failure(at_s, error, logger="json", **labels):
    entry = line("port", at_s, LOGGERS[logger](error), "error", **labels)
    if logger == "metadata":
        entry[3]["exception_message"] = error
    return entry


def failures(logger):
    return [
        failure(NOW + n * 99 / count, f"cannot reach {name} (ship {n})", logger)
        for name, count in BACKENDS.items()
        for n in range(count)
    ]


@pytest.mark.parametrize("logger", sorted({*LOGGERS} - {"stack"}))
def test_each_cause_is_one_finding_and_the_largest_is_first(logger):
    usual = [failure(n, "no such ship", logger) for n in range(0, END, 5)]

    found = findings(traffic() + usual + failures(logger))

    assert [each["lines"] for each in found] == [*BACKENDS.values()]
    for each, name in zip(found, BACKENDS, strict=True):
        assert f"cannot reach {name} (ship <_>)" in each["value"]


@pytest.mark.parametrize("logger", LOGGERS)
def test_each_cause_is_a_pattern_whose_filters_divide_the_lines(logger):
    entries = [*failures(logger), failure(NOW, None)]

    found = patterns(entries)

    assert [each["lines"] for each in found] == [*BACKENDS.values(), 1]
    assert "cannot reach tides" in found[0]["pattern"]
    assert [
        sampled(entries, NOW, END, stages=found[0][key]).total
        for key in ("filter", "exclude")
    ] == [40, len(entries) - 40]
    assert sampled(entries, NOW, END, stages=found[-1]["exclude"]).total == 115


def test_traceback_in_an_error_object_is_named_after_its_text_not_its_type():
    usual = [failure(n, "no such ship", "stack") for n in range(0, END, 5)]

    [found] = findings(traffic() + usual + failures("stack"))

    assert found["value"] == "<_>Error: cannot reach <_> (ship <_>)<_>"


def test_pattern_can_be_excluded_after_a_stage_that_takes_matchers():
    entries = [line("port", NOW, text) for text in ("ebb", "flood")]

    stages = f"| drop pod {patterns(entries)[0]['exclude']}"

    assert sampled(entries, NOW, END, stages=stages).lines["line"].to_list() == [
        "flood"
    ]


def test_pattern_of_empty_lines_is_not_that_of_errors_without_a_message():
    entries = [failure(NOW, "gone", "no message"), line("port", NOW, "ebb")]
    entries += [line("port", NOW + n, "") for n in range(3)]

    assert sampled(entries, NOW, END, stages=patterns(entries)[0]["exclude"]).total == 2


def test_excluding_a_pattern_keeps_its_error_under_another_message():
    other = line("port", NOW, '{"msg": "retry", "error": "say \\"`x`\\""}')
    entries = [failure(NOW + n, 'say "`x`"') for n in range(3)] + [other]

    first, _ = patterns(entries)

    assert first["pattern"] == 'call failed: say "`x`"'
    rest = sampled(entries, NOW, END, stages=first["exclude"])
    assert rest.lines["line"].to_list() == [other[2]]


@pytest.mark.parametrize("error", [None, False, 0, "", "<nil>", "-", "none", {}])
def test_field_without_an_error_changes_no_pattern(error):
    assert [each["pattern"] for each in patterns([failure(NOW, error)])] == [
        "call failed"
    ]


def test_errors_that_all_differ_share_one_pattern():
    words = map("".join, itertools.product(string.ascii_lowercase, "abc"))
    entries = [failure(NOW + n, word) for n, word in enumerate(words)]

    first = patterns(entries)[0]

    assert (first["pattern"], first["lines"]) == ("call failed: <_>", 78 - ERRORS_MAX)
    assert sampled(entries, NOW, END, stages=first["filter"]).total == first["lines"]
    assert sampled(entries, NOW, END, stages=first["exclude"]).total == ERRORS_MAX
    assert [each["value"] for each in findings(traffic() + entries)] == [
        first["pattern"]
    ]


@pytest.mark.parametrize("logger", ["json", "metadata"])
def test_rare_cause_is_counted_exactly_beside_a_frequent_one(logger):
    usual = [failure(n / 7, "no such ship", logger) for n in range(END * 7)]
    new = [failure(NOW + n * 9, "lock is closed", logger) for n in range(6)]

    [found] = findings(traffic() + usual + new, size=400)

    assert (found["value"], found["lines"]) == ("call failed: lock is closed", 6)


@pytest.mark.parametrize(
    ("name", "values", "expected"),
    [
        ("method", ["GET", "PUT", "POST"], ["failed: busy", "failed: gone"]),
        ("version", ["next", "old", "older"], ["next"]),
    ],
)
def test_known_errors_are_named_after_a_field_only_if_it_locates_them(
    name, values, expected
):
    entries = traffic()
    for n in range(END * 9):
        fields = {"msg": "done", name: values[n % 3]}
        if fails := n % 47 == 0 or (n >= NOW * 9 and n % 6 == 0):
            fields |= {"msg": "failed", "err": "gone" if n % 5 < 2 else "busy"}
        level = "error" if fails else "info"
        entries.append(line("port", n / 9, json.dumps(fields), level))

    assert [each["value"] for each in findings(entries)] == expected
