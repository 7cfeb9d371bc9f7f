"""Store rule groups as objects, one per version, and read groups from rule files.

    <tenant>/rules/<namespace>/<group>/<ulid>.json     see `storage.documents`

Blocking; called on pool threads.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path

import msgspec

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.reloading import mark_of, read_settled, settling_s
from loki_py.errors import (
    RequestRejected,
    TenantInvalid,
    ValidationFailed,
)
from loki_py.model.tenants import check_tenant
from loki_py.ruler.groups import NamedGroup, RuleGroup, in_order
from loki_py.ruler.validation import check_groups
from loki_py.ruler.yaml_reading import read_file
from loki_py.storage.abc import ObjectStore
from loki_py.storage.documents import Documents, decode_versioned, key_prefix
from loki_py.storage.inventory import tenants_in

FILE_BYTES_MAX = 16 << 20

_NO_MARK = (0, 0, 0)  # matches no real file

_log = logger_of("rules")


@dataclass(frozen=True, slots=True)
class _CachedFile:
    """The last valid groups of a file; `mark` changes when the file does."""

    mark: tuple[int, int, int]
    groups: Sequence[NamedGroup]
    error: str = ""


class RuleFiles:
    """Reads Prometheus-format rule files at `<directory>/<tenant>/<namespace>`.

    The directory need not exist. If a file cannot be read, the groups that were last
    read from it stay in force. If a folder cannot be listed, OSError is raised.
    """

    def __init__(self, folder: Path | None) -> None:
        self._folder = folder
        self._read: dict[str, dict[Path, _CachedFile]] = {}  # by tenant
        self._unlisted: dict[str, str] = {}  # errors by tenant; "" is the directory

    def tenants(self) -> Sequence[str]:
        """Return the tenants that have a folder."""
        if self._folder is None:
            return ()
        with self._listing(""):
            tenants = [path.name for path in _visible(self._folder) if _is_tenant(path)]
        for gone in self._unlisted.keys() - set(tenants):
            self._unlisted.pop(gone, None)
        for gone in self._read.keys() - set(tenants):
            if not settling_s([self._folder]):
                self._read.pop(gone, None)
        return tenants

    def groups(self, tenant: str) -> Sequence[NamedGroup]:
        """Return the groups of a tenant in Loki's order."""
        if self._folder is None:
            return ()
        known, folder = self._read.get(tenant, {}), self._folder / tenant
        with self._listing(tenant):
            paths = [path for path in _visible(folder) if path.is_file()]
        found = {path: _load_file(path, known.get(path)) for path in paths}
        read = {path: each for path, each in found.items() if each is not None}
        # A file that has just vanished may be about to be written again.
        if known.keys() - read.keys() and settling_s([folder, self._folder]):
            read = known | read
        self._read[tenant] = read
        return in_order(chain.from_iterable(each.groups for each in read.values()))

    def are_valid(self, tenant: str) -> bool:
        return not any(each.error for each in self._read.get(tenant, {}).values())

    def errors(self) -> Iterator[tuple[str, str]]:
        """Yield the tenant, if any, and the error of each failed file or folder."""
        yield from self._unlisted.copy().items()
        for tenant, read in self._read.copy().items():
            yield from (
                (tenant, f"{at}: {f.error}") for at, f in read.items() if f.error
            )

    @contextmanager
    def _listing(self, tenant: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            self._unlisted[tenant] = str(error)
            raise
        self._unlisted.pop(tenant, None)


def _load_file(path: Path, known: _CachedFile | None) -> _CachedFile | None:
    """Return the file's groups; None if the file was deleted.

    If the file is invalid, the groups that were last read from it are returned.
    """
    mark = _NO_MARK
    try:
        mark = mark_of(path)
        if known is not None and known.mark == mark:
            return known
        groups = _groups_of(path)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, ValidationFailed) as error:
        if known is None or known.error != str(error):
            _log.error("rules cannot be read", file=str(path), error=str(error))
        if isinstance(error, OSError):  # try again: new permissions keep the mark
            mark = _NO_MARK
        return _CachedFile(mark, known.groups if known else (), str(error))
    return _CachedFile(mark, groups)


def _groups_of(path: Path) -> Sequence[NamedGroup]:
    if (size := path.stat().st_size) > FILE_BYTES_MAX:
        raise ValidationFailed(f"file is {size} bytes; limit is {FILE_BYTES_MAX}")
    groups = read_file(read_settled([path])[0].decode()).groups
    check_groups(groups)
    return [NamedGroup(path.name, group) for group in groups]


def _visible(folder: Path) -> Sequence[Path]:
    """Return the entries of a folder, except hidden ones."""
    try:
        found = sorted(folder.iterdir())
    except FileNotFoundError, NotADirectoryError:
        return ()
    return [path for path in found if not path.name.startswith(".")]


