"""A single process uses only the object store that has its flushed lines."""

import shutil

import pytest
from fakes.rigs.compacting_process import API, Store

from loki_py.errors import ConfigInvalid

DIRECTORY = "common.storage.filesystem.chunks_directory"
NO_HOT_TIER = "ingester.hot_tier_size=0"


async def flush(data, line, *settings):
    async with Store(data, NO_HOT_TIER, *settings) as store:
        await store.push("a", **{line: 0})
        await store.call("POST", "/flush", 204)


async def lines_of(data, *settings):
    async with Store(data, NO_HOT_TIER, *settings) as store:
        return await store.lines()


@pytest.fixture
async def data(tmp_path):
    await flush(tmp_path / "data", "first")
    return tmp_path / "data"


@pytest.mark.parametrize("kind", ["empty", "foreign"])
async def test_other_objects_refuse_the_start_until_the_record_is_deleted(data, kind):
    shutil.rmtree(data / "chunks")
    if kind == "foreign":
        await flush(other := data.with_name("other"), "foreign")
        (other / "chunks").rename(data / "chunks")

    with pytest.raises(ConfigInvalid, match=f"delete {data}/volumes/store-"):
        await lines_of(data)

    next(data.glob("volumes/store-*")).unlink()
    assert await lines_of(data) == ([] if kind == "empty" else ["foreign"])


@pytest.mark.parametrize(
    "setting", ["common.storage.prefix=new", DIRECTORY + "={}/new"]
)
async def test_empty_place_is_refused_and_the_former_one_still_works(data, setting):
    with pytest.raises(ConfigInvalid, match="not this data directory's store"):
        await lines_of(data, setting.format(data.parent))

    assert await lines_of(data) == ["first"]


async def test_only_the_newest_copy_of_the_objects_is_accepted(data, tmp_path):
    shutil.copytree(data / "chunks", tmp_path / "early")
    await flush(data, "second")
    shutil.copytree(data / "chunks", tmp_path / "late")

    with pytest.raises(ConfigInvalid, match="an outdated copy"):
        await lines_of(data, f"{DIRECTORY}={tmp_path}/early")
    assert await lines_of(data, f"{DIRECTORY}={tmp_path}/late") == ["first", "second"]


async def test_store_without_objects_may_get_another_place(tmp_path):
    async with Store(tmp_path / "data") as store:
        await store.push("a", unflushed=0)

    moved = f"{DIRECTORY}={tmp_path}/new"
    assert await lines_of(tmp_path / "data", moved) == ["unflushed"]


async def test_objects_that_vanish_while_the_store_runs_are_no_empty_store(data):
    async with Store(data, NO_HOT_TIER) as store:
        (data / "chunks").rename(data / "unmounted")
        (data / "chunks").mkdir()

        response = await store.http.get(f"{API}/labels")

    assert response.is_server_error
    assert "not this data directory's store" in response.text
