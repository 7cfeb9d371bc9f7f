"""The client installs alone, beside old libraries, and beside the server."""

import shutil
import subprocess
import sys
import tomllib
from importlib.metadata import version
from pathlib import Path
from zipfile import ZipFile

import pytest

from launcher.install import other_python

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "python-client/pyproject.toml").read_text())["project"]
INSTALLED_BYTES_MAX = 10_000_000
APPLICATION = """
import asyncio, logging, sys
from {package} import Client, LokiHandler, RequestFailed

handler = LokiHandler(sys.argv[1], dict(app="light"))
logging.basicConfig(handlers=[handler], format="%(message)s")
logging.warning("sent")
handler.flush()
client, query = Client(sys.argv[1]), '{{app="light"}}'

async def follow():
    async with client.tail(query) as tail:
        async for entry in tail:
            return entry.line

try:
    client.query("wrong")
except RequestFailed as error:
    print(client.query(query).lines[0], asyncio.run(follow()), error.status)
"""
TABLES = """
from {package} import FlightClient
table = client.query(query, limit=1).to_arrow()
print(client.push_table(table, labels=["app"]))
"""
COMPILE = """
import compileall, {package}
print(compileall.compile_dir(*{package}.__path__, quiet=1))
"""
WITHOUT_ARROW = """
from {package} import *
for use in ("client.query(query).to_arrow()", "from {package} import FlightClient"):
    try:
        exec(use)
    except ModuleNotFoundError as error:
        print("[arrow]" in error.__notes__[0])
"""


def run(*command, cwd=None):
    done = subprocess.run(command, cwd=cwd, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def pip(*arguments):
    return run(sys.executable, "-m", "pip", "--disable-pip-version-check", *arguments)


class Environment:
    def __init__(self, folder, python=sys.executable):
        run(python, "-m", "venv", "--without-pip", folder)
        self.folder, self._python = folder, folder / "bin/python"

    def pip(self, *arguments):
        return pip("--python", self._python, *arguments)

    def run(self, code, url="", package="loki_py.client"):
        return run(self._python, "-I", "-c", code.format(package=package), url)


@pytest.fixture
def environment(tmp_path):
    return Environment(tmp_path / "venv")


@pytest.fixture(scope="module")
def wheels(tmp_path_factory):
    """The wheels of the server and of the client."""
    folder = tmp_path_factory.mktemp("wheels")
    options = "--no-deps", "--no-build-isolation", "--wheel-dir", folder
    pip("wheel", *options, ROOT, ROOT / "python-client")
    return sorted(folder.glob("*.whl"))


def test_client_from_a_git_url_is_small_and_has_both_names(
    environment, fresh_server, tmp_path
):
    checkout = tmp_path / "checkout"
    for name in ("loki_py/client", "python-client"):
        shutil.copytree(ROOT / name, checkout / name)
    for name in ("loki_py/errors.py", "pyproject.toml", "LICENSE"):
        shutil.copy(ROOT / name, checkout / name)
    git = "git", "-c", "user.name=test", "-c", "user.email=test@localhost"
    for arguments in (["init"], ["add", "."], ["commit", "--message=all"]):
        run(*git, *arguments, cwd=checkout)

    url = f"git+{checkout.as_uri()}#subdirectory=python-client"
    environment.pip("install", url)

    files = (environment.folder / "lib").rglob("*")
    assert sum(each.stat().st_size for each in files) < INSTALLED_BYTES_MAX
    installed = environment.pip("list", "--format=freeze").split()
    assert (installed[0], len(installed)) == (
        f"loki-py-client=={version('loki-py')}",
        4,
    )
    for package in ("loki_py_client", "loki_py.client"):
        output = environment.run(APPLICATION + WITHOUT_ARROW, fresh_server.url, package)
        assert output == "sent sent 400\nTrue\nTrue"


@pytest.mark.nightly
def test_wheel_works_with_its_lowest_bounds_beside_old_numpy_and_protobuf(
    tmp_path, wheels, fresh_server
):
    oldest = other_python(PROJECT["requires-python"].removeprefix(">="))
    environment = Environment(tmp_path / "venv", oldest)
    wanted = PROJECT["dependencies"] + PROJECT["optional-dependencies"]["arrow"]
    old = "numpy<2", "protobuf<4", *(each.replace(">=", "==") for each in wanted)

    environment.pip("install", "--no-compile", f"{wheels[1]}[arrow]", *old)

    assert environment.run(APPLICATION + TABLES, fresh_server.url) == "sent sent 400\n1"
    assert environment.run(COMPILE, package="loki_py_client") == "True"


@pytest.mark.parametrize(
    ("removed", "left"),
    [("loki-py", "loki_py_client"), ("loki-py-client", "loki_py.client")],
)
def test_either_wheel_can_be_removed_from_beside_the_other(
    environment, wheels, removed, left
):
    with ZipFile(wheels[0]) as server, ZipFile(wheels[1]) as client:
        assert not {*server.namelist()} & {*client.namelist()}
    module = "from {package} import Entry; print(Entry.__module__)"
    environment.pip("install", "--no-deps", "--no-compile", *wheels)
    for package in ("loki_py_client", "loki_py.client"):
        assert environment.run(module, package=package) == f"{package}.entries"

    environment.pip("uninstall", "--yes", removed)

    assert environment.run(module) == f"{left}.entries"
