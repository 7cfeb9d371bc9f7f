"""The Iceberg table follows the index: no duplicates, no deleted or expired entries."""

import contextlib
import json
from itertools import count
from pathlib import Path

import pytest
from fakes.archives import extract
from fakes.compactors import DAY, DELAY, HOUR, NOON, rows
from fakes.flushes import flush
from fakes.lakes import LakeWorld, lines_of

from loki_py.base.system.extras import require_extra
from loki_py.chunks.pack.schema import metadata_id_of
from loki_py.compaction.catalog import pack_keys_of
from loki_py.compaction.verify import CheckedCatalog
from loki_py.errors import ConfigInvalid, Unavailable
from loki_py.lake import publishing
from loki_py.lake import table as tables
from loki_py.lake.iceberg import COMPLETE_PROPERTY
from loki_py.lake.snapshots import committed, current_state, key_of
from loki_py.lake.table import SnapshotPart

ARCHIVES = sorted(Path(__file__).parents[1].glob("stored/*.tar.gz"))


@pytest.fixture
def world(tmp_path):
    return LakeWorld(tmp_path)


async def stored_lines(world, tenant="t"):
    return sorted(row[2] for row in await world.rows(tenant))


async def test_table_omits_duplicates_across_midnight_and_deleted_lines(world):
    for writer in ("i-0", "i-1", "i-2"):
        world.flush(11, 13, writer=writer)
    world.delete('{app="app1"} |= "3"')

    await world.run()

    assert len(lines_of(world.table())) == 28
    assert lines_of(world.table()) == await stored_lines(world)


async def test_unmerged_pack_is_left_out_only_if_it_overlaps_another_in_a_stream(world):
    large = rows(24, count=8_000)
    flush(world.store, large, now_ns=NOON + DAY)
    flush(world.store, [({"app": "new"}, large[9][1], "other")], now_ns=NOON + DAY)
    world.clock.advance(5 * HOUR)
    await world.run(closed=False)
    assert len(world.live()) == 2
    assert len(lines_of(world.table())) == 24_001
    assert world.table().properties[COMPLETE_PROPERTY] == "2023-11-15T15:00:00+00:00"

    flush(world.store, large[60:62], now_ns=NOON + DAY)
    catalog = CheckedCatalog.of(world.store, "t").catalog
    world.compactor.tools.tables.update("t", catalog, may_remove=False)
    assert len(lines_of(world.table())) == 24_001
    assert world.table().properties[COMPLETE_PROPERTY] == "2023-11-15T12:01:00+00:00"

    await world.run(closed=False)
    assert len(lines_of(world.table())) == 24_001
    assert world.table().properties[COMPLETE_PROPERTY] == "2023-11-15T15:00:00+00:00"


async def test_filters_on_time_and_service_prune_data_files(world):
    for hour, service in ((0, "cart"), (-24, "cart"), (-48, "search")):
        at_ns = NOON + hour * HOUR
        flush(world.store, [({"service_name": service}, at_ns, "x")], now_ns=at_ns)
    await world.run()

    def files_count(condition):
        return len(list(world.table().scan(condition).plan_files()))

    assert files_count("service_name = 'cart'") == 2
    assert files_count("timestamp >= '2023-11-14T12:00:00+00:00'") == 1


async def test_old_snapshot_stays_readable_until_the_deletion_delay_has_passed(world):
    world.flush(0)
    await world.run()
    old = world.table()
    foreign = "t/lake/metadata/notes.txt"
    world.store.put(foreign, b"not ours")

    world.flush(1)
    await world.run(after=10 * DELAY)
    await world.run(after=DELAY - 1)
    assert len(lines_of(old)) == 15
    assert len(world.snapshots()) == 2

    await world.run(after=1)
    assert [set(parts) for parts in world.snapshots().values()] == [set(SnapshotPart)]
    assert len(lines_of(world.table())) == 30
    assert world.store.get(foreign)


