"""The defaults in the image; tests/containers/ runs the image itself."""

import asyncio
import os
from pathlib import Path

import pytest
import typer

from loki_py.api.server.health_socket import health_socket
from loki_py.base.system.image import VARIABLE
from loki_py.base.system.mounts import mount_of
from loki_py.cli.health import health
from loki_py.cli.settings import read_config
from loki_py.datadir import containers
from loki_py.errors import ConfigInvalid

FOLDERS = ["usual", "usual/data", "loki"]
NAMED = "/var/lib/docker/volumes/logs/_data", "rw - ext4"
ANONYMOUS = f"/var/lib/docker/volumes/{'0f' * 32}/_data", "rw - ext4"
READ_ONLY = "/srv/loki", "ro,relatime - ext4"
MEMORY = "/", "rw - tmpfs"
OBJECTS_KEY = "common.storage.filesystem.chunks_directory"
SEGMENT = "wal/0000000001.wal"


class Container:
    """The image's folders below a test's own, with a made-up table of mounts."""

    def __init__(self, root):
        self.root = root
        for name in ("usual", "loki", "proc/self"):
            (root / name).mkdir(parents=True)
        self.mount({"usual": NAMED})

    def mount(self, volumes):
        lines = ["1 0 0:1 / / rw - overlay overlay rw"]
        for name, (source, kind) in volumes.items():
            point = str(self.root / name).replace(" ", r"\040")
            lines.append(f"2 1 0:2 {source} {point} {kind} device rw")
        (self.root / "proc/self/mountinfo").write_text("\n".join(lines))

    def add_files(self, folder, *names):
        for name in names:
            (self.root / folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / folder / name).touch()

    def add_store(self, folder, *data):
        marks = [f"{name}/volume-{'0' * 26}" for name in ("wal", "blocks", "chunks")]
        self.add_files(folder, "lock", "chunks/@compactor/round.json", *marks, *data)

    def directory(self, *assignments, like_loki=False):
        config = config_of(*assignments, like_loki=like_loki)
        return str(Path(config.common.path_prefix).relative_to(self.root))


def config_of(*assignments, like_loki=False):
    return read_config(None, {}, (), assignments, like_loki=like_loki)[0]


@pytest.fixture
def container(tmp_path, monkeypatch):
    container = Container(tmp_path)
    monkeypatch.chdir(tmp_path / "usual")
    monkeypatch.setenv(VARIABLE, ":".join(str(tmp_path / name) for name in FOLDERS))
    monkeypatch.setattr(containers, "mount_of", lambda path: mount_of(path, tmp_path))
    return container


def test_defaults_outside_the_image_are_loopback_and_a_relative_folder():
    config = config_of()

    assert config.common.path_prefix == "./data"
    assert config.server.http_listen_address == "127.0.0.1"
    assert not config.server.model_fields_set


@pytest.mark.usefixtures("container")
@pytest.mark.parametrize(
    ("assignment", "addresses"),
    [
        ("auth_enabled=true", ("0.0.0.0", "0.0.0.0")),
        ("server.http_listen_address=127.0.0.1", ("127.0.0.1", "127.0.0.1")),
        ("server.grpc_listen_address=127.0.0.1", ("0.0.0.0", "127.0.0.1")),
    ],
)
def test_image_listens_everywhere_unless_a_setting_narrows_that(assignment, addresses):
    server = config_of(assignment).server

    assert (server.http_listen_address, server.grpc_listen_address) == addresses


@pytest.mark.parametrize("like_loki", [False, True])
@pytest.mark.parametrize("data", [SEGMENT, "blocks/1.blocks", "chunks/fake/packs/1"])
@pytest.mark.parametrize("folder", FOLDERS)
def test_data_is_found_beside_empty_stores(container, folder, data, like_loki):
    for each in FOLDERS:
        container.add_store(each)
    container.add_store(folder, data)

    assert container.directory(like_loki=like_loki) == folder


def test_store_whose_folders_are_elsewhere_is_found(container):
    container.add_files("usual/data", "lock")
    container.add_files("usual", SEGMENT, "blocks/1.blocks")

    assert container.directory() == "usual/data"


def test_store_below_another_working_directory_is_found(container, monkeypatch):
    container.add_store("own/data", SEGMENT)
    monkeypatch.chdir(container.root / "own")

    assert container.directory() == "own/data"


