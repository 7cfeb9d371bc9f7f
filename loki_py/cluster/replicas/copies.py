"""Let the compactor delete local copies of entries on all ingesters of a ring.

Unlike a read, an eviction needs every ingester that may hold data, not a quorum.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass

from loki_py.base.runtime.logs import logger_of
from loki_py.cluster.protocols import LocalCopies
from loki_py.errors import LokiError
from loki_py.holders.ring import HolderRing
from loki_py.ring.desc import InstanceDesc

log = logger_of("compactor")


@dataclass(frozen=True, slots=True)
class ReplicatedCopies:
    """A `LocalCopies` that calls all ingesters at once."""

    ring: HolderRing
    client_of: Callable[[InstanceDesc], LocalCopies]

    async def evict(
        self, tenant: str, *, start_ns: int, end_ns: int, token: str
    ) -> bool:
        return await self._all(
            tenant,
            lambda one: one.evict(
                tenant, start_ns=start_ns, end_ns=end_ns, token=token
            ),
        )

    async def drop_copies(self, tenant: str, *, end_ns: int) -> bool:
        return await self._all(
            tenant, lambda one: one.drop_copies(tenant, end_ns=end_ns)
        )

    async def drop_replaced(self, tenant: str, packs: Collection[str]) -> None:
        async def call(one: LocalCopies) -> bool:
            await one.drop_replaced(tenant, packs)
            return True

        await self._all(tenant, call)

    async def _all(
        self, tenant: str, call: Callable[[LocalCopies], Awaitable[bool]]
    ) -> bool:
        """Return whether every ingester that may hold data returned True."""
        problems = []
        if self.ring.is_unreachable or self.ring.reason_not_ready():
            problems.append("the ring of ingesters is not up to date")

        async def result_of(instance: InstanceDesc) -> bool:
            try:
                return await call(self.client_of(instance))
            except LokiError as error:
                problems.append(str(error))
                return False

        members = self.ring.read_set()
        problems += [f"ingester {each.instance_id} is down" for each in members.missing]
        results = await asyncio.gather(*map(result_of, members.queried))
        if problems:
            log.warning(
                "cannot drop the local copies of all ingesters",
                tenant=tenant,
                reason="; ".join(problems),
            )
        return all(results) and not problems
