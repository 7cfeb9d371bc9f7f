"""The feeder's records of its progress."""

from fakes.memory_store import MemoryStore

from loki_py.importing.feeder.ledger import Ledger, digest_of
from loki_py.importing.feeder.routing import Prefix


def test_object_of_an_empty_folder_is_no_receipt():
    ledger, prefix = Ledger(MemoryStore()), Prefix("logs", "")
    ledger.add_receipt(prefix, "a" * 32)
    ledger.store.put(f"@feeder/done/{digest_of(*prefix)}/00", b"")

    assert list(ledger.receipts(prefix)) == ["a" * 32]
