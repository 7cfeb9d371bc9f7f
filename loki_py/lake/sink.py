"""Keep one ClickHouse server in sync, without blocking the compactor or other sinks.

Owns a task, and a child process while it works.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from prometheus_client import Counter

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import end_task, supervise
from loki_py.compaction.process import JobRunner
from loki_py.errors import LokiError
from loki_py.lake.clickhouse import sync_tenant

log = logger_of("lake")


@dataclass(slots=True, eq=False)
class Sink:
    """Copies changed snapshots to ClickHouse; a failed copy is retried next round.

    Attributes:
        failures: counts failed copies.
        owns: see `Compactor.owns`; a tenant that has moved is left to its new owner.
    """

    dsn: str = field(repr=False)
    jobs: JobRunner
    failures: Counter
    owns: Callable[[str], bool | None] = lambda _: True
    _wanted: dict[str, str] = field(default_factory=dict)
    _copied: dict[str, str] = field(default_factory=dict)
    _problems: dict[str, str] = field(default_factory=dict)
    _due: dict[str, None] = field(default_factory=dict)
    _has_work: asyncio.Event = field(default_factory=asyncio.Event)
    _task: asyncio.Task[None] | None = None

    @property
    def target(self) -> str:
        """The DSN without credentials."""
        parts = urlsplit(self.dsn)
        return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path}"

    async def start(self) -> None:
        self._task = supervise(self._run, "clickhouse", is_essential=False)

    async def stop(self) -> None:
        await end_task(self._task)
        await asyncio.to_thread(self.jobs.close)

    def note(self, tenant: str, name: str) -> None:
        """Record a tenant's current snapshot. Thread-safe."""
        if self._task is not None:
            self._task.get_loop().call_soon_threadsafe(self._note, tenant, name)

    def status(self) -> list[dict[str, object]]:
        """Return the sync status of each tenant."""
        return [
            {
                "target": self.target,
                "tenant": tenant,
                "is_current": self._copied.get(tenant) == name,
                "problem": self._problems.get(tenant, ""),
            }
            for tenant, name in sorted(self._wanted.items())
            if self.owns(tenant) is not False
        ]

    def _note(self, tenant: str, name: str) -> None:
        self._wanted[tenant] = name
        self._due[tenant] = None
        self._has_work.set()

    async def _run(self) -> None:
        while await self._has_work.wait():
            while self._due:
                del self._due[tenant := next(iter(self._due))]
                is_current = self._copied.get(tenant) == self._wanted[tenant]
                if not is_current and self.owns(tenant) is not False:
                    await self._copy(tenant, self._wanted[tenant])
            self._has_work.clear()
            await asyncio.to_thread(self.jobs.stop)

    async def _copy(self, tenant: str, name: str) -> None:
        try:
            days = await asyncio.to_thread(self.jobs.run, sync_tenant, self.dsn, tenant)
        except Exception as error:  # continue with other tenants
            self._problems[tenant] = reason = str(error) or type(error).__name__
            self._due.pop(tenant, None)
            self.failures.inc()
            log.error(  # noqa: TRY400  # with a traceback only if it is unexpected
                "copy to ClickHouse failed",
                target=self.target,
                tenant=tenant,
                reason=reason,
                exc_info=None if isinstance(error, LokiError) else error,
            )
            return
        self._copied[tenant] = name
        self._problems.pop(tenant, None)
        if days:
            log.info("days copied", target=self.target, tenant=tenant, days=days)
