"""Alert templates: expansions recorded from Loki, and resource limits."""

import json
from pathlib import Path

import pytest
import yaml

from loki_py.errors import QueryInvalid
from loki_py.logql.template.errors import TemplateInvalid
from loki_py.ruler.templates import TemplateContext, TemplateExpander, check_template

RECORDED = Path(__file__).parents[1] / "conformance" / "steps" / "rules"
SERIES = (("app", "shop"), ("path", "/a b?c=<d>"))


def run_query(query):
    """Return the results that Loki got for template queries during the recording."""
    if query == "up":
        raise QueryInvalid(
            "parse error at line 1, col 1: syntax error: unexpected IDENTIFIER"
        )
    return [] if "none" in query else [((("app", "shop"),), 2.0)]


def expanded(text, *, value=1.0, labels=SERIES, context=None):
    expander = TemplateExpander(
        "T", context or TemplateContext(run_query=run_query), 1_700_000_000_000_000_000
    )
    return expander.expanded({"text": text}, labels, value)["text"]


def recorded():
    steps = (RECORDED / "templates.jsonl").read_text().splitlines()
    _, request, step, _ = map(json.loads, steps)
    [rule] = yaml.safe_load(request["body"])["rules"]
    response = step["response"].replace("<time>", "")
    [alert] = json.loads(response)["data"]["alerts"]
    for name, text in rule["annotations"].items():
        yield text, alert["annotations"].get(name, "")


@pytest.mark.parametrize(("text", "expected"), list(recorded()))
def test_annotation_matches_loki(text, expected):
    assert expanded(text, value=1234567.891) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("{{ 1234 | humanize1024 }}", "1.205ki"),
        ("{{ 0.5 | humanize1024 }}", "0.5"),
        ("{{ 59.99 | humanizeDuration }}", "59.99s"),
        ("{{ -3661 | humanizeDuration }}", "-1h 1m 1s"),
        ("{{ 0 | humanizeDuration }}", "0s"),
        ('{{ "+Inf" | humanize }}', "+Inf"),
        ("{{ 0.256 | humanizePercentage }}", "25.6%"),
        ('{{ stripDomain "10.0.0.1:80" }}', "10.0.0.1:80"),
        ('{{ stripDomain "[::1]:80" }}', "[::1]:80"),
        ("{{ now }}", "1.7e+09"),
        ("{{ .Nothing }}", None),
        ("{{ $value | toDuration }}", "1s"),
        ('{{ range query "x" | sortByLabel "app" }}{{ .Value }}{{ end }}', "2"),
    ],
)
def test_prometheus_template_functions_give_the_expected_output(text, expected):
    result = expanded(text)

    if expected is None:
        assert "can't evaluate field Nothing in type struct" in result
    else:
        assert result == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{{ range 200000 }}{{ end }}", "loops run more than 100000 times"),
        ('{{ define "a" }}{{ template "a" }}{{ end }}{{ template "a" }}', "depth"),
        (
            '{{ $x := "xxxxxxxx" }}{{ range 40 }}{{ $x = print $x $x }}{{ end }}',
            "longer than 4194304",
        ),
        ("{{ range $n := 2000 }}{{ query (print $n) }}{{ end }}", "more than 1000 que"),
        ("{{ end }}", "error parsing template __alert_T: template: __alert_T:1: "),
    ],
)
def test_runaway_template_is_aborted_with_an_error(text, message):
    result = expanded(text)

    assert result.startswith("<error expanding template: error ")
    assert message in result
    assert len(result) < 1000


def test_template_query_runs_once_for_all_alerts_of_a_rule():
    queries = []

    def note(query):
        queries.append(query)
        return [((), 1.0)]

    expander = TemplateExpander("T", TemplateContext(run_query=note), 0)
    for number in range(3):
        text = '{{ query "x" | len }}{{ query "x" | len }}'
        assert expander.expanded({"a": text}, (), number) == {"a": "11"}
    assert queries == ["x"]


def test_template_has_external_labels_and_url():
    context = TemplateContext({"cluster": "lab"}, "https://grafana.example/sub")

    text = "{{ $externalLabels.cluster }} {{ $externalURL }} {{ pathPrefix }}"
    assert expanded(text, context=context) == "lab https://grafana.example/sub /sub"


def test_invalid_template_is_refused():
    check_template("{{ $labels.app }} {{ $externalURL }}", rule="A")

    with pytest.raises(TemplateInvalid, match="template: __alert_A:1: unclosed action"):
        check_template("{{ $labels.app", rule="A")
