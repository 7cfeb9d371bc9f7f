"""The image keeps its lines, its ports and its health check, with any arguments."""

import json
import os
import time

import pytest
from containers.tenant import Tenant
from fakes.certificates import Authority
from fakes.releases import ROOT, extract
from fakes.waiting import until

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(3600)]

NAME = "store"
VOLUME = "--volume=logs:/var/loki-py"
CONFINED = (
    "--read-only", "--cap-drop=ALL", "--security-opt=no-new-privileges",
    "--memory=512m", "--memory-swap=512m",
)  # fmt: skip
OWN_ARGUMENTS = "serve", "--set=auth_enabled=true"
LOKIS_ARGUMENTS = ("-config.file=/etc/loki/local-config.yaml",)
OPEN_ARGUMENTS = "serve", "--set=server.http_listen_address=0.0.0.0"
AT_RISK = "data may be lost with this container"


@pytest.fixture(scope="module")
def old_image(images, tmp_path_factory):
    """Return the last image whose data directory depended on its arguments."""
    checkout = tmp_path_factory.mktemp("old")
    extract("fefeb418", checkout)
    return images.build_store("loki-py-old", checkout)


@pytest.fixture
def tenant(engine):
    return Tenant(engine, "http://127.0.0.1:3100")


def start(engine, *arguments, port=3100):
    """Replace the store's container, and wait until the new one is healthy."""

    def is_healthy():
        assert engine.inspect(NAME)["State"]["Running"], engine.log_of(NAME)
        return engine.is_healthy(NAME)

    engine.attempt("rm", "--volumes", NAME)
    options = [f"--name={NAME}", f"--publish=127.0.0.1:3100:{port}"]
    engine("run", "--detach", "--health-interval=2s", *options, *arguments)
    until(is_healthy)


def stop(engine):
    engine("stop", NAME)
    assert engine("wait", NAME) == "0"


def refusal_of(engine, *arguments):
    engine("run", "--detach", "--name=refused", *arguments)
    until(lambda: not engine.inspect("refused")["State"]["Running"])
    assert engine("wait", "refused") != "0"
    return engine.log_of("refused")


def test_confined_store_keeps_lines_through_a_stop_and_a_kill(
    engine, image, tenant, logs
):
    def push(phase):
        for name, lines in logs.items():
            tenant.push(f"{name}-{phase}", lines)

    start(engine, *CONFINED, VOLUME, image)
    assert engine("exec", NAME, "id", "-u") == "10001"
    for phase in ("flushed", "merged"):
        push(phase)
        tenant.request("/flush", "-XPOST")
    engine("exec", NAME, "loki-py", "compact")
    push("stopped")
    stop(engine)
    start(engine, *CONFINED, VOLUME, image)
    push("killed")
    engine("kill", NAME)
    engine("wait", NAME)
    start(engine, *CONFINED, VOLUME, image)

    tenant.check_lines()
    assert "tenants: 1," in engine("exec", NAME, "loki-py", "verify")
    assert AT_RISK not in engine.log_of(NAME)


def test_any_arguments_give_the_same_store_on_reachable_ports(engine, image, tenant):
    for arguments in ((), OWN_ARGUMENTS, LOKIS_ARGUMENTS, ("-log.level=warn",)):
        start(engine, *CONFINED, VOLUME, image, *arguments)
        tenant.push("web", [repr(arguments)])

        tenant.check_lines()
        for port in (4317, 9095):
            device = f"/dev/tcp/{engine.address_of(NAME)}/{port}"
            assert engine.beside("bash", "-c", f": > {device}").returncode == 0
        stop(engine)


@pytest.mark.parametrize(
    ("volume", "arguments"),
    [(VOLUME, ()), (VOLUME, OPEN_ARGUMENTS), ("--volume=logs:/loki", LOKIS_ARGUMENTS)],
    ids=["default", "own", "lokis"],
)
def test_upgrade_finds_the_lines_of_the_old_image(
    engine, image, old_image, tenant, volume, arguments
):
    start(engine, *CONFINED, volume, old_image, *arguments)
    tenant.push("web", ["flushed"])
    tenant.request("/flush", "-XPOST")
    tenant.push("web", ["not flushed"])

    for new_arguments in (arguments, OWN_ARGUMENTS):
        stop(engine)
        start(engine, *CONFINED, volume, image, *new_arguments)
        tenant.push("web", ["new"])
        tenant.check_lines()


