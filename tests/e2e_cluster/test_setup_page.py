"""The files and commands of docs/operate/cluster-setup.md make a working cluster."""

import contextlib
import json
import os
import re
import shlex
import subprocess
from hashlib import sha256
from pathlib import Path

import httpx
import pytest
import yaml
from fakes.certificates import Authority
from fakes.minio_server import MinioServer
from fakes.nginx_server import running_nginx
from fakes.required import require
from fakes.waiting import WAIT_S_MAX, until
from websockets.sync.client import connect

from launcher.member import PROGRAM
from launcher.minio import ACCESS_KEY, SECRET_KEY
from launcher.ports import free_port
from loki_py.client.pools import tls_context

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/operate/cluster-setup.md").read_text()
FILES = {path.name: path.read_text() for path in (ROOT / "deploy").iterdir()}
NGINX = "pid FOLDER/pid; events {{}} http {{ access_log off; {paths} {server} }}"
TEMPORARY = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


@pytest.mark.parametrize("name", FILES)
def test_page_shows_in_full_or_names_each_file(name):
    is_named = name in {"loki-py.service", "nginx.conf"}

    assert (f"deploy/{name}" if is_named else f"\n{FILES[name]}```") in PAGE


def commands_below(heading):
    return re.search(rf"## {heading}\n.*?```sh\n(.*?)```", PAGE, re.DOTALL)[1]


def variables_in(text):
    return dict(re.findall(r"^(\w+)=(.*)$", text, re.MULTILINE))


def nginx_config_of(server):
    paths = " ".join(f"{name}_temp_path FOLDER/{name};" for name in TEMPORARY)
    return NGINX.format(paths=paths, server=server)


class Machines:
    """Runs the page's files, with loopback addresses, free ports and own folders."""

    def __init__(self, folder, stack):
        self.folder, self._stack = folder, stack
        self.ports = {n: free_port() for n in (443, 2379, 2380, 3100, 9095, 11211)}
        self.members = {}

    def moved(self, text):
        text = re.sub(
            rf"\b({'|'.join(map(str, self.ports))})\b",
            lambda found: str(self.ports[int(found[1])]),
            text,
        )
        text = text.replace("10.0.0.", "127.0.0.").replace("/opt/loki-py/bin/", "")
        return text.replace("/etc/loki-py", str(self.folder))

    def shell(self, script, **environment):
        path = f"{PROGRAM.parent}:{os.environ['PATH']}"
        return subprocess.run(
            ["bash", "-euc", self.moved(script)],
            cwd=self.folder,
            env={"PATH": path, **environment},
            capture_output=True,
            text=True,
        )

    def start(self, number, bucket):
        def own(name):
            """Return a file with this machine's values, as in step 2."""
            head, _, shared = FILES[name].partition("\n\n")
            head = head.replace("logs-1", f"logs-{number}").replace(
                ".0.1", f".0.{number}"
            )
            return variables_in(self.moved(f"{head}\n{shared}"))

        home = self.folder / str(number)
        self._spawn([require("etcd")], own("etcd") | {"ETCD_DATA_DIR": f"{home}/etcd"})
        cache = f"-u nobody -l 127.0.0.{number} -p {self.ports[11211]}"
        self._spawn([require("memcached"), *cache.split()], {})
        command = self.moved(variables_in(FILES["loki-py.service"])["ExecStart"])
        self.members[number] = self._spawn(
            [PROGRAM, *shlex.split(command)[1:], f"--data-dir={home}/data"],
            own("environment") | bucket | {"AWS_EC2_METADATA_DISABLED": "true"},
        )

    def _spawn(self, command, environment):
        with (self.folder / "log").open("ab") as log:
            process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process


@pytest.fixture
def machines(tmp_path):
    with contextlib.ExitStack() as stack:
        machines = Machines(tmp_path, stack)
        minio = stack.enter_context(MinioServer(tmp_path / "minio"))
        bucket = {
            "S3_ENDPOINT": f"http://{minio.endpoint}",
            "S3_BUCKET": minio.new_bucket(),
            "S3_ACCESS_KEY": ACCESS_KEY,
            "S3_SECRET_KEY": SECRET_KEY,
        }
        for name in ("loki-py.yaml", "overrides.yaml"):
            (tmp_path / name).write_text(machines.moved(FILES[name]))
        assert machines.shell(commands_below("4. Create tokens")).returncode == 0
        for number in (1, 2, 3):
            machines.start(number, bucket)
        authority = Authority(tmp_path)
        certificate, key = authority.issue("balancer")
        machines.authority = str(authority.file)
        replacements = {
            "FOLDER": str(tmp_path),
            "listen ": "listen 127.0.0.1:",
            "/etc/ssl/logs.crt": str(certificate),
            "/etc/ssl/logs.key": str(key),
        }
        config = nginx_config_of(machines.moved(FILES["nginx.conf"]))
        with running_nginx(config, replacements, tmp_path, machines.ports[443]):
            yield machines


