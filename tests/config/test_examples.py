"""The example files are valid, and the full example lists every key."""

from pathlib import Path

import pytest
import yaml
from fakes.runtime_files import parse_overrides

from loki_py.config.limits import Limits
from loki_py.config.loader import known_keys, parse_config
from loki_py.config.schema import Config

FOLDER = Path(__file__).parents[2] / "config"
LIMITS = "limits_config."


def test_full_example_contains_only_default_values():
    config = parse_config((FOLDER / "loki-py.yaml").read_text())

    assert config.model_dump() == Config().model_dump()


def test_full_example_lists_every_key_except_limits():
    document = yaml.safe_load((FOLDER / "loki-py.yaml").read_text())

    for key in known_keys():
        value = document
        for part in () if key.startswith(LIMITS) else key.split("."):
            assert part in value, key
            value = value[part]


@pytest.mark.parametrize("name", ["tenants.yaml"])
def test_multi_tenant_example_is_valid(name):
    config = parse_config((FOLDER / name).read_text(), environment={})

    assert config.auth_enabled
    assert config.common.path_prefix == "/var/lib/loki-py"


def test_overrides_example_is_valid():
    tenants = parse_overrides((FOLDER / "overrides.yaml").read_text(), Limits())

    assert tenants["team-a"].ingestion_rate_bytes == 50 << 20
