"""The files and commands of docs/operate/cluster-setup.md make a working cluster."""

import contextlib
import functools
import json
import os
import re
import shlex
import ssl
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
from fakes.waiting import until
from websockets.sync.client import connect

from launcher.member import PROGRAM
from launcher.minio import ACCESS_KEY, SECRET_KEY
from launcher.ports import free_port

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
    tls = ssl.create_default_context(cafile=trust)

    def checked():
        done = machines.shell(script, LOKI_CA_CERT_PATH=trust)
        return done.returncode == 0 and done.stdout

    printed = until(checked, seconds=90)
    assert "3 of 3 ingesters are ready" in printed
    assert printed.endswith("hello\n")

    machines.members[2].kill()
    with httpx.Client(
        base_url=f"https://{address}", verify=tls, trust_env=False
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
    path = tmp_path / "nginx.conf"
    path.write_text(nginx_config_of(server).replace("FOLDER", str(tmp_path)))

    command = [require("nginx"), "-t", "-e", "stderr", "-c", path, "-g", "user root;"]
    done = subprocess.run(command, capture_output=True, text=True)

    assert done.returncode == 0, done.stderr


def test_images_of_the_compose_file_name_a_version(compose):
    images = [each["image"] for each in compose["services"].values() if "image" in each]

    assert images
    assert [each for each in images if not re.search(r":\d+\.\d+", each)] == []


class Containers(Machines):
    """Runs the services of the compose file; each has a loopback address."""

    def __init__(self, folder, stack, compose):
        super().__init__(folder, stack)
        self.ports[8333] = free_port()
        self.services = compose["services"]
        self.hosts = {n: f"127.0.0.{n[-1]}" for n in self.services if "logs" in n}
        for name in ("loki-py", "overrides", "tokens"):
            config = compose["configs"][name]
            text = config.get("content") or Path(config["file"]).read_text()
            (folder / f"{name}.yaml").write_text(self.moved(text))

    def inside(self, name, text):
        """Return the text with the addresses and the volume of a service."""
        text = re.sub(
            rf"\b({'|'.join(self.services)}):(?=\d)",
            lambda found: f"{self.hosts.get(found[1], '127.0.0.1')}:",
            text.replace("$$", "$"),
        )
        text = text.replace("0.0.0.0", self.hosts.get(name, "127.0.0.1"))
        return re.sub(
            r"=(/data|/var/loki-py)", f"={self.folder}/{name}", self.moved(text)
        )

    def environment_of(self, name):
        own = self.services[name].get("environment", {})
        moved = {key: self.inside(name, value) for key, value in own.items()}
        return moved | {"AWS_EC2_METADATA_DISABLED": "true"}

    def run(self, name, entrypoint, *more, **environment):
        (self.folder / name).mkdir(exist_ok=True)
        command = [self.inside(name, each) for each in self.services[name]["command"]]
        arguments = command[command[0] == name :]
        environment |= self.environment_of(name)
        return self._spawn([entrypoint, *arguments, *more], environment)

    def run_seaweedfs(self):
        """Return the process once its health check passes."""
        # The image's entrypoint sets this variable.
        process = self.run(
            "seaweedfs", require("weed"), *self.weed, GODEBUG="fips140=on"
        )
        [_, script] = self.services["seaweedfs"]["healthcheck"]["test"]
        path = {"PATH": str(Path(require("curl")).parent)}
        command = ["/bin/sh", "-c", self.inside("seaweedfs", script)]
        environment = self.environment_of("seaweedfs") | path
        until(lambda: subprocess.call(command, env=environment) == 0, seconds=120)
        return process

    @functools.cached_property
    def weed(self):
        """Options that move SeaweedFS's other ports and its sockets."""
        parts = ("master", "volume", "filer")
        ports = [f"{part}.port{kind}" for part in parts for kind in ("", ".grpc")]
        return [f"-{name}={free_port()}" for name in (*ports, "s3.port.grpc")] + [
            f"-{part}.localSocket={self.folder}/{part}" for part in ("filer", "s3")
        ]


@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_services_of_the_compose_file_keep_lines_in_seaweedfs(compose, tmp_path):
    with contextlib.ExitStack() as stack:
        stage = Containers(tmp_path, stack, compose)
        seaweedfs, ports = stage.run_seaweedfs(), stage.ports
        peers = f"--listen-peer-urls=http://127.0.0.1:{ports[2380]}"
        stage.run("etcd", require("etcd"), peers)
        cache = f"-u nobody -l 127.0.0.1 -p {ports[11211]}"
        stage.run("memcached", require("memcached"), *cache.split())
        members = [stage.run(name, PROGRAM) for name in stage.hosts]
        server = compose["configs"]["nginx"]["content"]
        server = server.replace("listen 3100", "listen 127.0.0.1:443")
        server = re.sub(r"resolver .*| resolve\b", "", stage.inside("balancer", server))
        config, folder = nginx_config_of(server), {"FOLDER": str(tmp_path)}
        stack.enter_context(running_nginx(config, folder, tmp_path, ports[443]))
        operator = ("", "lpy_demo_operator")
        web = stack.enter_context(httpx.Client(auth=operator, trust_env=False))
        web.timeout, web.headers["X-Scope-OrgID"] = 120, "team-a"
        urls = [f"http://{host}:{ports[3100]}" for host in stage.hosts.values()]
        balancer, lines = f"http://127.0.0.1:{ports[443]}", ["one", "two", "three"]

        def succeeds(method, url, **options):
            with contextlib.suppress(httpx.ConnectError):
                return web.request(method, url, **options).is_success

        def lines_at(url):
            query = {"query": '{app="web"}', "direction": "forward"}
            response = web.get(f"{url}/loki/api/v1/query_range", params=query)
            [stream] = response.raise_for_status().json()["data"]["result"]
            return [line for _, line in stream["values"]]

        until(lambda: all(succeeds("GET", f"{u}/ready") for u in urls), seconds=120)
        push = f"{balancer}/loki/api/v1/lines?label=app=web"
        web.post(push, content="\n".join(lines)).raise_for_status()
        assert all(succeeds("POST", f"{url}/flush") for url in urls)
        assert lines_at(balancer) == lines
        unsigned = web.get(f"http://127.0.0.1:{ports[8333]}/logs", auth=None)
        assert unsigned.status_code == 403

        for process in members:
            process.kill()
            process.wait()
        seaweedfs.terminate()
        seaweedfs.wait()
        stage.run_seaweedfs()
        alone = ["common.ring.kvstore.store=inmemory", "common.replication_factor=1"]
        alone += ["chunk_store_config.chunk_cache_config.memcached_client.addresses=''"]
        options = [f"--set={each}" for each in alone]
        stage.run("logs-1", PROGRAM, *options, f"--data-dir={tmp_path}/empty")
        until(lambda: succeeds("GET", f"{urls[0]}/ready"), seconds=120)
        assert lines_at(urls[0]) == lines
