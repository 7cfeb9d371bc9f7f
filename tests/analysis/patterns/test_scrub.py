"""Scrubbing removes patterns that may contain deleted lines, and keeps all others."""

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from fakes.memory_store import MemoryStore
from fakes.rigs.patterns import Patterns, Refusing, S, lines

from loki_py.analysis.patterns import store as store_module
from loki_py.analysis.patterns.scrub import PatternScrubber
from loki_py.analysis.patterns.store import encode_pattern_file, files_of
from loki_py.base.time_units import DAY_NS
from loki_py.errors import Unavailable, UnknownVersion
from loki_py.model.labels import LabelSet
from loki_py.model.matchers import Matcher, MatchType
from loki_py.model.pattern_rows import SPAN_NS, RowsBuilder
from loki_py.model.tombstones import Retention, StreamRetention, Tombstone, Tombstones
from loki_py.storage.removal import Reason

API = (Matcher("app", MatchType.EQUAL, "api"),)
FIRST_DAY = Tombstones((Tombstone(API, 0, DAY_NS, "filter", lambda _: None),))
EVERY = {f"{app} of day {day}" for app in ("api", "web") for day in range(3)}


def filled(store):
    built = RowsBuilder()
    for text in sorted(EVERY):
        span = int(text[-1]) * DAY_NS // SPAN_NS
        built.add(LabelSet.of({"app": text[:3]}), "", text, {span: 1})
    for key, file in files_of("t", "i-1", built.rows(), now_ns=0):
        store.put(key, encode_pattern_file(file))
    return store


def strings_in(store):
    """Return all strings in the Parquet `pattern` dictionaries, even unused ones."""
    tables = [pq.read_table(pa.BufferReader(store.get(key))) for key in store.list("")]
    chunks = [chunk for table in tables for chunk in table["pattern"].chunks]
    return sorted(text for chunk in chunks for text in chunk.dictionary.to_pylist())


def test_delete_request_removes_the_patterns_of_its_streams_and_time_range():
    store = filled(MemoryStore())
    scrubber, keys = PatternScrubber(store), list(store.list(""))

    assert scrubber.plan("t", FIRST_DAY) == [(keys[0], Reason.DELETE_REQUEST)]
    assert strings_in(store) == sorted(EVERY)
    scrubber.scrub("t", FIRST_DAY)

    assert strings_in(store) == sorted(EVERY - {"api of day 0"})
    assert scrubber.plan("t", FIRST_DAY) == []


def test_unused_dictionary_strings_from_earlier_releases_are_removed(monkeypatch):
    with monkeypatch.context() as patched:
        patched.setattr(store_module, "compacted", lambda rows: rows)
        store = filled(MemoryStore())
    assert strings_in(store).count("api of day 0") == 3

    PatternScrubber(store).scrub("t", FIRST_DAY)

    assert strings_in(store) == sorted(EVERY - {"api of day 0"})


def test_retention_and_size_limit_remove_whole_days():
    store = filled(MemoryStore())
    retention = Retention(3 * DAY_NS, (StreamRetention(API, 2 * DAY_NS),))
    tombstones = Tombstones((), retention, 4 * DAY_NS + DAY_NS // 2)
    scrubber = PatternScrubber(store)

    scrubber.scrub("t", tombstones)
    assert strings_in(store) == ["api of day 2", "web of day 1", "web of day 2"]
    [(_, reason)] = scrubber.plan("t", Tombstones(), before_ns=2 * DAY_NS)
    assert reason is Reason.SIZE_LIMIT


def test_retry_after_a_failure_counts_nothing_twice(monkeypatch):
    store = filled(MemoryStore())

    def refusing(_key):
        raise Unavailable("no")

    with monkeypatch.context() as patched:
        patched.setattr(store, "delete", refusing)
        with pytest.raises(Unavailable):
            PatternScrubber(store).scrub("t", FIRST_DAY)
    PatternScrubber(store).scrub("t", FIRST_DAY)

    assert strings_in(store) == sorted(EVERY - {"api of day 0"})


def test_delete_request_leaves_foreign_files_and_newer_formats_untouched(monkeypatch):
    with monkeypatch.context() as patched:
        patched.setattr(store_module, "FORMAT_VERSION", 2)
        store = filled(MemoryStore())
    store.put("t/patterns/1970-01-01/notes.parquet", b"not ours")
    keys = list(store.list(""))

    with pytest.raises(UnknownVersion, match=keys[0]):
        PatternScrubber(store).scrub("t", FIRST_DAY)
    assert list(store.list("")) == keys
    PatternScrubber(store).scrub("t", Tombstones(), before_ns=9 * DAY_NS)
    assert list(store.list("")) == ["t/patterns/1970-01-01/notes.parquet"]


async def test_evicted_patterns_leave_memory_and_disk_but_stay_in_the_bucket():
    patterns = Patterns(Refusing())
    await patterns.push(lines(5))
    await patterns.service.keep()
    with pytest.raises(Unavailable):
        await patterns.service.evict("t")
    patterns.objects.refuses = False

    await patterns.service.evict("t")

    assert (await patterns.found())[0] == [("request <_> took 5ms", "info", [(0, 5)])]
    assert list(patterns.disk.list("")) == []
    assert len(patterns.service._table) == 0
    PatternScrubber(patterns.objects).scrub("t", Tombstones((Tombstone(API, 0, S),)))
    assert (await patterns.found())[0] == []
    await patterns.stop()
