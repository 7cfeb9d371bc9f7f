"""The chart's workloads make a store that outlasts the loss of a pod."""

import pytest
import yaml
from containers.outages import READY_S_MAX, check_outages
from containers.pods import NETWORK, Pods
from containers.tenant import Tenant
from fakes.releases import ROOT
from fakes.waiting import until
from helm.helm_program import FOLDER, rendered

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(3600)]

BUCKET = yaml.safe_load((ROOT / "compose.yaml").read_text())["services"]["seaweedfs"]
SECRETS = {
    name.removeprefix("AWS_").lower(): value
    for name, value in BUCKET["environment"].items()
}
S3 = {
    "bucket": "logs",
    "region": "us-east-1",
    "endpoint": "bucket:8333",
    "insecure": True,
    "forcePathStyle": True,
    "existingSecret": "s3",
}
CLUSTER = {
    "deploymentMode": "SimpleScalable",
    "loki": {"replicationFactor": 3, "authEnabled": True},
    "storage": {"type": "s3", "s3": S3},
    "etcd": {"enabled": True},
    "memcached": {"enabled": True},
    "gateway": {"enabled": True},
}


@pytest.fixture
def pods_of(engine, images, image, tmp_path):
    chart = yaml.safe_load((FOLDER / "Chart.yaml").read_text())
    engine("tag", image, f"loki-py:{chart['appVersion']}")

    def pods_of(values):
        return Pods(engine, images, rendered(values), tmp_path, SECRETS)

    return pods_of


def start_bucket(engine, images):
    """Run Compose's SeaweedFS, whose health check creates the bucket."""
    images.provide(BUCKET["image"])
    options = ["--detach", "--name=bucket", f"--network={NETWORK}", "--volume=/data"]
    options += [f"--env={key}={value}" for key, value in BUCKET["environment"].items()]
    engine("run", *options, BUCKET["image"], *BUCKET["command"])
    check = BUCKET["healthcheck"]["test"].replace("$$", "$")
    until(lambda: engine.attempt("exec", "bucket", "sh", "-c", check).returncode == 0)


def test_default_values_give_a_pod_that_keeps_lines_through_a_kill(engine, pods_of):
    pods = pods_of({})
    pods.start()
    until(pods.pass_probes, seconds=READY_S_MAX)
    (pod,) = pods.named("loki-py")
    tenant = Tenant(engine, f"http://{engine.address_of(pod)}:3100")
    tenant.push("web", ["line"])

    engine("kill", pod)
    engine("wait", pod)
    engine("start", pod)

    tenant.check_lines()
    assert "may be lost" not in engine.log_of(pod)


def test_two_tenants_keep_their_lines_through_outages(engine, images, pods_of, logs):
    pods = pods_of(CLUSTER)
    start_bucket(engine, images)
    pods.start()
    # It needs an API server, which tests/helm/test_chart_installed.py has.
    assert "KUBERNETES_SERVICE_HOST is not set" in pods.last_words_of("rollout")
    until(pods.pass_probes, seconds=READY_S_MAX)
    url = f"http://{engine.address_of(pods.named('gateway')[0])}:8080"
    tenants = [Tenant(engine, url, name) for name in ("team-a", "team-b")]
    writers = pods.named("write")

    check_outages(engine, writers, tenants, logs)

    for writer in writers:
        url = f"http://{engine.address_of(writer)}:3100"
        Tenant(engine, url).request("/flush", "-XPOST")
    for tenant in tenants:
        tenant.check_lines()
    engine("stop", writers[0])
    assert engine("wait", writers[0]) == "0"
