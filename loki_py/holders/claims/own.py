"""Write the claims of this ingester; see `desc`.

Invariant: while a header in etcd may name a voucher that exists, a claim there covers
every acknowledged entry that queriers cannot see in the object store. If etcd does not
take a claim in time, the vouchers are deleted instead. Used on the event loop.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from typing import Protocol

from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.metrics import Metrics
from loki_py.base.runtime.shared_calls import SharedCall
from loki_py.base.runtime.tasks import in_own_thread
from loki_py.base.time_units import HOUR_NS, NS_PER_S
from loki_py.errors import LokiError
from loki_py.holders.claims.desc import UNVOUCHED, VERSION, ClaimsHeader
from loki_py.holders.claims.keys import ClaimKeys
from loki_py.holders.claims.ledger import ClaimLedger
from loki_py.holders.claims.vouchers import remove_vouchers, write_voucher
from loki_py.holders.desc import Tenure
from loki_py.ring.kv.abc import RevisionConflict
from loki_py.storage.abc import ObjectStore

WRITE_S_MAX = 1.0
"""How long a push waits for etcd, before the vouchers are deleted."""

WITHDRAWAL_S_MAX = 3.0
"""How much longer it then waits for either store."""

CHECK_NS = 10 * NS_PER_S
"""How often the header is checked, and claims are narrowed."""

VOUCHER_NS_MIN = 10 * NS_PER_S
VOUCHER_NS_MAX = HOUR_NS
"""The ages at which a voucher is replaced if claims were widened, and in any case.

