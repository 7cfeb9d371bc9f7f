"""The views of the web UI that a tenant's users share (docs/formats/views.md).

Blocking; called on pool threads.
"""

from functools import partial

import msgspec

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lru import Lru
from loki_py.errors import ValidationFailed
from loki_py.storage.abc import ObjectStore
from loki_py.storage.documents import Documents, decode_versioned, key_prefix

VERSION = 1
VIEWS_MAX = 200
NAME_CHARS_MAX = 200
VIEW_BYTES_MAX = 16 << 10
CACHED_VIEWS_MAX = 2_000

_prefix = partial(key_prefix, "views")


class View(msgspec.Struct, frozen=True):
    """A view; `state` has the parameters of the web UI's URL."""

    name: str
    state: dict[str, str]
    version: int = VERSION


decode_view = partial(decode_versioned, kind=View, version=VERSION, what="view")


class SavedViews:
    """Reads and writes the views of all tenants; every method may raise Unavailable."""

    def __init__(self, store: ObjectStore, clock: Clock) -> None:
        self._documents = Documents[View](store, decode_view)
        self._clock = clock
        self._read = Lru[dict[str, View | None]](CACHED_VIEWS_MAX)

    def of(self, tenant: str) -> list[View]:
        """Return a tenant's views by name, without damaged ones."""
        read = self._documents.all(_prefix(tenant), self._read.get(tenant) or {})
        self._read.put(tenant, read, len(read) + 1)
        return sorted(filter(None, read.values()), key=lambda view: view.name.lower())

    def put(self, tenant: str, view: View) -> None:
        """Store a view, replacing the one of its name. Raises: ValidationFailed."""
        if not view.name.strip() or len(view.name) > NAME_CHARS_MAX:
            raise ValidationFailed(f"a name needs 1 to {NAME_CHARS_MAX} characters")
        names = {each.name for each in self.of(tenant)}
        if view.name not in names and len(names) >= VIEWS_MAX:
            raise ValidationFailed(
                f"the tenant has {len(names)} views; limit is {VIEWS_MAX}"
            )
        now_ns = self._clock.now_ns()
        self._documents.put(_prefix(tenant, view.name), view, now_ns=now_ns)

    def delete(self, tenant: str, name: str) -> bool:
        """Delete a view; return whether it existed."""
        return self._documents.delete(_prefix(tenant, name))
