"""Read and write claims in the key-value store: a header per disk, a key per tenant.

Every write of a disk's claims also writes its header, on the condition that this is
unchanged. So a writer notices a restored store and other writers, and a delayed write
cannot overtake a later one.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import NamedTuple

import msgspec

from loki_py.errors import CorruptData
from loki_py.holders.claims.desc import UNVOUCHED, ClaimsHeader, decode_header
from loki_py.holders.desc import Keys
from loki_py.holders.keys import keys_in
from loki_py.ring.kv.abc import KvEntry, KvStore, RevisionConflict
from loki_py.ring.settings import RingSettings

WRITTEN_MAX = 100
"""The claims in one transaction; etcd allows 128 operations by default."""


class StoredHeader(NamedTuple):
    header: ClaimsHeader
    revision: int


class HoldersListing(NamedTuple):
    """The holder keys and the headers, by disk id, at one revision of the store."""

    revision: int
    keys: Keys
    headers: Mapping[str, StoredHeader]


class ClaimKeys:
    """All methods may raise KvUnavailable and CorruptData."""

    def __init__(self, kv: KvStore, settings: RingSettings) -> None:
        self._kv = kv
        self._settings = settings

    async def read_holders(self) -> HoldersListing:
        prefix = self._settings.of_headers.instances_prefix
        holders = self._settings.of_holders
        listing = await self._kv.read(holders.keys_prefix)
        headers = {
            key.removeprefix(prefix): StoredHeader(decode_header(e.value), e.revision)
            for key, e in listing.entries.items()
            if key.startswith(prefix)
        }
        return HoldersListing(listing.revision, keys_in(listing, holders), headers)

    async def read_header(self, disk_id: str) -> StoredHeader:
        """Return a disk's header; its revision is 0 if there is none."""
        key = self._header_key(disk_id)
        if entry := (await self._kv.read(key)).entries.get(key):
            return StoredHeader(decode_header(entry.value), entry.revision)
        return StoredHeader(UNVOUCHED, 0)

    async def read(self, disk_id: str) -> dict[str, int]:
        prefix = self._settings.claims_prefix(disk_id)
        entries = (await self._kv.read(prefix)).entries
        try:
            return {k.removeprefix(prefix): int(e.value) for k, e in entries.items()}
        except ValueError as error:
            raise CorruptData(f"a claim below {prefix} is no number") from error

    async def write(
        self,
        disk_id: str,
        header: ClaimsHeader,
        changes: Mapping[str, int | None],
        *,
        revision: int,
        former: ClaimsHeader | None = None,
    ) -> int:
        """Write the header and some claims; return the header's new revision.

        Args:
            changes: the new claim of each tenant; None removes it. Many of them need
                several transactions, so a failure may leave some of them written.
            revision: that of the header so far.
            former: the header so far; needed unless `revision` was read just now.
                After a restore, a withdrawal may get the revision of a lost write.

        Raises: RevisionConflict.
        """
        key = self._header_key(disk_id)
        prefix = self._settings.claims_prefix(disk_id)
        puts = [
            (prefix + tenant, None if claim is None else b"%d" % claim)
            for tenant, claim in changes.items()
        ]
        encode = msgspec.json.encode
        expected = KvEntry(encode(former), revision) if former else revision
        for start in range(0, max(len(puts), 1), WRITTEN_MAX):
            some = dict(puts[start : start + WRITTEN_MAX])
            some[key] = value = encode(header)
            revision = await self._kv.write(some, expected={key: expected})
            expected = KvEntry(value, revision)
        return revision

    async def withdraw_all(self) -> None:
        """Make every holder claim everything, until it has checked its claims."""
        for disk_id, (header, revision) in (await self.read_holders()).headers.items():
            if header.voucher:
                with suppress(RevisionConflict):  # it was checked or withdrawn since
                    await self.write(disk_id, UNVOUCHED, {}, revision=revision)

    async def remove(self, disk_id: str, *, revision: int) -> None:
        """Delete a disk's claims and header, unless somebody writes them meanwhile."""
        prefix = self._settings.claims_prefix(disk_id)
        key = self._header_key(disk_id)
        listing = await self._kv.read(prefix, keys_only=True)
        removals = dict.fromkeys(each.removeprefix(prefix) for each in listing.entries)
        with suppress(RevisionConflict):
            revision = await self.write(disk_id, UNVOUCHED, removals, revision=revision)
            await self._kv.write({key: None}, expected={key: revision})

    def _header_key(self, disk_id: str) -> str:
        return self._settings.of_headers.instance_key(disk_id)
