"""Readings of a file that depend on the disk, or on what earlier releases accepted."""

import os
import subprocess

import pytest

from launcher.member import PROGRAM
from loki_py.cli.settings import read_config
from loki_py.errors import ConfigInvalid

LOKIS = "schema_config: {configs: [{object_store: filesystem}]}\n"
WAL = "ingester: {wal: {dir: volume}}\n"


@pytest.fixture
def read(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def read(text, **how):
        (tmp_path / "loki.yaml").write_text(text)
        config, notes = read_config(tmp_path / "loki.yaml", {}, (), (), **how)
        return config, dict(notes)

    return read


@pytest.mark.parametrize(
    ("text", "existing", "folder"),
    [
        (LOKIS + WAL, [], "volume/loki-py/blocks"),
        (LOKIS + WAL + "common: {path_prefix: cache}", [], "volume/loki-py/blocks"),
        (LOKIS + WAL + "common: {path_prefix: .}", [], "./blocks"),
        (LOKIS + WAL, ["data/blocks"], "./data/blocks"),
        (LOKIS + "ingester: {wal: {dir: volume}, block_dir: own}", [], "own"),
        (LOKIS + WAL, ["data/blocks", "data/is-backup"], "volume/loki-py/blocks"),
        (LOKIS + WAL + "target: querier", [], "./data/blocks"),
        (LOKIS, [], "./data/blocks"),
        (WAL, [], "./data/blocks"),
        (WAL, ["data/blocks", "volume/loki-py/blocks"], "volume/loki-py/blocks"),
    ],
)
def test_block_files_follow_lokis_wal_unless_they_exist_elsewhere(
    read, tmp_path, text, existing, folder
):
    for name in existing:
        (tmp_path / name).mkdir(parents=True)

    assert read(text)[0].block_directory == folder


@pytest.mark.parametrize(
    ("text", "existing", "folder"),
    [
        (LOKIS + WAL, [], "volume/loki-py"),
        (LOKIS + WAL + "common: {path_prefix: cache}", [], "cache"),
        (LOKIS + WAL, ["data/installation"], "./data"),
        (LOKIS + WAL, ["data/chunks"], "./data"),
        (LOKIS + WAL, ["data/blocks", "volume/loki-py/installation"], "volume/loki-py"),
        (LOKIS + WAL, ["data/is-backup", "volume/loki-py/installation"], "./data"),
    ],
)
def test_data_directory_follows_lokis_wal_unless_one_is_named_or_used(
    read, tmp_path, text, existing, folder
):
    for name in existing:
        (tmp_path / name).mkdir(parents=True)

    assert read(text)[0].common.path_prefix == folder


@pytest.mark.parametrize("common", ["", "common: {path_prefix: data}"])
def test_block_files_are_not_left_behind_in_silence(read, tmp_path, common):
    for name in (
        "data/blocks/1-a.blocks",
        "volume/loki-py/blocks",
        "volume/loki-py/installation",
    ):
        (tmp_path / name).mkdir(parents=True)

    with pytest.raises(ConfigInvalid, match="data/blocks has block files"):
        read(LOKIS + WAL + common)


def test_lokis_command_line_alone_makes_block_files_follow_the_wal(read):
    assert read(WAL, like_loki=True)[0].block_directory == "volume/loki-py/blocks"


def test_block_files_outside_the_wals_volume_get_advice(read, tmp_path):
    (tmp_path / "data" / "blocks").mkdir(parents=True)

    assert "set ingester.block_dir" in read(LOKIS + WAL)[1]["ingester.wal.dir"]


def retained(selector):
    rules = f"  retention_stream:\n  - period: 9d\n    selector: {selector}"
    return f"limits_config:\n{rules}"


def test_escapes_are_one_character_each(read):
    config, notes = read(retained(r"""'{a=~"x\\\\.y"}'"""), expand_env=True)

    assert config.limits.retention_stream[0].selector == r'{a=~"x\\.y"}'
    assert config.limits.is_reread
    assert "(line 4)" in notes["config.expand-env"]


@pytest.mark.slow
@pytest.mark.parametrize("command", [["serve", "--verify-config"], ["verify"]])
def test_escapes_are_reported_at_any_log_level(tmp_path, command):
    (tmp_path / "loki.yaml").write_text(
        "server: {log_level: error}\n"
        "ruler: {alertmanager_client: {basic_auth_password: pa$$w0rd}}"
    )
    arguments = PROGRAM, *command, "--config=loki.yaml", "--config.expand-env"

    done = subprocess.run(arguments, cwd=tmp_path, capture_output=True, text=True)

    assert "(line 2) are one character each" in done.stderr
    assert "w0rd" not in done.stderr


def test_error_in_a_file_with_escapes_names_their_lines(read):
    with pytest.raises(ConfigInvalid, match=r"selector.*\(line 4\) are one character"):
        read(retained(r"""'{a=~"x\\.y"}'"""), expand_env=True)


def test_empty_path_prefix_is_the_default_unless_the_root_has_data(read, monkeypatch):
    text = 'common: {path_prefix: ""}'
    monkeypatch.setattr(os.path, "exists", lambda _: False)
    assert read(text)[0].wal_directory == "./data/wal"

    monkeypatch.setattr(os.path, "exists", lambda path: path == "/blocks")
    assert read(text)[0].wal_directory == "/wal"


def test_cluster_without_a_replication_factor_has_lokis(read):
    ring = "common: {ring: {kvstore: {store: etcd, etcd: {endpoints: ['a:1']}}}}"

    assert read(LOKIS + ring)[0].common.replication_factor == 3
