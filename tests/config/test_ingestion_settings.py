"""Loki's settings for late lines, busy streams and OTLP labels take effect."""

import pytest
from fakes.runtime_files import parse_overrides

from loki_py.base.time_units import HOUR_NS
from loki_py.config.loader import parse_config
from loki_py.config.otlp import OtlpAction, OtlpRules


@pytest.mark.parametrize(
    ("keys", "hours"),
    [
        ("", 1),
        ("max_chunk_age: 24h", 12),
        ("max_chunk_age: 24h, unordered_writes_window: 1h", 1),
        ("max_chunk_age: 24h, unordered_writes_window: 0", 0),
    ],
)
def test_unordered_writes_window_defaults_to_half_of_max_chunk_age(keys, hours):
    config = parse_config(f"ingester: {{{keys}}}")

    assert config.ingester.unordered_window_ns == hours * HOUR_NS


def test_tenant_override_of_shard_streams_inherits_the_unset_keys():
    text = "limits_config: {shard_streams: {desired_rate: 9B, logging_enabled: true}}"
    own = "{time_sharding_enabled: true, time_sharding_ignore_recent: 1h}"

    tenants = parse_overrides(
        f"overrides: {{t: {{shard_streams: {own}}}}}", parse_config(text).limits
    )

    sharding = tenants["t"].shard_streams
    assert (sharding.busy_rate_bytes, sharding.accepts_any_order) == (9, True)


@pytest.mark.parametrize(
    ("default", "own", "labels"),
    [
        ("[host.name]", {}, {"host.name"}),
        ("[]", {}, set()),
        ("[host.name]", {"ignore_defaults": True}, set()),
        (
            "[host.name]",
            {"attributes_config": [{"action": "index_label", "regex": "te.m"}]},
            {"host.name", "team"},
        ),
    ],
)
def test_distributor_config_sets_which_otlp_attributes_become_labels(
    default, own, labels
):
    key = "default_resource_attributes_as_index_labels"
    config = parse_config(f"distributor: {{otlp_config: {{{key}: {default}}}}}")
    given = OtlpRules.model_validate({"resource_attributes": own})

    rules = config.distributor.otlp_config.applied_to(given)

    names = "host.name", "service.name", "team"
    assert {n for n in names if rules.of_resource(n) is OtlpAction.LABEL} == labels
