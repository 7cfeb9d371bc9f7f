"""The pattern files of earlier releases do not outlive their lines."""

import pytest
from fakes.format_pages import hex_example
from fakes.memory_store import MemoryStore

from loki_py.backup.checks import damage_of
from loki_py.base.encoding.ulid import ulid_of
from loki_py.base.time_units import DAY_NS
from loki_py.compaction.pattern_files import PatternScrubber
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.tombstones import Retention, StreamRetention, Tombstone, Tombstones
from loki_py.storage.removal import Reason

API = (Matcher("app", MatchType.EQUAL, "api"),)
SHORT_FOR_API = Retention(9 * DAY_NS, (StreamRetention(API, 4 * DAY_NS),))


def key_of(day, *, written):
    ulid = ulid_of(written * DAY_NS, bytes(10))
    return f"t/patterns/1970-01-0{day + 1}/{ulid}-i.parquet"


@pytest.mark.parametrize(
    ("tombstones", "before_ns", "reason"),
    [
        (Tombstones((Tombstone(API, 5, 6),)), 0, Reason.DELETE_REQUEST),
        (Tombstones((), SHORT_FOR_API, 4 * DAY_NS + 1), 0, Reason.EXPIRED),
        (Tombstones(), DAY_NS, Reason.SIZE_LIMIT),
    ],
)
def test_files_of_a_day_go_after_those_of_the_same_write(tombstones, before_ns, reason):
    store = MemoryStore()
    removed = [key_of(1, written=1), key_of(0, written=1)]
    others = ["t/patterns/1970-01-01/notes.parquet", key_of(1, written=2)]
    for key in removed + others:
        store.put(key, b"")
    scrubber = PatternScrubber(store)

    planned = scrubber.plan("t", tombstones, before_ns=before_ns)
    scrubber.scrub("t", tombstones, before_ns=before_ns)

    assert planned == [(key, reason) for key in removed]
    assert sorted(store.list("")) == others


def test_backup_checks_the_checksum_that_the_docs_show(tmp_path):
    place = f"chunks/{key_of(0, written=0)}"
    path = tmp_path / place
    path.parent.mkdir(parents=True)
    data = b"PAR1" + hex_example("patterns.md", "patterns-check") + b"\0\0\0\0PAR1"

    path.write_bytes(data)
    assert damage_of(tmp_path, place, None) == ""
    path.write_bytes(data.replace(b"\x2e", b"\x2f"))
    assert "checksum" in damage_of(tmp_path, place, None)
