"""`compose.yaml` gives a cluster that outlasts a member, and stops cleanly."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from containers.outages import READY_S_MAX, check_outages, wait_until_healthy
from containers.tenant import Tenant
from fakes.releases import ROOT
from fakes.required import require
from fakes.waiting import until

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(3600)]

MEMBERS = [f"loki-py-logs-{number}-1" for number in (1, 2, 3)]
BUCKET = "loki-py-seaweedfs-1"


def compose(engine, *arguments):
    command = require("docker-compose"), "--file", ROOT / "compose.yaml"
    done = engine.beside(*command, *arguments)
    assert done.returncode == 0, done.stderr[-3000:]
    return done.stdout


def up(engine):
    """Start all but Grafana. Compose waits for a health check that podman must run."""
    with ThreadPoolExecutor(1) as pool:
        starting = pool.submit(compose, engine, "up", "-d", "--no-build", "balancer")
        if engine.name == "podman":
            until(
                lambda: starting.done() or engine.is_healthy(BUCKET),
                seconds=READY_S_MAX,
            )
        starting.result()
    wait_until_healthy(engine, MEMBERS)


@pytest.fixture
def cluster(engine, images, image):
    services = json.loads(compose(engine, "config", "--format=json"))["services"]
    del services["grafana"]  # neither Debian nor conda-forge has it
    for name, service in services.items():
        if "image" in service:
            images.provide(service["image"])
        elif dockerfile := service["build"].get("dockerfile_inline"):
            images.build_inline(f"loki-py-{name}", dockerfile)
        else:
            assert service["build"]["context"] == str(ROOT)
            engine("tag", image, f"loki-py-{name}")
    up(engine)


@pytest.mark.usefixtures("cluster")
def test_two_tenants_keep_their_lines_through_outages_and_a_stop(engine, logs):
    tenants = [
        Tenant(engine, "http://127.0.0.1:3100", f"team-{n}", f"lpy_demo_team_{n}")
        for n in "ab"
    ]

    check_outages(engine, MEMBERS, tenants, logs)

    for member in MEMBERS:
        url = f"http://{engine.address_of(member)}:3100"
        Tenant(engine, url, token="lpy_demo_operator").request("/flush", "-XPOST")
    unsigned = engine.beside("curl", f"{engine.address_of(BUCKET)}:8333/logs")
    assert "AccessDenied" in unsigned.stdout
    compose(engine, "stop")
    assert engine("wait", BUCKET, *MEMBERS).split() == ["0"] * 4

    compose(engine, "down")
    for volume in ("logs-1", "logs-2", "logs-3", "etcd"):
        engine("volume", "rm", f"loki-py_{volume}")
    up(engine)
    for tenant in tenants:
        tenant.check_lines()  # from the bucket alone
