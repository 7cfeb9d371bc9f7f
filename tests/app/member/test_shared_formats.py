"""No process writes a format that other processes in its cluster may not support."""

import pytest
from fakes.flushes import flush, rows_stored
from fakes.memory_store import MemoryStore

from loki_py.app.member.shared_formats import READS
from loki_py.chunks.pack import format as pack_format
from loki_py.deletion import requests
from loki_py.deletion.store import DeleteStore
from loki_py.errors import DataUnreadable

READ_BY_0_5_0 = {
    "alerts": 1,
    "calls": 6,
    "claims": 1,
    "deletes": 1,
    "index": 1,
    "messages": 1,
    "packs": 3,
    "patterns": 1,
    "ring": 1,
    "rules": 1,
    "store-marks": 1,
}
NEGOTIATED = {"calls", "ledgers", "member-proofs", "tenancy"}
"""Formats whose writers check `InstanceDesc.reads` before they choose a version."""


def test_writers_negotiate_each_format_that_the_previous_release_cannot_read():
    """If this fails, see "A new version of a shared format" in CONTRIBUTING.md."""
    newer = {name for name in READS if READS[name] > READ_BY_0_5_0.get(name, 0)}

    assert newer <= NEGOTIATED


async def test_error_says_that_a_pack_is_from_a_newer_release(monkeypatch):
    store = MemoryStore()
    with monkeypatch.context() as newer:
        newer.setattr(pack_format, "FORMAT_VERSION", READS["packs"] + 1)
        flush(store, [({"app": "a"}, 1, "line")], now_ns=1)

    with pytest.raises(DataUnreadable, match="was written by a newer release"):
        await rows_stored(store, now_ns=1)


def test_error_says_that_a_delete_request_is_from_a_newer_release():
    store = MemoryStore()
    DeleteStore(store).create("t", '{a="b"}', start_ns=0, end_ns=1, now_ns=1)
    [key] = store.list("t/")
    store.put(key, b'{"version":%d}' % (requests.VERSION + 1))

    with pytest.raises(DataUnreadable, match="was written by a newer release"):
        DeleteStore(store).list("t")
