"""The files in `recorded/` mean here what they meant to a real Loki.

`answers.json` has parts of the responses to `/config` and `/config/tenant/v1/limits`,
from Loki's main branch of August 2026. It lists a tenant's limits where they differ
from the defaults.
"""

import json
from pathlib import Path

import pytest

from loki_py.config.limits import YAML_NAMES, Limits
from loki_py.config.loader import parse_config
from loki_py.config.runtime_files import parse_runtime_files

FOLDER = Path(__file__).parent / "recorded"
ANSWERS = json.loads((FOLDER / "answers.json").read_text())


@pytest.fixture(scope="module")
def config():
    text = (FOLDER / "loki.yaml").read_text()
    return parse_config(text, environment=ANSWERS["variables"])


def test_variables_escapes_and_numbers(config):
    assert ANSWERS["settings"] == {
        "server.grpc_server_max_recv_msg_size": config.server.grpc_message_bytes_max,
        "ruler.external_labels": config.ruler.external_labels,
    }


@pytest.mark.parametrize("tenant", ["other", *ANSWERS["tenants"]])
def test_limits_of_a_tenant(config, tenant):
    texts = {
        name: (FOLDER / name).read_text() for name in ("first.yaml", "second.yaml")
    }
    recorded = ANSWERS["defaults"] | ANSWERS["tenants"].get(tenant, {})

    tenants = parse_runtime_files(texts, config.limits).tenants

    ours, lokis = tenants.get(tenant, config.limits), Limits.from_mapping(recorded)
    assert values_of(ours, recorded) == values_of(lokis, recorded)


def values_of(limits, names):
    values = {name: getattr(limits, YAML_NAMES[name]) for name in names}
    return values | {"shard_streams": dict(limits.shard_streams)}
