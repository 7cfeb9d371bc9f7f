"""Relabelling: each action as Prometheus's documentation describes it."""

import pytest

from loki_py.config.ruler_schema import RelabelConfig
from loki_py.errors import ConfigInvalid
from loki_py.ruler.relabel import relabelled

LABELS = (("app", "Shop"), ("env", "prod"), ("same", "prod"))


def after(*steps):
    found = relabelled(LABELS, [RelabelConfig.model_validate(step) for step in steps])
    return found if found is None else dict(found)


@pytest.mark.parametrize(
    ("step", "changes"),
    [
        ({"target_label": "new", "replacement": "x"}, {"new": "x"}),
        (
            {
                "source_labels": ["app", "env"],
                "separator": "/",
                "regex": "(.+)/(?P<env>.+)",
                "target_label": "new",
                "replacement": "${env}-$1",
            },
            {"new": "prod-Shop"},
        ),
        ({"source_labels": ["app"], "regex": "Sho", "target_label": "env"}, {}),
        ({"target_label": "env", "replacement": ""}, {"env": None}),
        ({"target_label": "a-b", "replacement": "x"}, {}),
        (
            {"source_labels": ["app"], "target_label": "app", "action": "lowercase"},
            {"app": "shop"},
        ),
        (
            {"source_labels": ["app"], "target_label": "app", "action": "Uppercase"},
            {"app": "SHOP"},
        ),
        (
            {"regex": "e(.*)", "replacement": "x_$1", "action": "labelmap"},
            {"x_nv": "prod"},
        ),
        ({"regex": "e.*", "action": "labeldrop"}, {"env": None}),
        ({"regex": "a.*", "action": "labelkeep"}, {"env": None, "same": None}),
        (
            {
                "source_labels": ["env"],
                "modulus": 1,
                "target_label": "shard",
                "action": "hashmod",
            },
            {"shard": "0"},
        ),
    ],
)
def test_relabel_action_adds_changes_or_removes_labels(step, changes):
    expected = {**dict(LABELS), **changes}

    assert after(step) == {name: text for name, text in expected.items() if text}


@pytest.mark.parametrize(
    ("step", "is_kept"),
    [
        ({"source_labels": ["env"], "regex": "prod", "action": "keep"}, True),
        ({"source_labels": ["env"], "regex": "pro", "action": "keep"}, False),
        ({"source_labels": ["env"], "regex": "prod", "action": "drop"}, False),
        ({"source_labels": ["env"], "regex": "pro", "action": "drop"}, True),
        (
            {"source_labels": ["env"], "target_label": "same", "action": "keepequal"},
            True,
        ),
        (
            {"source_labels": ["env"], "target_label": "same", "action": "dropequal"},
            False,
        ),
    ],
)
def test_keep_and_drop_actions_filter_label_sets(step, is_kept):
    assert (after(step) is not None) == is_kept


def test_invalid_regex_is_reported():
    with pytest.raises(ConfigInvalid, match="relabel_configs: error parsing regexp"):
        after({"source_labels": ["env"], "regex": "("})
