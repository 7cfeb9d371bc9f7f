"""Vouchers: empty objects without which an ingester's claims do not count.

    @store/claims/<disk id>/<ulid>

See `desc`. Blocking; called on threads. All functions may raise Unavailable.
"""

from loki_py.base.runtime.clock import new_ulid
from loki_py.errors import ObjectNotFound
from loki_py.storage.abc import ObjectStore
from loki_py.storage.identity import FOLDER
from loki_py.storage.removal import Reason, remove_object

_PREFIX = f"{FOLDER}/claims/"


def write_voucher(store: ObjectStore, disk_id: str, *, now_ns: int) -> str:
    """Write a voucher that has never existed before; return its id."""
    voucher = new_ulid(now_ns)
    store.put(_key_of(disk_id, voucher), b"")
    return voucher


def has_voucher(store: ObjectStore, disk_id: str, voucher: str) -> bool:
    try:
        store.get(_key_of(disk_id, voucher))  # NFS checks a file only when it is opened
    except ObjectNotFound:
        return False
    return True


def remove_vouchers(store: ObjectStore, disk_id: str, *, but: str = "") -> None:
    for key in [*store.list(_key_of(disk_id, ""))]:
        if key != _key_of(disk_id, but):
            remove_object(store, key, Reason.REPLACED, quiet=True)


def disks_with_vouchers(store: ObjectStore) -> set[str]:
    return {key.removeprefix(_PREFIX).partition("/")[0] for key in store.list(_PREFIX)}


def _key_of(disk_id: str, voucher: str) -> str:
    return f"{_PREFIX}{disk_id}/{voucher}"
