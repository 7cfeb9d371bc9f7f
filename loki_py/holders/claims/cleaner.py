"""Withdraw all claims after a rollback of etcd, and delete those of former holders.

Owns one task.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, in_own_thread
from loki_py.errors import LokiError
from loki_py.holders.claims.keys import ClaimKeys
from loki_py.holders.claims.vouchers import disks_with_vouchers, remove_vouchers
from loki_py.storage.abc import ObjectStore

CHECK_S = 1.0
"""How often the count of rollbacks is checked."""

SWEEP_S = 600.0
"""How often the claims of former holders are looked for."""

_log = logger_of("ring")


@dataclass
class ClaimWithdrawal(TaskService):
    """Runs in every process, because any of them may be the only one to notice.

    Attributes:
        rollbacks: counts the rollbacks of etcd that this process has noticed.
    """

    is_essential = False  # this process reads no claims meanwhile

    keys: ClaimKeys
    rollbacks: Callable[[], int]
    _handled_count: int = 0

    @property
    def is_due(self) -> bool:
        """Whether the claims in etcd may be those of a snapshot."""
        return self.rollbacks() != self._handled_count

    async def withdraw(self) -> None:
        """Raises: Unavailable, CorruptData."""
        count = self.rollbacks()
        await self.keys.withdraw_all()
        self._handled_count = count

    async def _run(self) -> None:
        is_logged = False
        while True:
            await asyncio.sleep(CHECK_S)
            try:
                if self.is_due:
                    await self.withdraw()
                is_logged = False
            except LokiError as error:
                if not is_logged:
                    _log.warning("outdated claims not withdrawn", error=str(error))
                is_logged = True


@dataclass
class ClaimSweeper(TaskService):
    """Runs in every ingester; other processes may have read-only access."""

    is_essential = False

    keys: ClaimKeys
    store: ObjectStore

    async def sweep(self) -> None:
        """Delete the claims of disks that no key names. Raises: LokiError."""
        # List first: a holder writes its key before its voucher.
        listing = partial(disks_with_vouchers, self.store)
        vouched = await in_own_thread(listing, name="claims")
        _, keys, headers = await self.keys.read_holders()
        held = {key.disk_id for key in keys.values()}
        for disk_id in sorted({*vouched, *headers} - held):
            removal = partial(remove_vouchers, self.store, disk_id)
            await in_own_thread(removal, name="claims")
            if disk_id in headers:
                await self.keys.remove(disk_id, revision=headers[disk_id].revision)

    async def _run(self) -> None:
        while True:
            await asyncio.sleep(SWEEP_S)
            try:
                await self.sweep()
            except LokiError as error:
                _log.warning("claims of former holders not deleted", error=str(error))
