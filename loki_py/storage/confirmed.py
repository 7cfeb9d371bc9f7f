"""Compare what a store says in one request with what it says in the next. Blocking.

A store may acknowledge a write and lose it, or list an object that it cannot return.
"""

import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

from loki_py.base.runtime.turns import waiting
from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.storage.abc import ObjectStore

LISTINGS_MAX = 10
"""How often objects are listed, if others keep replacing them while they are read."""

PAUSES_S = 0.2, 1.0
"""The pauses before a new object is looked up again; a store's replicas may lag."""


def has_object(store: ObjectStore, key: str) -> bool:
    """Look an object up by its key. Raises: Unavailable."""
    try:
        store.size(key)
    except ObjectNotFound:
        return False
    return True


def put_confirmed(store: ObjectStore, key: str, source: bytes | Path) -> None:
    """Store an object, and look it up with a second request. Raises: Unavailable."""
    store.put(key, source)
    size_bytes = len(source) if isinstance(source, bytes) else source.stat().st_size
    problem = "does not have it"
    for pause_s in (*PAUSES_S, 0):
        with suppress(ObjectNotFound):
            if (stored_bytes := store.size(key)) == size_bytes:
                return
            problem = f"has {stored_bytes} of its {size_bytes} bytes"
        with waiting():
            time.sleep(pause_s)
    raise Unavailable(f"the object store acknowledged {key}, but {problem}")


def read_listed[T](
    listing: Callable[[], Iterable[str]], read: Callable[[str], T]
) -> dict[str, T]:
    """Return what `read` gives for every key of one listing, in ascending order.

    A missing object may have been replaced by one that the listing lacks, so the
    objects are listed again then. No object is read twice.

    Raises: Unavailable, also if a missing object stays in the listing.
    """
    found: dict[str, T] = {}
    missing: set[str] = set()
    for _ in range(LISTINGS_MAX):
        keys = sorted(listing())
        for key in keys:
            try:
                if key not in found:
                    found[key] = read(key)
            except ObjectNotFound:
                if key in missing:
                    raise listed_but_missing(key) from None
                missing.add(key)
        if found.keys() >= set(keys):
            return {key: found[key] for key in keys}
    raise Unavailable(
        f"objects such as {max(missing)} keep changing while they are read"
    )


def listed_but_missing(key: str) -> Unavailable:
    return Unavailable(f"the object store lists {key}, but says that it is missing")