def test_upgrade_finds_a_volume_with_only_the_objects(
    engine, image, old_image, tenant, tmp_path
):
    os.chown(tmp_path, 10001, 10001)
    mount = f"--volume={tmp_path}:/loki/chunks"
    start(engine, mount, old_image, *LOKIS_ARGUMENTS)
    tenant.push("web", ["flushed"])
    tenant.request("/flush", "-XPOST")
    stop(engine)

    start(engine, mount, image, *LOKIS_ARGUMENTS)

    tenant.check_lines()
    assert AT_RISK in engine.log_of(NAME)


def test_start_names_both_stores_of_the_old_image(engine, image, old_image, tenant):
    other = Tenant(engine, tenant.url)
    for owner, arguments in ((other, ()), (tenant, OPEN_ARGUMENTS)):
        start(engine, VOLUME, old_image, *arguments)
        owner.push("web", [repr(arguments)])
        stop(engine)

    assert "/var/loki-py and /var/loki-py/data" in refusal_of(engine, VOLUME, image)

    start(engine, VOLUME, image, "serve", "--data-dir=/var/loki-py/data")
    tenant.check_lines()
    assert "another folder has a store's data" in engine.log_of(NAME)


@pytest.mark.parametrize("arguments", [(), LOKIS_ARGUMENTS], ids=["default", "lokis"])
def test_new_store_uses_a_volume_at_lokis_folder(engine, image, tenant, arguments):
    for _ in range(2):
        start(engine, "--volume=logs:/loki", image, *arguments)
        tenant.push("web", ["line"])

        tenant.check_lines()
        assert AT_RISK not in engine.log_of(NAME)
        stop(engine)


@pytest.mark.parametrize(
    ("options", "arguments", "warning"),
    [
        ([], [], 'folder=/var/loki-py reason="its volume has no name"'),
        ([VOLUME], ["--data-dir=/loki"], 'folder=/loki reason="it is outside'),
        ([VOLUME], ["--set=ingester.wal.dir=/dev/shm/wal"], 'wal reason="it is in mem'),
    ],
)
def test_data_outside_a_volume_gets_a_warning(
    engine, image, options, arguments, warning
):
    start(engine, *options, image, "serve", "--set=server.log_level=error", *arguments)

    (line,) = [each for each in engine.log_of(NAME).splitlines() if AT_RISK in each]
    assert warning in line


def test_folder_of_root_is_refused_with_a_remedy_that_works(
    engine, image, tenant, tmp_path
):
    tmp_path.chmod(0o755)
    mount = f"--volume={tmp_path}:/var/loki-py"

    refusal = refusal_of(engine, mount, image)

    assert "user 10001:10001, but /var/loki-py belongs to 0:0" in refusal
    assert "chown -R 10001:10001" in refusal
    os.chown(tmp_path, 10001, 10001)
    start(engine, mount, image)
    tenant.push("web", ["line"])
    tenant.check_lines()


@pytest.mark.parametrize("closed", ["data", "settings.yaml"])
def test_unreadable_store_or_settings_stop_the_start(engine, image, tmp_path, closed):
    os.chown(tmp_path, 10001, 10001)
    (tmp_path / "data").mkdir()
    (tmp_path / "settings.yaml").touch()
    (tmp_path / closed).chmod(0o700)
    mount = f"--volume={tmp_path}:/var/loki-py"

    refusal = refusal_of(engine, mount, image, "-config.file=settings.yaml")

    assert f"user 10001:10001, but /var/loki-py/{closed} belongs to 0:0" in refusal


def test_backup_needs_a_volume_and_a_store_starts_on_it(
    engine, image, tenant, tmp_path
):
    os.chown(tmp_path, 10001, 10001)
    start(engine, VOLUME, f"--volume={tmp_path}:/backup", image)
    tenant.push("web", ["line"])
    backup = "exec", NAME, "loki-py", "backup"

    assert "may be lost" in engine.attempt(*backup, "/tmp/backup").stderr
    assert "may be lost" not in engine.attempt(*backup, "/backup").stderr
    stop(engine)
    start(engine, f"--volume={tmp_path}:/var/loki-py", image)
    tenant.check_lines()


