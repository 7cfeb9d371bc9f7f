"""`inspect` reports the contents and the damage of packs and block files."""

import pyarrow as pa
import pytest
from fakes.entry_batches import batch_of
from fakes.rigs.block_files import SMALL as BLOCKS
from fakes.rigs.block_files import encoded
from fakes.rigs.pack_files import SMALL as PACK
from fakes.rigs.pack_files import SMALL_SUMMARY
from typer.testing import CliRunner

from loki_py.chunks.inspect import NOT_CHECKED, OK, block_file_rows, pack_rows
from loki_py.cli.admin.inspect_commands import app


def tables_of(rows):
    """Group the rows into tables; a row's first key is the name of its table."""
    tables = {}
    for row in rows:
        tables.setdefault(next(iter(row)), []).append(row)
    return tables


def test_pack_report_lists_row_groups_and_chunks():
    tables = tables_of(pack_rows(pa.py_buffer(PACK)))

    [head] = tables["tenant"]
    assert (head["tenant"], head["writer"], head["rows"]) == ("t", "ingester-0", 16)
    assert (head["version"], head["merged"], head["metadata"]) == (3, False, "trace")
    assert sum(group["rows"] for group in tables["row_group"]) == 16
    assert {group["state"] for group in tables["row_group"]} == {OK}
    assert sorted(c["labels"] for c in tables["fingerprint"]) == [
        '{app="a"}',
        '{app="b"}',
    ]


def test_damage_is_found_in_every_section_of_a_pack():
    """The sections are contiguous and cover all but the magic and the summary."""
    sections = tables_of(pack_rows(pa.py_buffer(PACK)))["section"]
    end = len(PACK) - SMALL_SUMMARY.footer_bytes
    assert 4 + sum(section["bytes"] for section in sections) == end
    for section in reversed(sections[-3:]):
        changed = bytearray(PACK)
        changed[end - 1] ^= 1
        end -= section["bytes"]

        found = tables_of(pack_rows(pa.py_buffer(bytes(changed))))["section"]

        assert [s["section"] for s in found if s["state"] != OK] == [section["section"]]


def test_damaged_row_group_is_reported():
    changed = bytearray(PACK)
    changed[100] ^= 1

    groups = tables_of(pack_rows(pa.py_buffer(bytes(changed))))["row_group"]
    unchecked = pack_rows(pa.py_buffer(bytes(changed)), check=False)

    assert [group["state"] == OK for group in groups].count(False) == 1
    states = {group["state"] for group in tables_of(unchecked)["row_group"]}
    assert states == {NOT_CHECKED}


def test_block_file_report_lists_tenants_blocks_and_streams():
    rows = list(block_file_rows(pa.py_buffer(BLOCKS)))
    tables = tables_of(rows)

    assert rows[0]["generation"] == 7
    assert [row["tenant"] for row in rows if "blocks" in row] == ["t1", "t2"]
    assert {block["state"] for block in tables["block"]} == {OK}
    assert sum(block["rows"] for block in tables["block"]) == 14
    streams = [row for row in rows if "labels" in row and row["tenant"] == "t1"]
    assert [(row["min_ns"], row["max_ns"]) for row in streams] == [(0, 5), (0, 5)]


def test_block_without_metadata_is_reported_ok():
    data = encoded([("t", batch_of([({"app": "a"}, 1, "x")]))])

    [block] = tables_of(block_file_rows(pa.py_buffer(data)))["block"]

    assert (block["state"], block["metadata_offset"]) == (OK, 0)


def test_damaged_block_is_reported():
    block = tables_of(block_file_rows(pa.py_buffer(BLOCKS)))["block"][2]
    changed = bytearray(BLOCKS)
    changed[block["lines_offset"] + 40] ^= 1

    blocks = tables_of(block_file_rows(pa.py_buffer(bytes(changed))))["block"]

    assert [row["block"] for row in blocks if row["state"] != OK] == [2]


@pytest.mark.parametrize("kind", ["pack", "blocks"])
def test_check_exits_with_1_on_damage(tmp_path, kind):
    data = bytearray(PACK if kind == "pack" else BLOCKS)

    def status():
        (tmp_path / "file").write_bytes(data)
        arguments = [kind, str(tmp_path / "file"), "--check"]
        return CliRunner().invoke(app, arguments).exit_code

    assert status() == 0
    data[100] ^= 1
    assert status() == 1
