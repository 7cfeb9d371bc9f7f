"""The user documentation is complete and agrees with the program."""

import itertools
import json
import re
from pathlib import Path

import pytest
import yaml
from prometheus_client import generate_latest
from public_names import described_paths, metrics_of

from loki_py.api.auth.gates import access_of
from loki_py.base.runtime.metrics import new_registry
from loki_py.config import loki_keys
from loki_py.config.limits import YAML_NAMES
from loki_py.config.loader import known_keys, parse_config, print_config
from loki_py.config.schema import Config
from loki_py.distributor import refusals
from loki_py.distributor.remedies import REMEDIES
from loki_py.model.problems import Kind

ROOT = Path(__file__).parents[1]
DOCS = ROOT / "docs"
GRAFANA = DOCS / "grafana"
LIMITS = "limits_config."


def rows_of(page):
    """Return the cells of every table row of a page."""
    lines = (DOCS / page).read_text().splitlines()
    return [
        [cell.strip() for cell in line.strip("|").split("|")]
        for line in lines
        if line.startswith("| `")
    ]


@pytest.fixture(scope="module")
def metrics(tmp_path_factory):
    return metrics_of(tmp_path_factory.mktemp("data"))


@pytest.fixture(scope="module")
def described(tmp_path_factory):
    return described_paths(tmp_path_factory.mktemp("data"))


