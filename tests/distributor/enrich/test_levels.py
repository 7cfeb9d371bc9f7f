"""Level detection passes Loki's test cases and matches the reference implementation."""

import pyarrow as pa
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from slow_levels import NAMES, level_of

from loki_py.distributor.enrich.level_words import (
    level_of_severity_number,
)
from loki_py.distributor.enrich.levels import LevelDetector

DETECTOR = LevelDetector(NAMES, json_depth_max=2, is_extended=False)


def levels_of(lines, detector=DETECTOR):
    column = pa.array(lines, pa.large_string())
    return detector.levels_of(column).to_pylist()


CASES = [
    ("", "unknown"),
    ("foo=bar level=warn", "warn"),
    ("level=INFORMATION x=y", "info"),
    ('level="err" msg="info"', "error"),
    ('msg="a level=debug b" LEVEL=wrn', "warn"),
    ('msg="say \\" level=debug" level=trc', "trace"),
    ("severity=fatal", "fatal"),
    ("lvl=dbg severity=critical", "critical"),
    ("severity=critical lvl=dbg level=info", "info"),
    ("mylevel=wrn other", "unknown"),
    ("path=/a?level=warn", "warn"),  # the text scan finds =warn
    ("level=bogus warn", "warn"),
    ("log.level=error", "error"),
    ("severity_text=Critical", "critical"),
    ("level=", "unknown"),
    ('{"level":"error","msg":"info"}', "error"),
    ('{"a":{"level":"debug"}}', "debug"),
    ('{"a":{"b":{"level":"debug"}}}', "debug"),  # found by the text scan
    ('{"a":{"b":{"level":"inf"}}}', "unknown"),
    ('{"level":3,"severity":"warn"}', "warn"),
    ('{ "level" : "warn" }', "warn"),
    ('  {"level":"warn"}\n', "warn"),
    ('{"lev\\u0065l":"warning"}', "warn"),
    ('{"Level":"trc"}', "trace"),
    ('{"lEvel":"trc"}', "unknown"),
    ('{"msg":"x, \\"level\\":\\"inf\\""}', "unknown"),
    ("[ERROR] something", "error"),
    ("xERROR something", "unknown"),
    ("ERRORS happened, no warnings: debugging", "unknown"),
    ("an information, then a Warning!", "warn"),
    ("first debug then error", "debug"),
    ("critical", "critical"),
]


@pytest.mark.parametrize(("line", "level"), CASES)
def test_level_is_detected_in_logfmt_json_and_plain_lines(line, level):
    assert level_of(line) == level
    assert levels_of([line]) == [level]


EXTENDED = LevelDetector(NAMES, json_depth_max=2, is_extended=True)
EXTENDED_CASES = [
    ('level=error msg="redis command INFO timed out"', "error"),
    ('msg="no error" level=notice', "info"),
    ('msg="no error" loglevel=D', "debug"),
    ('{"msg":"no error","levelname":"INFO"}', "info"),
    ('{"s":"W","msg":"no error"}', "warn"),
    ('{"levelname":"INFO","level":"error"}', "error"),
    ('{"msg":"no error","level":"info"}\npanic: x', "info"),
    ('12:00 {"msg":"no error","level":"info"}', "info"),
    ('12:00 ERROR got {"level":"info"}', "error"),
    ('{"level":60,"msg":"debug"}', "fatal"),
    ('{"level":"30","hostname":"a"}', "info"),
    ('{"level":20,"levelname":"INFO","msg":"x"}', "info"),
    ('{"level":300,"msg":"x"}', "unknown"),
    ('{"level":30}', "unknown"),
    ('{"level":4,"short_message":"x"}', "warn"),
    ('{"Level":4,"ProviderName":"x"}', "info"),
    ('{"level":4,"msg":"x"}', "unknown"),
    ('{"player":{"level":50},"msg":"x"}', "unknown"),
    ("<11>Nov 14 22:13:20 host no info", "error"),
    ("<999> x", "unknown"),
    ("W1114 22:13:20.000007 1 a.go:1] no error", "warn"),
    ("11-14 22:13:20.811  1702  2395 D x", "debug"),
    ("11-14 22:13:20.811 E/Tag(1): x", "error"),
    ("2023/11/14 22:13:20 [crit] 1#1: an ERROR", "critical"),
    ("[Tue Nov 14 22:13:20 2023] [ssl:emerg] x", "fatal"),
    ("[core:trace3] x", "trace"),
    ("12:00 INFO a SEVERE case", "info"),
    ("12:00 SEVERE no info", "error"),
    ("production.INFO: no error", "info"),
    ("12:00 [I] retry after error", "info"),
    ("a[i] A[E] LOG FAIL: x", "unknown"),
    ("12:00 [7] LOG:  select error", "info"),
    ("fail: Shop.Orders[0]", "error"),
    ("production.ALERT: x", "critical"),
    ("\x1b[1;31merror\x1b[0m x", "error"),
    ("\x1b[2m10:00:01\x1b[0m \x1b[31mERROR\x1b[39m no card", "error"),
    ("panic: runtime error: index out of range [3]", "fatal"),
    ("panic: send on closed channel", "fatal"),
    ('{"level":"panic","msg":"x"}', "fatal"),
    ("level=panic msg=x", "fatal"),
    ("an ALERT was sent, a notice too", "unknown"),
    ("GET /DEBUG/x LOG_INFO INFO2", "unknown"),
    ("x" * 200 + " SEVERE x", "unknown"),
    ("health check: FINE", "unknown"),
    ('{"level": "INF', "unknown"),
]


