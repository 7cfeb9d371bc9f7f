"""What can be checked of the recipes for agents and Grafana without these programs."""

import re
import time
from pathlib import Path

import httpx
import pytest
import yaml
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData

from launcher.member import Member

DOCS = Path(__file__).parents[2] / "docs"
POD = {
    "service.name": "checkout",
    "k8s.pod.name": "checkout-7d9f8b6c5d-x2x7q",
    "k8s.pod.uid": "0" * 36,
    "k8s.pod.start_time": "2024-03-01T10:00:00Z",
    "k8s.node.name": "ip-10-0-0-1.eu-central-1.compute.internal",
    "container.image.name": "registry.example/shop/checkout",
}
RECORD = {"log.iostream": "stdout", "log.file.path": f"/var/log/pods/{'0' * 80}/0.log"}


def recipe_of(heading):
    page = (DOCS / "send/agents.md").read_text()
    return yaml.safe_load(re.search(rf"(?s)## {heading}\n.*?```yaml(.*?)```", page)[1])


def attributes_of(values):
    return [{"key": key, "value": {"string_value": values[key]}} for key in values]


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """A store with the default limits."""
    member = Member({"auth_enabled": "true"}, tmp_path_factory.mktemp("store"))
    member.start()
    yield member
    member.kill()


@pytest.mark.parametrize("line_bytes", [1, 7_000, 100_000])
def test_full_batch_of_the_collector_passes_the_default_limits(store, app, line_bytes):
    [exporter] = recipe_of("Kubernetes")["config"]["exporters"].values()
    batch, logs = exporter["sending_queue"]["batch"], LogsData()
    resource = logs.resource_logs.add(resource={"attributes": attributes_of(POD)})
    records, size = resource.scope_logs.add().log_records, 0
    while size < batch["max_size"]:
        size += records.add(
            time_unix_nano=time.time_ns(),
            body={"string_value": "x" * line_bytes},
            attributes=attributes_of(RECORD),
        ).ByteSize()

    response = httpx.post(
        f"{store.url}/otlp/v1/logs",
        content=logs.SerializeToString(),
        headers={"Content-Type": "application/x-protobuf", "X-Scope-OrgID": app},
        trust_env=False,
        timeout=None,
    )

    assert batch["sizer"] == "bytes"
    assert (response.is_success, response.content) == (True, b"")


def test_vector_reads_its_token_from_a_secret_backend():
    recipe = recipe_of("Vector")

    token = recipe["sinks"]["store"]["auth"]["token"]

    assert re.fullmatch(r"SECRET\[(\w+)\.\w+\]", token)[1] in recipe["secret"]


def test_data_source_takes_a_token_and_a_tenant_together():
    text = (DOCS / "grafana/datasource.yaml").read_text()

    uncommented = re.sub(r"# (?= *\w+:)", "", text)

    [source] = yaml.safe_load(uncommented)["datasources"]
    assert len(source) == len(re.findall(r"(?m)^  [- ] \w+:", uncommented))
    assert source["secureJsonData"].keys() == {"basicAuthPassword", "httpHeaderValue1"}
    assert source["jsonData"]["httpHeaderName1"] == "X-Scope-OrgID"