def test_recipe_gives_a_cluster_with_tenants_that_outlasts_a_member(machines):
    secrets = (machines.folder / "secrets.txt").read_text()
    agents, grafana, operator, _ = re.findall(r"^lpy_.*", secrets, re.MULTILINE)
    address = f"localhost:{machines.ports[443]}"
    script = commands_below("7. Check it").replace("logs.example.com", address)
    script, trust = script.replace("lpy_…", operator), machines.authority
    tls = tls_context(trust)

    def checked():
        done = machines.shell(script, LOKI_CA_CERT_PATH=trust)
        return done.returncode == 0 and done.stdout

    printed = until(checked, seconds=90)
    assert "3 of 3 ingesters are ready" in printed
    assert printed.endswith("hello\n")

    machines.members[2].kill()
    with httpx.Client(
        base_url=f"https://{address}", verify=tls, trust_env=False, timeout=WAIT_S_MAX
    ) as web:
        for number in range(3):
            path = "/loki/api/v1/lines?label=app=web"
            web.post(path, content=f"n{number}", auth=("", agents)).raise_for_status()
        query = {"query": 'count_over_time({app="web"}[1h])'}
        found = web.get("/loki/api/v1/query", params=query, auth=("", grafana)).json()
        assert found["data"]["result"][0]["value"][1] == "3"
        other = {"X-Scope-OrgID": "team-b"}
        assert web.post(path, auth=("", agents), headers=other).status_code == 403
        [refusal] = web.get("/refusals", auth=("", operator)).json()["data"]
        assert refusal["senders"][0]["token"] == "team-a-agents"
        assert refusal["senders"][0]["address"].startswith("127.0.0.1 via ")
        assert web.post("/ingester/shutdown", auth=("", operator)).status_code == 404
    tail = f"wss://a:{grafana}@{address}/loki/api/v1/tail?query=%7Bapp%3D%22web%22%7D"
    with connect(tail, ssl=tls, proxy=None) as socket:
        assert json.loads(socket.recv(30))["streams"]


@pytest.fixture(scope="module")
def compose():
    command = [require("docker-compose"), "config", "--format=json"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
    return json.loads(done.stdout)


def test_members_of_the_compose_file_have_valid_settings(compose):
    member = compose["services"]["logs-2"]
    command = [each.replace("/etc/loki-py", "deploy") for each in member["command"]]

    done = subprocess.run(
        [PROGRAM, *command, "--verify-config", "--print-config-stderr"],
        cwd=ROOT,
        env=member["environment"],
        capture_output=True,
        text=True,
    )

    assert done.returncode == 0, done.stderr
    assert "instance_id: logs-2" in done.stderr
    assert "10.0.0." not in done.stderr


def test_compose_file_has_the_hashes_of_the_tokens_that_it_names(compose):
    secrets = set(re.findall(r"lpy_demo_\w+", (ROOT / "compose.yaml").read_text()))

    tokens = yaml.safe_load(compose["configs"]["tokens"]["content"])

    assert {each["sha256"] for each in tokens} == {
        sha256(secret.encode()).hexdigest() for secret in secrets
    }


def test_nginx_accepts_the_balancer_of_the_compose_file(compose, tmp_path):
    server = compose["configs"]["nginx"]["content"].replace("$$", "$")
    server = server.replace("listen 3100", f"listen 127.0.0.1:{free_port()}")
    server = f"resolver 127.0.0.1; {server}"  # the balancer's command adds one
    path = tmp_path / "nginx.conf"
    path.write_text(nginx_config_of(server).replace("FOLDER", str(tmp_path)))

    command = [require("nginx"), "-t", "-e", "stderr", "-c", path, "-g", "user root;"]
    done = subprocess.run(command, capture_output=True, text=True)

    assert done.returncode == 0, done.stderr


def test_images_of_the_compose_file_name_a_version(compose):
    images = [each["image"] for each in compose["services"].values() if "image" in each]

    assert images
    assert [each for each in images if not re.search(r":\d+\.\d+", each)] == []
