"""A single process notices a folder that is not the one it has used."""

import itertools
import shutil

import pytest

from loki_py.backup.command import back_up_store
from loki_py.config.loader import parse_config
from loki_py.datadir.volumes import Volumes
from loki_py.errors import ConfigInvalid

IDS = (f"{number:026}" for number in itertools.count(1))


def config_of(data, *assignments):
    return parse_config("", assignments=[f"common.path_prefix={data}", *assignments])


def start(data, *assignments):
    return Volumes(config_of(data, *assignments)).open(next(IDS))


def replace_volume(data, name, kind):
    """Put an empty folder or another store's in its place; return where it went."""
    (data / name).rename(unmounted := data.with_name("unmounted"))
    if kind == "foreign":
        start(other := data.with_name("other"))
        (other / name).rename(data / name)
    return unmounted


@pytest.fixture
def data(tmp_path):
    assert start(tmp_path / "data") == []
    return tmp_path / "data"


@pytest.mark.parametrize("kind", ["empty", "foreign"])
@pytest.mark.parametrize("name", ["wal", "blocks"])
def test_missing_local_volume_is_reported_until_it_is_back(data, name, kind):
    unmounted = replace_volume(data, name, kind)

    for _ in range(2):
        [record] = start(data)
        assert record.problem.startswith(f"{data / name} is empty")
        Volumes(config_of(data)).close(is_flushed=True)

    shutil.rmtree(data / name)
    unmounted.rename(data / name)
    assert start(data) == []


@pytest.mark.parametrize(
    ("segment", "is_flushed", "missing_count"),
    [(False, True, 0), (False, False, 1), (True, True, 2)],
)
def test_folder_that_a_stop_left_without_entries_may_be_replaced(
    data, segment, is_flushed, missing_count
):
    if segment:
        (data / "wal/0000000001.wal").touch()
    Volumes(config_of(data)).close(is_flushed=is_flushed)
    for name in ("wal", "blocks"):
        shutil.rmtree(data / name)

    assert len(start(data)) == missing_count


def test_directories_may_move_with_their_contents(data, tmp_path):
    moved = data.rename(tmp_path / "moved")
    (moved / "wal").rename(tmp_path / "fast")

    assert start(moved, f"ingester.wal.dir={tmp_path}/fast") == []


def test_backup_without_the_settings_of_the_store_says_where_its_wal_is(data, tmp_path):
    Volumes(config_of(data)).close(is_flushed=True)
    start(data, f"ingester.wal.dir={tmp_path}/fast")

    with pytest.raises(ConfigInvalid, match=f"has its wal in {tmp_path}/fast, not in"):
        back_up_store(config_of(data), tmp_path / "copy", lambda _: None)