def test_health_check_passes_on_another_port_with_mutual_tls(engine, image, tmp_path):
    authority = Authority(tmp_path)
    certificate, key = authority.issue("store")
    tmp_path.chmod(0o755)
    tls = {
        "cert_file": "/tls/store.crt",
        "key_file": "/tls/store.key",
        "client_ca_file": "/tls/authority.pem",
        "client_auth_type": "RequireAndVerifyClientCert",
    }
    settings = "--http-port=8443", f"--set=server.http_tls_config={json.dumps(tls)}"

    mount = f"--volume={tmp_path}:/tls:ro"
    start(engine, *CONFINED, mount, image, "serve", *settings, port=8443)

    client = "--cacert", authority.file, "--cert", certificate, "--key", key
    tenant = Tenant(engine, "https://localhost:3100")
    assert tenant.request("/ready", *client) == "ready\n"


def test_health_check_ignores_a_ready_store_in_the_same_network(engine, image):
    start(engine, image)
    without_etcd = (
        "--set=common.ring.kvstore={store: etcd, etcd: {endpoints: ['127.0.0.1:1']}}",
        "--set=common.storage.filesystem.chunks_directory=/loki",
        "--set=common.instance_addr=127.0.0.1",
        "--http-port=3200",
        "--grpc-port=9096",
    )
    beside = "--detach", "--name=waiting", f"--network=container:{NAME}"
    engine("run", *beside, image, "serve", *without_etcd)
    until(lambda: "msg=listening" in engine.log_of("waiting"))

    check = engine.attempt("exec", "waiting", "loki-py", "-health")

    assert (check.returncode, "not ready" in check.stderr) == (1, True)


def test_query_beyond_the_memory_costs_a_worker_and_no_line(engine, image, tenant):
    def kills():
        files = "/sys/fs/cgroup/memory.events /sys/fs/cgroup/memory/memory.oom_control"
        found = engine("exec", NAME, "sh", "-c", f"cat {files} | grep -w oom_kill")
        return int(found.split()[1])

    # With its default limits, the store would refuse the query.
    limits = "querier.memory_ceiling=16GB", "limits_config.max_query_series=5000"
    settings = [f"--set={each}" for each in limits]
    start(engine, *CONFINED, VOLUME, image, "serve", "--workers=2", *settings)
    tenant.push("web", [f"n={number}" for number in range(990)])
    tenant.check_lines()
    assert kills() == 0

    query = 'query=count_over_time({app="web"} | logfmt [3h])'
    now_s = int(time.time())
    path = f"/loki/api/v1/query_range?start={now_s}&end={now_s + 10_000}&step=1"
    done = tenant.attempt(path, "--data-urlencode", query)

    assert kills() > 0, done.stderr + done.stdout[:500]
    assert done.returncode != 0
    tenant.push("web", ["afterwards"])
    tenant.check_lines()
    assert "worker_ended" in tenant.request("/status")
    stop(engine)


USE_LIBRARIES = """
import importlib, pkgutil, boto3, loki_py
import clickhouse_connect, mcp, pyiceberg.manifest
for module in pkgutil.walk_packages(loki_py.__path__, "loki_py."):
    if not module.name.endswith("__main__"):
        importlib.import_module(module.name)
session = boto3.Session("key", "secret", region_name="us-east-1")
for service in session.get_available_services():
    session.client(service, endpoint_url="http://127.0.0.1:1")
    print(service)
"""


def test_pruned_image_with_extras_has_what_the_program_loads(engine, images, image):
    full = images.build_store("loki-py-extras", ROOT, "lake,mcp")
    options = "--network=none", "--env=AWS_EC2_METADATA_DISABLED=true"

    plain = "run", *options, "--entrypoint=python", image, "-c"
    engine(*plain, "import authlib, google.auth, obstore, redis")
    assert engine("run", *options, image, "sql", "SELECT 7 AS n").split() == ["n", "7"]
    assert "No module named" in engine.attempt(*plain, "import pyiceberg").stderr
    services = engine("run", *options, "--entrypoint=python", full, "-c", USE_LIBRARIES)

    assert services.split() == ["s3", "signin", "sqs", "sso", "sso-oidc", "sts"]
