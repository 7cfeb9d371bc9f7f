"""Templates render an entry as Go's text/template and Loki's functions do."""

import time
from pathlib import Path

import pytest
from fakes.templates import render_template

from loki_py.logql.template.errors import TemplateError, TemplateInvalid
from loki_py.logql.template.template import STEPS_MAX, compile_template

TIMESTAMP_NS = 1_700_000_000_123_456_789
LABELS = {
    "a": "1",
    "b": "two words",
    "level": "error",
    "d": "1m30s",
    "j": '{"x":{"y":[1,2.5,"z"]},"n":null}',
}


def listed():
    text = (Path(__file__).parent / "templates.txt").read_text()
    lines = [line for line in text.split("\n") if line and not line.startswith("#")]
    yield from zip(lines[::2], lines[1::2], strict=True)


def rendered(source):
    try:
        text = render_template(
            source, LABELS, "LINE", TIMESTAMP_NS, now_ns=TIMESTAMP_NS
        )
    except TemplateInvalid as error:
        return f"? {str(error).removeprefix('template: line:')}"
    except TemplateError as error:
        return f"! {str(error).removeprefix('template: line:')}"
    return f"= {text}"


@pytest.mark.parametrize(("source", "expected"), list(listed()))
def test_template_renders_the_listed_output(source, expected):
    assert rendered(source).rstrip() == expected.rstrip()


def test_error_gives_the_line_number_in_a_multiline_template():
    assert rendered("a\n{{.a}}\n  {{div 1 0}}").startswith(
        '! 3:4: executing "line" at <div 1 0>'
    )
    assert rendered("a\n{{end}}") == "? 2: unexpected {{end}}"


@pytest.mark.parametrize("source", ["\ud800{{len 1}}", '{{"\\n\ud800"}}'])
def test_template_with_a_lone_surrogate_is_refused(source):
    with pytest.raises(TemplateInvalid, match="template: line: invalid UTF-8"):
        compile_template(source)


def test_error_says_that_it_comes_from_a_label_template():
    with pytest.raises(TemplateError, match='template: label:1:2: executing "label"'):
        render_template("{{div 1 0}}", {}, "", 0, name="label")


def test_now_returns_the_current_time_instead_of_the_entry_timestamp():
    source = "{{now | unixEpochNanos}}"
    before = time.time_ns()

    assert before <= int(render_template(source, {}, "", 5)) <= time.time_ns()
    assert render_template(source, {}, "", 5, now_ns=7) == "7"


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("{{range 99999999}}{{end}}", f"loops run more than {STEPS_MAX} times"),
        ('{{repeat 9999999 "abc"}}', "text of 29999997 bytes is longer than 4194304"),
        (
            '{{range 50}}{{repeat 1000000 "x"}}{{end}}',
            "output of 5000000 or more bytes is longer than 4194304",
        ),
        (
            "{{$a := repeat 4000000 `x`}}" + "{{$a = print $a ``}}" * 16,
            "functions produce 20000205 bytes of the line, which is more than 16777216",
        ),
        (
            "{{repeat 100001 `x` | count `x`}}",
            "expression matches more than 100000 times",
        ),
        (
            "{{printf `%s%s` (repeat 4000000 `x`) (repeat 4000000 `x`)}}",
            "text of 8000000 bytes is longer than 4194304",
        ),
        (
            "{{repeat 1000000 `[],` | printf `[%s1]` | fromJson}}",
            "values of 131000108 bytes are more than 16777216",
        ),
        ('{{printf "%99999d" 1}}', "width 99999 is beyond 10000"),
        ('{{indent 9999999 "a"}}', "text of 9999999 bytes is longer than 4194304"),
        (
            '{{define "t"}}{{template "t"}}{{end}}{{template "t"}}',
            "exceeded maximum template depth (100)",
        ),
    ],
)
def test_template_that_exceeds_a_resource_limit_fails(source, message):
    with pytest.raises(TemplateError) as caught:
        render_template(source, {}, "", 0)

    assert message in str(caught.value)


@pytest.mark.parametrize("piece", ["{{if .a}}", "{{range .a}}", "{{with .a}}"])
def test_deeply_nested_template_is_refused(piece):
    with pytest.raises(TemplateInvalid, match="nests deeper than 60 levels"):
        compile_template(piece * 10_000)
    with pytest.raises(TemplateInvalid, match="nests deeper than 60 levels"):
        compile_template("{{" + "(" * 10_000)


def test_too_deeply_nested_json_gives_no_value():
    source = "{{fromJson .x}}"

    assert render_template(source, {"x": "[" * 99 + "]" * 99}, "", 0).startswith("[[[")
    assert render_template(source, {"x": "[" * 101 + "]" * 101}, "", 0) == "<no value>"
    assert render_template(source, {"x": "[" * 99_999}, "", 0) == "<no value>"


@pytest.mark.parametrize(
    "source", ["{{$x = 1}}", "{{if false}}{{$x := 1}}{{else}}{{$x}}{{end}}"]
)
def test_undefined_variable_is_a_render_error(source):
    with pytest.raises(TemplateError, match=r"undefined variable: \$x"):
        render_template(source, {}, "", 0)


def test_extreme_arithmetic_causes_no_internal_error():
    assert (
        render_template("{{round 2.5 0 0.6 0.1}} {{divf 1e300 1e-300}}", {}, "", 0)
        == "2 +Inf"
    )
    assert render_template("{{divf 1e308 1e-308 1e-308}}", {}, "", 0) == "+Inf"
    with pytest.raises(TemplateError, match="decimal division overflows"):
        render_template("{{divf 1" + " 1e-308" * 3300 + "}}", {}, "", 0)
    with pytest.raises(TemplateInvalid, match="illegal number syntax"):
        render_template("{{" + "9" * 400 + "}}", {}, "", 0)
