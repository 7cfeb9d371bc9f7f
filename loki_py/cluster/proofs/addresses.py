"""Find the ingesters that send heartbeats, but that this process cannot call.

An ingester is probed when it is new, and while its connection or its last probe has
failed. Of the others, one is probed per heartbeat period, so an idle process makes no
more calls in a large ring than in a small one. Used on one event loop.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import Tasks, end_task
from loki_py.errors import LokiError
from loki_py.ring.desc import FailedProbe, InstanceDesc

PROBE_S_MAX = 3.0

SILENT_PERIODS_MAX = 2
"""After this many periods without a heartbeat, an ingester is not said to run."""

REPORTED_MAX = 10
"""How many ingesters one process reports; its ring entry must stay small."""

_log = logger_of("ring")


class Probed(Protocol):
    """The client of an ingester in another process."""

    @property
    def is_connected(self) -> bool: ...

    async def probe(self, timeout_s: float) -> None: ...


@dataclass(slots=True)
class _Target:
    """One process of an ingester.

    Attributes:
        heard_ns: when we first saw its last heartbeat.
        reached_ns: when its last probe began, if that succeeded.
        failed_heartbeat_ns: its last heartbeat when its probes began to fail.
        error: set if a probe failed after a further heartbeat showed it to be alive.
    """

    desc: InstanceDesc
    heard_ns: int
    is_being_probed: bool = False
    reached_ns: int | None = None
    failed_heartbeat_ns: int | None = None
    error: str = ""


class AddressProbes:
    """Probes ingesters in the background."""

    def __init__(
        self, client_of: Callable[[InstanceDesc], Probed], *, period_ns: int
    ) -> None:
        self._client_of, self._period_ns = client_of, period_ns
        self._targets: dict[tuple[str, int], _Target] = {}
        self._next_ns = 0
        self._probes = Tasks()

    async def stop(self) -> None:
        await asyncio.gather(*map(end_task, self._probes))

    def failures(self) -> tuple[FailedProbe, ...]:
        found = self._targets.items()
        failed = [FailedProbe(*key, each.error) for key, each in found if each.error]
        return tuple(failed[:REPORTED_MAX])

    def start_due(self, ingesters: Sequence[InstanceDesc], *, now_ns: int) -> None:
        """Start the probes that are due; the time is monotonic."""
        known, self._targets = self._targets, {}
        for desc in ingesters:
            key = desc.instance_id, desc.started_ns
            target = self._targets[key] = known.get(key) or _Target(desc, now_ns)
            if desc.heartbeat_ns != target.desc.heartbeat_ns:
                target.heard_ns = now_ns
            elif now_ns - target.heard_ns > SILENT_PERIODS_MAX * self._period_ns:
                target.failed_heartbeat_ns, target.error = None, ""
            target.desc = desc
            if target.reached_ns is None or not self._client_of(desc).is_connected:
                self._start(target, now_ns)
        idle = [each for each in self._targets.values() if not each.is_being_probed]
        if idle and now_ns >= self._next_ns:
            self._next_ns = now_ns + self._period_ns
            self._start(min(idle, key=lambda each: each.reached_ns or 0), now_ns)

    def _start(self, target: _Target, now_ns: int) -> None:
        if not target.is_being_probed:
            target.is_being_probed = True
            self._probes.start(self._probe(target, now_ns))

    async def _probe(self, target: _Target, now_ns: int) -> None:
        desc = target.desc
        try:
            await self._client_of(desc).probe(PROBE_S_MAX)
        except LokiError as error:
            target.reached_ns = None
            if target.failed_heartbeat_ns is None:
                target.failed_heartbeat_ns = target.desc.heartbeat_ns
            elif desc.heartbeat_ns != target.failed_heartbeat_ns and not target.error:
                name = desc.instance_id
                target.error = str(error).removeprefix(f"ingester {name}: ")
                _log.warning(
                    "ingester runs, but cannot be called",
                    ingester=name,
                    address=desc.address,
                    error=target.error,
                )
        else:
            target.reached_ns, target.failed_heartbeat_ns, target.error = (
                now_ns,
                None,
                "",
            )
        finally:
            target.is_being_probed = False