@pytest.mark.parametrize(("line", "level"), EXTENDED_CASES)
def test_extended_rules_find_the_level_that_the_line_states(line, level):
    assert levels_of([line], EXTENDED) == [level]


def test_extended_rules_give_a_cut_off_line_the_same_level_alone_and_in_a_batch():
    """No rule looks into the next line, which here continues the cut-off one."""
    halves = [
        half
        for line, _ in EXTENDED_CASES
        for at in range(min(len(line), 50))
        for half in (line[:at], line[at:])
    ]

    assert levels_of(halves, EXTENDED) == [levels_of([h], EXTENDED)[0] for h in halves]


def test_lines_of_one_batch_do_not_affect_each_other():
    """Words, keys, quotes and escapes end with their line."""
    lines = [line for line, _ in CASES]
    lines += ["trailing \\", '"level=info', 'x"', "level=info", "lev", "el=warn", "inf"]

    assert levels_of(lines) == [level_of(line) for line in lines]
    assert levels_of(lines[::-1]) == [level_of(line) for line in lines[::-1]]


TOKENS = [
    "level", "LEVEL", "Level", "severity", "lvl", "log.level", "SeverityText", "sever",
    "info", "inf", "WARN", "warning", "err", "error", "critical", "information", "trc",
    "informations", "x", "=", "=", "=", " ", " ", '"', '"', "\\", "\t", "\n", ":", ",",
    "{", "}", "[", "]", "é", "'", "|", "",
]  # fmt: skip
logfmt_lines = st.lists(st.sampled_from(TOKENS), max_size=14).map("".join)


def is_json(line):
    return line.strip().startswith("{") and line.strip().endswith("}")


@settings(max_examples=80, deadline=None)
@given(st.lists(logfmt_lines.filter(lambda line: not is_json(line)), max_size=8))
def test_detector_matches_the_reference_on_non_json_lines(lines):
    assert levels_of(lines) == [level_of(line) for line in lines]


plain_starts = st.sampled_from(["ts=1 ", "ts=2 ", 't="1" ', "lev=3 ", "a level=", ""])
plain_lines = st.tuples(
    plain_starts, st.sampled_from(["level=", "LEVEL=", "levels="]), logfmt_lines
).map("".join)


@settings(max_examples=80, deadline=None)
@given(st.lists(plain_lines.filter(lambda line: not is_json(line)), max_size=12))
def test_detector_matches_the_reference_on_a_level_after_a_common_prefix(lines):
    padding = "x" * 200  # so that no tested line is at the end of the buffer

    assert levels_of([*lines, padding]) == [*map(level_of, lines), "unknown"]


words = st.sampled_from([*TOKENS, *NAMES])
documents = st.recursive(
    st.one_of(words, st.integers(0, 3), st.none()),
    lambda inner: st.one_of(
        st.lists(inner, max_size=2), st.dictionaries(words, inner, max_size=4)
    ),
    max_leaves=8,
)


@settings(max_examples=80, deadline=None)
@given(
    st.lists(
        st.tuples(
            st.dictionaries(words, documents, max_size=4),
            st.sampled_from([(",", ":"), (", ", ": "), (" , ", " : ")]),
            st.booleans(),
        ),
        max_size=5,
    )
)
def test_detector_matches_the_reference_on_json_lines(items):
    import json

    lines = [
        json.dumps(document, separators=separators, ensure_ascii=ascii_only)
        for document, separators, ascii_only in items
    ]

    assert levels_of(lines) == [level_of(line) for line in lines]


def test_deeply_nested_json_line_gets_the_level_unknown():
    line = '{"a":' * 20_000 + "1" + "}" * 20_000

    assert levels_of([line]) == ["unknown"]


def test_level_is_read_from_the_fields_that_the_tenant_configures():
    detector = LevelDetector(
        ["how_bad_is_it_this_time", "x"], json_depth_max=0, is_extended=False
    )
    lines = ["how_bad_is_it_this_time=err", "x=wrn", '{"x":"dbg"}', "level=inf"]

    assert levels_of(lines, detector) == ["error", "warn", "debug", "unknown"]


@pytest.mark.parametrize(
    ("value", "level"),
    [("WARNING", "warn"), ("inf", "info"), ("Custom", "Custom"), ("fatal", "fatal")],
)
def test_known_level_is_normalised_and_a_custom_level_is_kept(value, level):
    lines = pa.array(["level=debug"] * 2, pa.large_string())
    stated = pa.array([None, value, None], pa.large_string())[1:]

    assert DETECTOR.levels_of(lines, stated).to_pylist() == [level, "debug"]


@pytest.mark.parametrize(
    ("value", "level"),
    [("0", "unknown"), ("1", "trace"), ("9", "info"), ("24", "fatal"), ("x", "info")],
)
def test_severity_number_is_mapped_to_a_level(value, level):
    assert level_of_severity_number(value) == level