async def test_no_snapshot_is_removed_while_deletion_is_suspended(world):
    for hour in (0, 1):
        world.flush(hour)
        await world.run()
    world.clock.error_ns = 1_000 * DAY

    await world.run()

    assert world.compactor.held()
    assert len(world.snapshots()) == 2


async def test_expired_lines_leave_the_table_and_return_if_retention_is_lifted(world):
    world.flush(-72)
    await world.run()
    world.set_limits(retention_period="48h")
    await world.run()
    assert lines_of(world.table()) == []

    world.set_limits()
    await world.run()

    assert len(lines_of(world.table())) == 15


async def test_crash_at_each_step_leaves_a_consistent_table(tmp_path):
    """To simulate the crash, every later step fails too, until the restart."""
    for last in count():
        left = [10**6]

        def at_step(_name, left=left):
            left[0] -= 1
            if left[0] < 0:
                raise OSError("crashed")

        world = LakeWorld(tmp_path / str(last), at_step)
        world.flush(11)
        await world.run()
        before = lines_of(world.table())
        world.flush(11, 13, writer="i-1")
        left[0] = last
        with contextlib.suppress(OSError):
            await world.run()
        after, has_crashed = await stored_lines(world), left[0] < 0
        assert lines_of(world.table()) in (before, after), last

        left[0] = 10**6
        world.restart()
        for _ in range(4):
            await world.run(after=DELAY)
        assert lines_of(world.table()) == after, last
        assert committed(world.snapshots())[0] == next(iter(world.snapshots()))
        if not has_crashed:
            break
    assert last > len(SnapshotPart)


async def test_publish_failure_is_reported_and_deletion_continues(world, monkeypatch):
    def put(key, source, real=world.store.put):
        if "/lake/" in key:
            raise Unavailable("no right to write there")
        real(key, source)

    monkeypatch.setattr(world.store, "put", put)
    world.flush(0)
    world.delete('{app="app1"}')

    done = await world.settle()

    assert done[-1].problem == "no right to write there"
    assert len(world.lines_on_disk()) == 10


async def test_missing_pack_is_left_out_of_the_table_until_it_is_restored(world):
    world.flush(0)
    world.flush(-24)
    backup = world.backup()
    world.store.delete(world.objects("packs")[0])
    await world.run()
    assert len(lines_of(world.table())) == 15
    assert world.table().properties[COMPLETE_PROPERTY] == "2023-11-13T12:00:00+00:00"

    world.restore(backup)
    await world.run()

    assert len(lines_of(world.table())) == 30


async def test_metadata_columns_get_distinct_names(world):
    many = {f"name{n:03}": str(n) for n in range(105)}
    for day, metadata in enumerate([{"user": "a"}, {"User": "b", "line": "c"}, many]):
        at_ns = NOON - day * DAY
        flush(world.store, [({"app": "a"}, at_ns, str(day), metadata)], now_ns=at_ns)
        await world.run()
    wanted = [
        {"line": "0", "user": "a", "User_": None, "line_": None, "name000": None},
        {"line": "1", "user": None, "User_": "b", "line_": "c", "name000": None},
        {"line": "2", "user": None, "User_": None, "line_": None, "name000": "0"},
    ]

    ordered = world.table().scan().to_arrow().sort_by("line")

    assert ordered.select(list(wanted[0])).to_pylist() == wanted
    assert dict(ordered["metadata"][2].as_py())["name104"] == "104"