def shown(value):
    """Format a setting's default value as docs/reference/configuration.md writes it."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, list):
        return f"[{', '.join(value)}]"
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return '""' if value == "" else str(value)


def test_every_setting_is_documented_with_its_default_and_meaning():
    defaults = yaml.safe_load(print_config(Config(), mode="defaults"))
    expected = []
    for key in known_keys():
        value = defaults
        for part in key.split("."):
            value = value[part]
        expected.append((f"`{key}`", f"`{shown(value)}`"))

    rows = rows_of("reference/configuration.md")
    shared = r"`common\.storage\.(?=(azure|gcs)\.(?!container_name|bucket_name))"
    rows += [
        [re.sub(shared, "`feeder.", key), *cells]
        for key, *cells in rows
        if re.match(shared, key)
    ]

    assert sorted(tuple(row[:2]) for row in rows) == sorted(expected)
    assert all(len(row) == 3 and row[2].endswith((".", ").")) for row in rows)


def test_every_limit_setting_is_read_by_the_source_code():
    source = "\n".join(
        path.read_text()
        for path in (ROOT / "loki_py").rglob("*.py")
        if path.name != "limits.py" or path.parent.name != "config"
    )

    assert not {
        name
        for name, attribute in YAML_NAMES.items()
        if not re.search(rf"\.{attribute}\b", source)
    }


def test_every_metric_is_documented_with_its_labels_and_meaning(metrics):
    expected = [
        [f"`{name}`", kind, ", ".join(f"`{label}`" for label in labels), text]
        for name, (kind, labels, text) in metrics.items()
    ]

    assert sorted(rows_of("reference/metrics.md")) == sorted(expected)


def test_every_route_is_documented_with_its_methods(described):
    headings = re.findall(
        r"^### (.+)$", (DOCS / "reference/api.md").read_text(), re.MULTILINE
    )
    expected = [
        " ".join([*(method.upper() for method in methods), path])
        for path, methods in described.items()
    ]

    assert sorted(headings) == sorted(expected)


def parameter_table(text):
    """Return the first table of parameters in the text, as {first cell: meaning}."""
    table = text.partition("| parameter | meaning |\n")[2].partition("\n\n")[0]
    return dict(re.findall(r"^\| (`.+?) \| (.+) \|$", table, re.MULTILINE))


def test_every_route_is_documented_with_its_parameters_and_scope(described):
    parts = re.split(
        r"^### ", (DOCS / "reference/api.md").read_text(), flags=re.MULTILINE
    )
    common = parameter_table(parts[0])
    by_anchor = {
        re.sub(r"[^\w\- ]", "", part.partition("\n")[0].lower()).replace(" ", "-"): part
        for part in parts[1:]
    }
    for part in parts[1:]:
        path = part.partition("\n")[0].split()[-1]
        operations = [*described[path].values()]
        operation = operations[0]
        parameters = [e for each in operations for e in each.get("parameters", ())]
        expected = {
            e["name"]: e["description"] for e in parameters if e["in"] == "query"
        }
        access = access_of(path, has_tenant=operation["tags"] == ["logs"]).value
        is_push = operation["summary"] in {"Push", "Lines"}
        scope = "write" if is_push else access

        link = re.search(r"\[Same parameters\]\(#(.+?)\)", part)
        text = by_anchor[link[1]] if link else part
        listed = text.partition("(#common-parameters): ")[2].partition(".\n")[0]
        rows = {cell: common[cell] for cell in re.split(r",\s", listed) if cell}
        rows |= parameter_table(text)
        documented = [(cell.split("`")[1], text) for cell, text in rows.items()]
        assert sorted(documented) == sorted(expected.items()), path
        assert re.search(rf"(Scope: `{scope}`|Needs {scope})\.", part), path


def names_in(text):
    """Return the names of the metrics that a PromQL expression uses."""
    found = re.findall(r"\b(loki_[a-z0-9_]+)", re.sub(r'"[^"]*"', "", text))
    return {re.sub(r"_(bucket|count|sum)$", "", name) for name in found}


def test_alerts_and_dashboard_use_only_existing_metrics(metrics):
    alerts = yaml.safe_load((GRAFANA / "alerts.yaml").read_text())
    dashboard = json.loads((GRAFANA / "dashboard.json").read_text())
    expressions = [
        rule["expr"] for group in alerts["groups"] for rule in group["rules"]
    ]
    for panel in dashboard["panels"]:
        expressions += [target["expr"] for target in panel.get("targets", ())]

    names = set().union(*map(names_in, expressions))

    assert len(names) > 10
    assert names <= set(metrics)


def test_alerts_and_dashboard_group_only_by_existing_labels(metrics):
    """A label that no metric has would make an expression silently empty."""
    known = {label for _, labels, _ in metrics.values() for label in labels}
    known |= {"le", "instance", "job"}
    texts = (GRAFANA / "alerts.yaml").read_text(), (GRAFANA / "dashboard.json")
    text = texts[0] + texts[1].read_text()
    grouped = {
        label.strip()
        for group in re.findall(r"by \(([^)]*)\)", text)
        for label in group.split(",")
    }

    assert grouped <= known


def of_status(rule):
    """A rate is the sum of all processes', so its alert cannot rest on one's status."""
    is_of_limits = "loki_py_limit_ratio" in rule["expr"]
    return 'loki_py_problems{kind="limit_near"}' if is_of_limits else rule["expr"]


def test_alert_for_a_store_that_is_down_ignores_a_loki():
    [group, _] = yaml.safe_load((GRAFANA / "alerts.yaml").read_text())["groups"]
    [label] = re.findall(r'loki_build_info{(\w+)!=""}', group["rules"][0]["expr"])

    assert f'{label}="' in generate_latest(new_registry("0")).decode()
    assert label not in {"branch", "goarch", "goos", "goversion", "revision", "version"}


def test_each_kind_of_problem_has_one_alert_and_is_documented_with_it():
    groups = yaml.safe_load((GRAFANA / "alerts.yaml").read_text())["groups"]
    rules = [rule for group in groups for rule in group["rules"]]
    alerts = [
        (found[1], rule["alert"], rule["labels"]["severity"])
        for rule in rules
        if (found := re.search(r'loki_py_problems{kind="(\w+)"}', of_status(rule)))
    ]
    page = (DOCS / "reference/problems.md").read_text()

    documented = re.findall(r"^\| `(\w+)` \|.*`(LokiPy\w+)` \|$", page, re.MULTILINE)

    assert [(key, severity) for key, _, severity in alerts] == [
        (kind.key, kind.severity) for kind in Kind
    ]
    assert documented == [(key, name) for key, name, _ in alerts]


def test_each_reason_of_a_refusal_has_a_remedy_and_a_row_in_the_runbook():
    page = (DOCS / "reference/refusals.md").read_text()
    constants = (value for name, value in vars(refusals).items() if name.isupper())
    named = {
        each for each in constants if isinstance(each, str) and each.isidentifier()
    }

    rows = dict(re.findall(r"^\| `(\w+)` \| \d.*\|(.*)\|$", page, re.MULTILINE))

    assert named <= REMEDIES.keys() == rows.keys()
    for reason, (setting, _) in REMEDIES.items():
        assert setting.removeprefix(LIMITS) in rows[reason]
        assert setting.removeprefix(LIMITS) in YAML_NAMES or LIMITS not in setting


def test_grafana_data_source_has_the_type_loki():
    [source] = yaml.safe_load((GRAFANA / "datasource.yaml").read_text())["datasources"]

    assert source["type"] == "loki"
    assert source["url"] == "http://localhost:3100"


@pytest.mark.parametrize("page", ["security.md", "single-sign-on.md"])
def test_examples_in_the_security_docs_are_valid_configurations(page):
    text = (DOCS / "operate" / page).read_text()
    numbers = itertools.count(1)
    blocks = re.findall(r"```yaml\n(.+?)```", text, re.DOTALL)
    assert blocks
    for block in blocks:
        config = re.sub(r"[0-9a-f]{4}…", lambda _: f"{next(numbers):064x}", block)
        parse_config(re.sub(r"\$\{\w+\}", "s" * 32, config))


def test_configuration_page_lists_all_loki_limits_that_have_no_effect():
    text = (DOCS / "reference/configuration.md").read_text()
    listed = re.search(r"Loki's other limits are read.*?\n\n", text, re.DOTALL).group()
    moved = {"per_tenant_override_config", "per_tenant_override_period"}

    assert {*re.findall(r"`(\w+)`", listed)} == {
        *loki_keys.tree()["limits_config"]
    } - YAML_NAMES.keys() - moved