def _is_tenant(path: Path) -> bool:
    try:
        check_tenant(path.name)
    except TenantInvalid:
        return False
    return path.is_dir()


VERSION = 1

rules_prefix = partial(key_prefix, "rules")


class StoredGroup(msgspec.Struct, frozen=True, kw_only=True):
    namespace: str
    group: RuleGroup
    version: int = VERSION


class RuleStore:
    """Reads and writes rule groups; may be used from several threads.

    Objects never change, so each is cached for as long as it appears in the listing.
    Every method may raise Unavailable. Changing a namespace that comes from a rule file
    raises RequestRejected.

    Args:
        folder: optional read-only rule files with more groups, one namespace per file.
    """

    def __init__(self, store: ObjectStore, folder: Path | None = None) -> None:
        self._store = store
        self._documents = Documents(store, decode_group)
        self._files = RuleFiles(folder)
        self._read: dict[str, dict[str, NamedGroup | None]] = {}

    def tenants(self) -> Sequence[str]:
        """Return the tenants in the object store, including those without groups."""
        stored = set(tenants_in(self._store))
        for gone in self._read.keys() - stored:
            self._read.pop(gone, None)
        return sorted(stored)

    def tenants_with_files(self) -> Sequence[str]:
        """Return the tenants that have groups in files; lists no objects."""
        return [each for each in self._files.tenants() if self._may_have_files(each)]

    def _may_have_files(self, tenant: str) -> bool:
        try:
            return bool(self._files.groups(tenant))
        except OSError:  # `groups` raises it again, for this tenant alone
            return True

    def groups(self, tenant: str) -> Sequence[NamedGroup]:
        """Return the groups of a tenant in Loki's order, without damaged ones."""
        return self._with_files(tenant, self._stored(tenant))

    def groups_without_listing(self, tenant: str) -> Sequence[NamedGroup]:
        """Like `groups`, with the stored groups as they were last listed."""
        return self._with_files(tenant, self._read.get(tenant, {}).values())

    def _with_files(
        self, tenant: str, stored: Iterable[NamedGroup | None]
    ) -> Sequence[NamedGroup]:
        from_files = self._files.groups(tenant)
        names = {each.namespace for each in from_files}
        others = [each for each in stored if each and each.namespace not in names]
        return in_order([*from_files, *others])

    def is_complete(self, tenant: str) -> bool:
        """Return whether the last call of `groups` could read all files and objects."""
        stored = self._read.get(tenant, {})
        return self._files.are_valid(tenant) and all(stored.values())

    def errors(self, is_served: Callable[[str], bool]) -> list[str]:
        """Return what could not be read at the last attempt. Does not block."""
        found = list(self._files.errors())
        for tenant, read in self._read.copy().items():
            damaged = (key for key, group in read.items() if group is None)
            found += [(tenant, f"the object {key} is damaged") for key in damaged]
        return sorted(text for tenant, text in found if not tenant or is_served(tenant))

    def _stored(self, tenant: str) -> Iterable[NamedGroup | None]:
        read = self._documents.all(rules_prefix(tenant), self._read.get(tenant, {}))
        self._read[tenant] = read
        if not read:
            self._read.pop(tenant, None)
        return read.values()

    def get(self, tenant: str, namespace: str, name: str) -> RuleGroup | None:
        """Return a group, None if there is none."""
        from_files = [e for e in self._files.groups(tenant) if e.namespace == namespace]
        if from_files:
            return next((e.group for e in from_files if e.group.name == name), None)
        found = self._documents.find(rules_prefix(tenant, namespace, name))
        return found.group if found else None

    def put(
        self, tenant: str, namespace: str, group: RuleGroup, *, now_ns: int
    ) -> None:
        """Store a group, replacing the one with the same name."""
        self._check_writable(tenant, namespace)
        prefix = rules_prefix(tenant, namespace, group.name)
        stored = StoredGroup(namespace=namespace, group=group)
        self._documents.put(prefix, stored, now_ns=now_ns)

    def delete(self, tenant: str, namespace: str, name: str) -> bool:
        """Delete a group; return whether it existed."""
        self._check_writable(tenant, namespace)
        return self._documents.delete(rules_prefix(tenant, namespace, name))

    def delete_namespace(self, tenant: str, namespace: str) -> bool:
        """Delete all groups of a namespace; return whether there were any."""
        self._check_writable(tenant, namespace)
        return self._documents.delete(rules_prefix(tenant, namespace))

    def _check_writable(self, tenant: str, namespace: str) -> None:
        if any(each.namespace == namespace for each in self._files.groups(tenant)):
            raise RequestRejected(
                f"namespace {namespace} is a file, which can only be read here"
            )


def decode_group(data: bytes) -> NamedGroup:
    """Decode a stored rule group.

    Raises: UnknownVersion, CorruptData.
    """
    stored = decode_versioned(data, StoredGroup, version=VERSION, what="rule group")
    return NamedGroup(stored.namespace, stored.group)