async def test_reserved_names_get_other_columns_with_their_own_values(world):
    columns = {
        "_file": "_file__",
        "_file_": "_file_",
        "_pos": "_pos_",
        "_Deleted": "_Deleted_",
        "_spec_id": "_spec_id_",
        "_partition": "_partition_",
        "_row_id": "_row_id_",
        "_last_updated_sequence_number": "_last_updated_sequence_number_",
        "_change_type": "_change_type_",
        "_change_ordinal": "_change_ordinal_",
        "_commit_snapshot_id": "_commit_snapshot_id_",
        "file_path": "file_path",
    }
    flush(world.store, [({"app": "a"}, NOON, "", {n: n for n in columns})], now_ns=NOON)
    await world.run()

    [row] = world.table().scan().to_arrow().to_pylist()

    assert {row[column]: column for column in columns.values()} == columns


@pytest.mark.parametrize(
    "columns", [{"user": "user"}, {"_file": "_file__", "_file_": "_file_"}], ids=str
)
async def test_idle_table_of_an_earlier_release_is_corrected_once(
    world, monkeypatch, columns
):
    flush(world.store, [({"app": "a"}, NOON, "", {n: n for n in columns})], now_ns=NOON)
    with monkeypatch.context() as earlier:
        earlier.setattr(tables, "RESERVED_COLUMNS", ())
        earlier.setattr(publishing, "PROPERTIES", {})
        await world.run(after=DAY)
    old, packs = world.table(), world.objects("packs")
    key = key_of("t", committed(world.snapshots())[-1], SnapshotPart.STATE)
    state = json.loads(world.store.get(key))
    del state["properties"]
    world.store.delete(key)
    world.store.put(key, json.dumps(state).encode())

    for _ in range(2):
        world.restart()
        await world.run()

    new = world.table()
    assert world.objects("packs") == packs
    assert new.last_sequence_number == old.last_sequence_number + 1
    assert new.properties["read.parquet.vectorization.enabled"] == "false"
    for name, column in columns.items():
        assert (
            new.schema().find_column_name(old.schema().find_field(name).field_id)
            == column
        )
        assert new.scan().to_arrow()[column].to_pylist() == [name]


def day_of(*names):
    """Return a day with a pack for each of these metadata names."""
    files = (tables.DataFile("", 0, 0, 1, 0, 0, None, n) for n in range(len(names)))
    layouts = (tables.PackLayout({name: name}, has_rest=False) for name in names)
    return tables.TableDay("", tuple(files), tuple(layouts))


def test_name_in_more_packs_displaces_a_column_but_renames_none(monkeypatch):
    monkeypatch.setattr(tables, "METADATA_COLUMNS_MAX", 4)
    days = [day_of("a", "b", "z", "Z"), day_of("Z", "z"), day_of("Z")]

    columns = tables.columns_of(days, {"a": "a", "z": "z"})

    assert columns == {"Z": "Z_", "z": "z"} | {
        n: n for n in ("detected_level", "level")
    }


def test_metadata_names_with_colliding_field_ids_get_no_column(monkeypatch):
    monkeypatch.setattr(tables, "metadata_id_of", lambda n: metadata_id_of(n.upper()))

    columns = tables.columns_of([day_of("a", "A", "b")], {"a": "a"})

    assert [*columns] == ["b", "detected_level", "level"]


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)
async def test_packs_of_earlier_releases_are_rewritten(tmp_path, world, archive):
    extract(archive, tmp_path / "old")
    root = tmp_path / "old" / "data" / "chunks"
    for kind in ("packs", "index"):
        for path in root.glob(f"shop/{kind}/*/*"):
            world.store.put(str(path.relative_to(root)), path)
    old = set(world.objects("packs", "shop"))
    before = set(await stored_lines(world, "shop"))

    await world.run()

    found = lines_of(world.table("shop"))
    assert found == await stored_lines(world, "shop")
    assert set() < before <= set(found)
    assert pack_keys_of(world.live("shop")).isdisjoint(old)
    assert current_state(world.store, "shop")[1].table.missing_ns is None


def test_error_for_a_missing_library_says_how_to_install_it():
    with pytest.raises(ConfigInvalid, match=r"lake.enabled needs absent.*\[lake\]"):
        require_extra("lake", "absent", needed_by="lake.enabled")
