"""Decide whether an object is read, for which tenant, and with which labels. Pure."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC
from typing import NamedTuple, get_args
from zoneinfo import ZoneInfo

import re2

from loki_py.config.feeder_schema import TENANT_GROUP, FeederSource
from loki_py.config.storage_schema import StorageConfig
from loki_py.importing.feeder.events import ObjectRef, address_of
from loki_py.importing.options import DateOrder, FileOptions, Format
from loki_py.model.object_keys import ObjectKind, parts_of_key

_OWN_FOLDERS = frozenset(get_args(ObjectKind))


class Prefix(NamedTuple):
    """A part of a bucket that is listed; sources may share one."""

    bucket: str
    prefix: str

    def __str__(self) -> str:
        return str(ObjectRef(self.bucket, self.prefix))


@dataclass(frozen=True, slots=True)
class Route:
    """How an object is imported.

    Attributes:
        prefix: the bucket and key prefix of the source that the object belongs to.
        tenant: not validated, since it may come from the key.
    """

    prefix: Prefix
    tenant: str
    options: FileOptions


class Router:
    """Assigns each object to the first source that matches it.

    Args:
        storage: our own store, whose objects are never read.
        default_tenant: for sources that name none.
    """

    def __init__(
        self,
        sources: Sequence[FeederSource],
        storage: StorageConfig,
        default_tenant: str,
    ) -> None:
        self._stores = [storage, *filter(None, [storage.former])]
        self._routes = [
            (
                re2.compile(each.key_pattern or "(?s).*"),
                Route(
                    Prefix(each.bucket, each.prefix),
                    each.tenant or default_tenant,
                    _options_of(each),
                ),
            )
            for each in sources
        ]
        self.prefixes = list(dict.fromkeys(route.prefix for _, route in self._routes))

    def route_of(self, ref: ObjectRef) -> Route | None:
        """Return how to import an object; None if it must not be read."""
        parts = ref.key.split("/")
        # Proxies and some servers resolve `.` and `..` in a key, so such a key could
        # name an object outside the configured prefix.
        if not parts[-1] or {".", ".."} & set(parts) or self._is_ours(ref):
            return None
        for pattern, route in self._routes:
            bucket, prefix = route.prefix
            if ref.bucket != bucket or not ref.key.startswith(prefix):
                continue
            if found := pattern.fullmatch(ref.key.removeprefix(prefix)):
                groups = found.groupdict("")
                tenant = groups.pop(TENANT_GROUP, route.tenant)
                of_key = {name: value for name, value in groups.items() if value}
                labels = {"filename": "", **route.options.labels, **of_key}
                return Route(
                    route.prefix, tenant, replace(route.options, labels=labels)
                )
        return None

    def _is_ours(self, ref: ObjectRef) -> bool:
        """Return whether the object belongs to our own store.

        Buckets are compared by name only, because a server can have many addresses.
        """
        parts = [part for part in ref.key.split("/") if part]
        for store in self._stores:
            if not store.remote or store.remote.address != address_of(ref.bucket):
                continue
            if store.prefix:
                if "/".join(parts).startswith(store.prefix):
                    return True
            elif parts[0].startswith("@") or _OWN_FOLDERS.intersection(parts[1:-1][:1]):
                return True
        # Keys that end like ours also count, such as those in a backup of our store.
        return parts_of_key("/".join(parts[-4:])) is not None


def _options_of(source: FeederSource) -> FileOptions:
    return FileOptions(
        labels=source.labels,
        format=Format(source.format),
        encoding=source.encoding,
        zone=UTC if source.timezone == "UTC" else ZoneInfo(source.timezone),
        year=source.year,
        date_order=DateOrder(source.date_order),
        time_field=source.time_field,
        time_regex=source.time_regex,
        time_format=source.time_format,
        level_field=source.level_field,
        message_field=source.message_field,
        delimiter="\t" if source.delimiter == "tab" else source.delimiter,
        joins_lines=source.multiline,
        ratio_max=source.max_ratio,
    )