def test_two_stores_are_refused_until_one_is_chosen(container):
    container.add_store("usual", SEGMENT)
    container.add_store("loki", SEGMENT)

    with pytest.raises(ConfigInvalid, match=r"/usual and .*/loki each .* --data-dir"):
        container.directory()
    assert container.directory(f"common.path_prefix={container.root}/loki") == "loki"


@pytest.mark.parametrize(
    ("volumes", "ours", "lokis"),
    [
        ({"usual": NAMED}, "usual", "usual"),
        ({"usual": ANONYMOUS}, "usual", "usual"),
        ({"usual": ANONYMOUS, "loki": NAMED}, "loki", "loki"),
        ({"usual": NAMED, "loki": NAMED}, "usual", "loki"),
        ({"usual": NAMED, "loki": READ_ONLY}, "usual", "usual"),
        ({"usual": NAMED, "loki": MEMORY}, "usual", "usual"),
    ],
)
def test_new_store_goes_to_a_lasting_volume(container, volumes, ours, lokis):
    container.mount(volumes)

    assert container.directory() == ours
    assert container.directory(like_loki=True) == lokis


@pytest.mark.parametrize(
    ("closed", "chosen"), [("data", "usual/data"), ("loki", "usual")]
)
def test_closed_folder_on_a_volume_is_not_taken_for_empty(
    container, monkeypatch, closed, chosen
):
    (container.root / "usual/data").mkdir()
    monkeypatch.setattr(os, "access", lambda path, _: Path(path).name != closed)

    assert container.directory() == chosen


@pytest.mark.parametrize("wal", ["loki", "loki/wal"])
def test_store_on_the_volume_of_its_wal_needs_its_setting(container, wal):
    container.mount({"usual": ANONYMOUS, "loki": NAMED})
    container.add_files(f"{wal}/loki-py", "installation", "chunks/fake/packs/1")
    setting = f"ingester.wal.dir={container.root / wal}"

    with pytest.raises(ConfigInvalid, match=f"/{wal}/loki-py has a store's data"):
        container.directory(like_loki=True)
    assert container.directory(setting, like_loki=True) == f"{wal}/loki-py"


@pytest.mark.parametrize("like_loki", [False, True])
@pytest.mark.parametrize("folder", ["loki", "usual/data"])
def test_volume_with_only_the_objects_is_found(container, folder, like_loki):
    container.mount({"usual": ANONYMOUS, f"{folder}/chunks": NAMED})
    container.add_files(f"{folder}/chunks", f"volume-{'0' * 26}", "fake/packs/1")
    named = f"{OBJECTS_KEY}={container.root / folder}/chunks"

    assert container.directory(like_loki=like_loki) == folder
    assert container.directory(named, like_loki=like_loki) == "usual"


def test_members_do_not_use_the_volume_that_they_share(container):
    container.mount({"usual": ANONYMOUS, "loki": NAMED})
    ring = "common.ring.kvstore={store: etcd, etcd: {endpoints: ['127.0.0.1:1']}}"
    shared = f"{OBJECTS_KEY}={container.root}/loki/chunks"

    assert container.directory(ring, shared, like_loki=True) == "usual"


def test_files_of_loki_are_left_for_an_import(container):
    container.mount({"usual": ANONYMOUS, "loki": NAMED})
    container.add_files("loki", "wal/00000001", "chunks/fake/chunk")

    assert container.directory() == "usual"


def test_lokis_volume_for_the_wal_still_gets_all_data(container):
    wal = f"ingester.wal.dir={container.root}/wal"

    assert container.directory(wal, like_loki=True) == "wal/loki-py"


@pytest.mark.parametrize(
    ("volumes", "risks"),
    [
        ({"usual": NAMED, "my wal": NAMED}, {}),
        ({"usual": NAMED}, {"my wal": "it is outside of any volume"}),
        (
            {"usual": ANONYMOUS, "my wal": MEMORY},
            {"usual": "its volume has no name", "my wal": "it is in memory"},
        ),
    ],
)
def test_folders_that_end_with_the_container_are_named(container, volumes, risks):
    container.mount(volumes)
    config = config_of(f"ingester.wal.dir={container.root}/my wal")

    found = containers.folders_at_risk(config)

    assert {folder.name: risk for folder, risk in found} == risks


@pytest.mark.usefixtures("container")
async def test_health_gives_the_readiness_of_the_containers_server(capsys):
    reasons = [None, "replaying the WAL"]

    async with health_socket(reasons.pop):
        with pytest.raises(typer.Exit):
            await asyncio.to_thread(health)
        await asyncio.to_thread(health)

    assert capsys.readouterr() == ("ready\n", "loki-py: not ready: replaying the WAL\n")