A snapshot of etcd that lacks a claim then names a voucher that no longer exists.
"""

log = logger_of("ring")


class Holdings(Protocol):
    """What an ingester holds."""

    @property
    def has_losses(self) -> bool: ...

    def tenants(self) -> list[str]: ...

    def held_from_ns(self, tenant: str) -> int | None: ...


class OwnClaims:
    """The claims of one process; an `intake.Claimant`.

    Args:
        tenure: returns our disk id and start time, as the holder key has them.
        index_lag_ns: how long queriers may take to notice a flush.
    """

    def __init__(
        self,
        keys: ClaimKeys,
        store: ObjectStore,
        *,
        tenure: Callable[[], Tenure],
        index_lag_ns: int,
        clock: Clock,
        registry: CollectorRegistry,
    ) -> None:
        self._keys = keys
        self._store = store
        self._tenure = tenure
        self._index_lag_ns = index_lag_ns
        self._clock = clock
        self._ledger = ClaimLedger()
        self._writing = asyncio.Lock()  # never held during a call to the object store
        self._header = UNVOUCHED
        self._revision = 0  # of the header; 0 if what etcd has is in doubt
        self._offered: set[str] = set()  # existing vouchers that a header may name
        self._wanted_ns: dict[str, int] = {}  # the timestamps that pushes wait for
        self._widenings = SharedCall(self._widen, "claim-write")
        self._withdrawals = SharedCall(self._withdraw, "claim-withdrawal")
        self._is_stuck = False  # whether neither store has responded to a push
        self._has_old_vouchers = False
        self._withdrawals_count = 0  # that have ended, in any way
        # These three are times of the monotonic clock.
        self._vouched_ns = 0
        self._renewal_ns = 0
        self._check_ns = 0
        new = Metrics(registry, "loki_py_")
        self._writes = new.counter(
            "claim_writes_total", "Claims that this ingester has written or removed."
        )
        text = "1 if this ingester's claims count, 0 if it claims everything."
        new.gauge("claims_vouched", text).set_function(lambda: self._is_vouched)

    async def close(self) -> None:
        await self._widenings.close()
        await self._withdrawals.close()

    async def cover(self, oldest_ns: Mapping[str, int]) -> Collection[str]:
        """Claim stored entries; see `Claimant`."""
        if not (uncovered := self._uncovered(oldest_ns)):
            return ()
        for tenant, ns in uncovered.items():
            self._wanted_ns[tenant] = min(ns, self._wanted_ns.get(tenant, ns))
        calls = {self._widenings.next()}
        if self._is_stuck:  # the other tenants of the group must not wait as well
            self._withdrawals.next()
            return uncovered
        await asyncio.wait(calls, timeout=WRITE_S_MAX)
        if self._uncovered(uncovered):
            calls.add(self._withdrawals.next())
            with suppress(TimeoutError):
                async with asyncio.timeout(WITHDRAWAL_S_MAX):
                    while calls and self._uncovered(uncovered):
                        _, calls = await asyncio.wait(
                            calls, return_when=asyncio.FIRST_COMPLETED
                        )
        uncovered = self._uncovered(uncovered)
        self._is_stuck = bool(uncovered)
        return uncovered

    def note_flush(self, tenant: str) -> None:
        review_ns = self._clock.monotonic_ns() + self._index_lag_ns + NS_PER_S
        self._ledger.note_flush(tenant, review_ns=review_ns)

    async def update(self, holdings: Holdings) -> None:
        """Make the claims count, and narrow them. Raises: LokiError."""
        is_check_due = self._clock.monotonic_ns() >= self._check_ns
        async with self._writing:
            if self._revision and is_check_due:
                stored = await self._keys.read_header(self._tenure().disk_id)
                if stored != (self._header, self._revision):
                    self._revision = 0
            if not self._revision:
                await self._reset()
            self._is_stuck = False
        if self._needs_voucher(holdings):
            await self._vouch(holdings)
        if self._has_old_vouchers:
            await self._remove_vouchers(but=self._header.voucher)
            self._has_old_vouchers = False
        if is_check_due:
            self._check_ns = self._clock.monotonic_ns() + CHECK_NS
            await self._narrow(holdings)

    @property
    def _is_vouched(self) -> bool:
        return self._header.voucher in self._offered

    def _needs_voucher(self, holdings: Holdings) -> bool:
        if self._is_vouched:
            return self._clock.monotonic_ns() >= self._renewal_ns
        # Only the ingester itself could tell of entries that it has lost.
        return not holdings.has_losses

    def _uncovered(self, oldest_ns: Mapping[str, int]) -> dict[str, int]:
        return self._ledger.uncovered(oldest_ns) if self._offered else {}

    async def _widen(self) -> None:
        """Write the claims that pushes wait for; if that fails, they withdraw."""
        with suppress(LokiError):
            async with self._writing:
                wanted_ns = self._wanted_ns
                self._wanted_ns = {}
                if self._revision:
                    with suppress(RevisionConflict):
                        await self._write_wider(self._uncovered(wanted_ns))
                if not self._revision:
                    await self._reset()
                self._is_stuck = False

    async def _withdraw(self) -> None:
        """Claim everything, without etcd."""
        if not (vouchers := set(self._offered)):
            return
        try:
            await self._remove_vouchers()
        except LokiError as error:
            log.warning("claims neither written nor withdrawn", error=str(error))
        else:
            log.warning("claims withdrawn, because etcd did not take a new one in time")
            self._offered -= vouchers
            self._is_stuck = False
        # It may have deleted a voucher although it failed, or one written meanwhile.
        self._withdrawals_count += 1
        self._renewal_ns = 0

    async def _reset(self) -> None:
        """Claim everything, and find out which claims etcd has; under the lock."""
        disk_id, started_ns = self._tenure()
        header = ClaimsHeader(VERSION, started_ns)  # no other process writes this one
        _, revision = await self._keys.read_header(disk_id)
        revision = await self._keys.write(disk_id, header, {}, revision=revision)
        self._header = header
        self._has_old_vouchers = True
        self._offered.clear()
        review_ns = self._clock.monotonic_ns() + self._index_lag_ns + CHECK_NS
        self._ledger.load(await self._keys.read(disk_id), review_ns=review_ns)
        self._revision = revision

    async def _vouch(self, holdings: Holdings) -> None:
        """Have the header name a new voucher, once the claims cover all entries."""
        disk_id, started_ns = self._tenure()
        if not self._is_vouched:  # write most claims while no push has to wait
            async with self._writing:
                await self._write_wider(_held_by(holdings))
        write = partial(
            write_voucher, self._store, disk_id, now_ns=self._clock.now_ns()
        )
        withdrawals_count = self._withdrawals_count
        voucher = await in_own_thread(write, name="claims")
        self._has_old_vouchers = True
        async with self._writing:
            was_vouched = self._is_vouched
            self._offered.add(voucher)  # from now on, pushes wait for their claims
            if not was_vouched:
                await self._write_wider(_held_by(holdings))
            self._vouched_ns = self._clock.monotonic_ns()
            if self._withdrawals_count == withdrawals_count:
                self._renewal_ns = self._vouched_ns + VOUCHER_NS_MAX
            await self._write({}, ClaimsHeader(VERSION, started_ns, voucher))
            self._offered &= {voucher}

    async def _narrow(self, holdings: Holdings) -> None:
        async with self._writing:
            if self._is_vouched and not holdings.has_losses:
                changes = self._ledger.narrow(
                    holdings.held_from_ns,
                    now_ns=self._clock.now_ns(),
                    monotonic_ns=self._clock.monotonic_ns(),
                )
                if changes:
                    await self._write(changes, self._header)

    async def _write_wider(self, oldest_ns: Mapping[str, int]) -> None:
        if claims := self._ledger.widened(oldest_ns, now_ns=self._clock.now_ns()):
            self._renewal_ns = min(self._renewal_ns, self._vouched_ns + VOUCHER_NS_MIN)
            await self._write(claims, self._header)
            self._ledger.granted |= claims

    async def _write(
        self, changes: Mapping[str, int | None], header: ClaimsHeader
    ) -> None:
        """Write under the lock; after any failure, `_reset` is due."""
        revision = self._revision
        self._revision = 0
        if not revision:
            raise RevisionConflict("an earlier write of claims has failed")
        self._revision = await self._keys.write(
            self._tenure().disk_id,
            header,
            changes,
            revision=revision,
            former=self._header,
        )
        self._header = header
        self._writes.inc(len(changes))

    async def _remove_vouchers(self, *, but: str = "") -> None:
        removal = partial(remove_vouchers, self._store, self._tenure().disk_id, but=but)
        await in_own_thread(removal, name="claims")


def _held_by(holdings: Holdings) -> dict[str, int]:
    found = ((tenant, holdings.held_from_ns(tenant)) for tenant in holdings.tenants())
    return {tenant: ns for tenant, ns in found if ns is not None}
