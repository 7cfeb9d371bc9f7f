"""Publish this process's report, and act on the reports of all processes.

Owns one task, and the probes.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_address

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService
from loki_py.base.time_units import MINUTE_NS, NS_PER_S
from loki_py.cluster.proofs import reports
from loki_py.cluster.proofs.addresses import PROBE_S_MAX, AddressProbes
from loki_py.cluster.proofs.reports import Misconfiguration
from loki_py.cluster.proofs.security import SecurityProof
from loki_py.cluster.proofs.store import StoreProof
from loki_py.errors import LokiError
from loki_py.holders.ring import HolderRing
from loki_py.ring.desc import InstanceState, Report
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.watcher import RingWatcher

TICK_S = 1.0

ROLLOUT_NS = 2 * MINUTE_NS
"""How long tokens, roles and keys may differ; new ones reach the members one by one."""

_log = logger_of("ring")


@dataclass
class Reporter(TaskService):
    """Used on one event loop.

    Attributes:
        processes, own: the ring of all processes, and our entry in it.
        ingester_id: the id of our ingester; empty without one.
        settings: returns `Report.settings`.
        probes: None if this process calls no ingesters, and so may be unable to.
    """

    ring: HolderRing
    processes: RingWatcher
    own: Lifecycler
    clock: Clock
    ingester_id: str
    settings: Callable[[], dict[str, str]]
    store: StoreProof
    probes: AddressProbes | None
    security: SecurityProof
    _differing_since_ns: dict[str, int] = field(default_factory=dict)  # by setting
    _overdue: tuple[Misconfiguration, ...] = ()
    _is_address_settled: bool = False
    _listening_ns: int | None = None  # since when our ingester can be called; monotonic
    _forgotten: frozenset[str] = frozenset()
    _logged: frozenset[Misconfiguration] = frozenset()

    def __post_init__(self) -> None:
        self._publish()

    async def stop(self) -> None:
        await super().stop()
        if self.probes is not None:
            await self.probes.stop()

    def misconfigurations(self) -> tuple[Misconfiguration, ...]:
        ingesters = self.ring.ring.instances
        found = reports.misconfigurations(self.processes.writable(), ingesters)
        return found + self._overdue

    def note_probe(self, address: str) -> None:
        """Record a probe; one to the address of our previous process proves nothing."""
        self._is_address_settled |= address == self.own.desc.address

    def reason_not_ready(self) -> str | None:
        """Return why our ingester's address is in doubt, so that a rollout waits.

        A host name is exempt, because it may resolve only once the process is ready.
        """
        address = self.own.desc.address
        if self._is_address_settled or not self.ingester_id or not _has_ip(address):
            return None
        for each in self.misconfigurations():
            if (each.kind, each.subject) == ("address", self.ingester_id):
                return each.message
        if self._awaits_probe():
            return f"no other process has called this ingester at {address} yet"
        return None

    def update(self) -> None:
        """Start the probes that are due, publish our report, and read all reports."""
        now_ns = self.clock.monotonic_ns()
        queried = self.ring.read_set().queried
        serving = {
            i.instance_id: i for i in queried if i.state != InstanceState.LEAVING
        }
        if serving.pop(self.ingester_id, None) is None:
            self._listening_ns = None
        elif self._listening_ns is None:
            self._listening_ns = now_ns
        may_call = self.security.key or not self.security.digests
        if self.probes is not None and may_call:
            self.probes.start_due([*serving.values()], now_ns=now_ns)
        # Once we serve, a newcomer that cannot call us must not end our readiness.
        if self._listening_ns is not None and not self.reason_not_ready():
            self._is_address_settled = True
        self._publish()
        self._compare_security(now_ns)
        found = self.misconfigurations()
        self.ring.warnings = reports.warnings_of(found)
        for each in found:
            if each not in self._logged:
                _log.warning("misconfiguration found", reason=each.message)
        self._logged = frozenset(found)

    async def forget_corrected(self) -> None:
        """Remove the reports of killed predecessors, which would count after our stop.

        A process that still runs registers again, and is then left alone.
        """
        found = reports.corrected_by(self.own.desc, self.processes.writable())
        with suppress(LokiError):
            for process_id in sorted(found - self._forgotten):
                await self.processes.forget(process_id)
                self._forgotten |= {process_id}

    async def _run(self) -> None:
        while True:
            self.update()
            await self.forget_corrected()
            await asyncio.sleep(TICK_S)

    def _compare_security(self, now_ns: int) -> None:
        found = reports.security_differences(self.processes.writable())
        self.security.is_disputed = bool(found)
        since_ns = self._differing_since_ns = {
            each.subject: self._differing_since_ns.get(each.subject, now_ns)
            for each in found
        }
        self._overdue = tuple(
            each for each in found if now_ns - since_ns[each.subject] >= ROLLOUT_NS
        )

    def _publish(self) -> None:
        report = Report(
            self.settings(),
            probes=bool(self.probes),
            failed_probes=self.probes.failures() if self.probes else (),
            store_refusal=self.store.reason_not_ready() or "",
            foreign_mark=self.store.foreign_mark,
            security=self.security.published(),
        )
        self.own.publish(report)

    def _awaits_probe(self) -> bool:
        """Whether another process may still call us, or report that it cannot."""
        # A report takes two failed probes, with one of our heartbeats between them.
        wait_ns = self.ring.settings.heartbeat_period_ns
        wait_ns += int((2 * PROBE_S_MAX + 4 * TICK_S) * NS_PER_S)
        since_ns = self._listening_ns
        if since_ns is not None and self.clock.monotonic_ns() > since_ns + wait_ns:
            return False
        return any(
            report.probes and desc.instance_id != self.own.desc.instance_id
            for _, desc, report in reports.reporting(self.processes.writable())
        )


def _has_ip(address: str) -> bool:
    try:
        ip_address(address.rpartition(":")[0].strip("[]"))
    except ValueError:
        return False
    return True
