"""Look up the claims of holders, as they are after the caller has asked.

A lookup reads the headers, then the claims, and last the vouchers. Whoever takes claims
away from a tenure deletes its vouchers first, so a voucher that still exists shows that
the claims were those of its header. Concurrent callers share a lookup.

Used on one event loop.
"""

import asyncio
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import NamedTuple, Never

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.shared_calls import SharedCall
from loki_py.base.runtime.tasks import in_own_thread
from loki_py.errors import LokiError
from loki_py.holders.claims.cleaner import ClaimWithdrawal
from loki_py.holders.claims.desc import Claims
from loki_py.holders.claims.keys import ClaimKeys, StoredHeader
from loki_py.holders.claims.vouchers import has_voucher
from loki_py.holders.desc import Key, Keys, Tenure, holders_in
from loki_py.holders.read_quorum import ReadSet
from loki_py.holders.repairs import running_in
from loki_py.ring.watcher import KeyWatcher
from loki_py.storage.abc import ObjectStore

LOOKUP_S_MAX = 3.0
"""After this long, the claims that a lookup has not read count as unknown."""

_log = logger_of("ring")


class _Lookup(NamedTuple):
    keys: Keys
    claims: Mapping[Tenure, Claims]


class ClaimReader:
    """A `collection.ClaimSource`.

    Args:
        headers: watches the headers, so it notices a snapshot that lacks a claim.
    """

    def __init__(
        self,
        keys: ClaimKeys,
        store: ObjectStore,
        *,
        headers: KeyWatcher[Never],
        withdrawal: ClaimWithdrawal,
    ) -> None:
        self._keys = keys
        self._store = store
        self._headers = headers
        self._withdrawal = withdrawal
        self._wanted: set[Tenure] = set()
        self._lookups = SharedCall(self._look_up, "claim-lookup")
        # By disk id. Every change of the claims changes the header's revision.
        self._cached: dict[str, tuple[StoredHeader, Claims]] = {}

    async def close(self) -> None:
        await self._lookups.close()

    async def claims_of(
        self, known: ReadSet, wanted: Collection[Key]
    ) -> Mapping[Tenure, Claims]:
        """Return the claims that are known; see `ClaimSource`."""
        tenures = {key.tenure for key in wanted}
        self._wanted |= tenures
        lookup = self._lookups.next()
        await asyncio.wait([lookup])
        if lookup.cancelled() or lookup.exception():
            return {}
        keys, claims = lookup.result()
        if not _knows_all(known, keys):
            return {}
        return {tenure: claims[tenure] for tenure in tenures & claims.keys()}

    @property
    def _may_be_rolled_back(self) -> bool:
        return self._headers.is_unreachable or self._withdrawal.is_due

    async def _look_up(self) -> _Lookup:
        wanted = self._wanted
        self._wanted = set()
        try:
            async with asyncio.timeout(LOOKUP_S_MAX):
                return await self._read(wanted)
        except (LokiError, TimeoutError) as error:
            _log.debug("claims not read", error=str(error) or "timed out")
            return _Lookup({}, {})

    async def _read(self, wanted: set[Tenure]) -> _Lookup:
        if self._may_be_rolled_back:
            return _Lookup({}, {})
        seen_revision = self._headers.revision
        revision, keys, headers = await self._keys.read_holders()
        self._cached = {
            disk_id: cached
            for disk_id, cached in self._cached.items()
            if cached[0] == headers.get(disk_id)
        }
        claims: dict[Tenure, Claims] = {}

        async def read(tenure: Tenure) -> None:
            with suppress(LokiError):
                found = await self._vouched(tenure, headers.get(tenure.disk_id))
                if found is not None:
                    claims[tenure] = found

        current = {key.tenure for key in keys.values()}
        await asyncio.gather(*map(read, sorted(wanted & current)))
        if revision < seen_revision or self._may_be_rolled_back:
            return _Lookup({}, {})
        return _Lookup(keys, claims)

    async def _vouched(
        self, tenure: Tenure, stored: StoredHeader | None
    ) -> Claims | None:
        """Return the claims of a tenure; None if it claims everything."""
        disk_id, started_ns = tenure
        if stored is None or stored.header.started_ns != started_ns:
            return None
        if not (voucher := stored.header.voucher):
            return None
        if disk_id not in self._cached:
            self._cached[disk_id] = stored, await self._keys.read(disk_id)
        _, claims = self._cached[disk_id]
        check = partial(has_voucher, self._store, disk_id, voucher)
        return claims if await in_own_thread(check, name="claims") else None


def _knows_all(known: ReadSet, keys: Keys) -> bool:
    """Whether a read counts every holder and running repair, as they are now."""
    lost = {marker.tenure for marker in known.lost}
    if any(marker.tenure not in lost for marker in running_in(keys).values()):
        return False
    return all(
        (before := known.holders.get(name)) is not None
        and (before.disk_id, before.placement) == (holder.disk_id, holder.placement)
        for name, holder in holders_in(keys).items()
    )
