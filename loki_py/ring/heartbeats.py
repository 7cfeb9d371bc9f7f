"""One small heartbeat per process, which stands for its entries in all rings.

Entries name their process, and are written only when they change. The heartbeat is
written on the condition that they are still in the store, so a process notices a lost
entry without reading it.

Owns one task, one lease and one watcher. Start it before the rings, and stop it after
them. Used on one event loop.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.logs import logger_of
from loki_py.base.runtime.tasks import TaskService, backoff_s
from loki_py.base.time_units import NS_PER_S
from loki_py.errors import LokiError
from loki_py.ring.clocks import ClockOffsets
from loki_py.ring.desc import Heartbeat
from loki_py.ring.encoding import encode
from loki_py.ring.key_mirror import HeartbeatMirror
from loki_py.ring.kv.abc import KvStore, KvUnavailable, LeaseGone, RevisionConflict
from loki_py.ring.lifecycler import Lifecycler
from loki_py.ring.settings import RingSettings
from loki_py.ring.watcher import KeyWatcher, RingWatcher

_log = logger_of("ring")


class Heartbeats(TaskService):
    """Sends the heartbeat of this process, and passes all heartbeats to its watchers.

    Args:
        reads_min: the versions of shared formats that other members must read.

    Attributes:
        process_id: unique and short, because the store keeps every heartbeat.
        watcher: has the heartbeats of all processes. Only these keys change often
            enough to reveal every rollback of the store.
        clocks: compares the clocks of the processes.
        store_error: why the store rejected the last heartbeat; empty if it did not.
    """

    def __init__(
        self,
        kv: KvStore,
        settings: RingSettings,
        process_id: str,
        clock: Clock,
        reads_min: Mapping[str, int] | None = None,
    ) -> None:
        self._reads_min = reads_min or {}
        self.process_id, self.store_error = process_id, ""
        self._kv, self._settings, self._clock = kv, settings.of_heartbeats, clock
        self._key = self._settings.instance_key(process_id)
        self.watcher = KeyWatcher(kv, HeartbeatMirror(settings, clock), clock)
        self.watcher.subscribe(self._pass_on)
        self.clocks = ClockOffsets()
        self._watchers: list[RingWatcher] = []
        self._lifecyclers: list[Lifecycler] = []
        self._started_ns = clock.now_ns()
        self._lease = self._renewed_ns = 0
        self._had_conflict = False

    def add_watcher(self, watcher: RingWatcher) -> None:
        self._watchers.append(watcher)

    def add_entry(self, lifecycler: Lifecycler) -> None:
        """Let the heartbeat stand for an entry; before its lifecycler starts."""
        lifecycler.rely_on(self.process_id)
        self._lifecyclers.append(lifecycler)

    async def start(self) -> None:
        await self.watcher.start()
        await super().start()

    async def stop(self) -> None:
        await super().stop()
        await self.watcher.stop()
        if not self.store_error:
            with suppress(KvUnavailable):  # the key also ends with its lease
                await self._kv.delete(self._key)

    def reason_not_ready(self) -> str | None:
        """Halt a rolling upgrade that skips a release.

        A process of too old a release that starts after us does not count.
        """
        running = (each for watcher in self._watchers for each in watcher.writable())
        for each in running:
            if each.started_ns > self._started_ns:
                continue
            if not each.process_id:
                return (
                    f"{each.instance_id} runs 0.2.0 or an earlier release; upgrade all"
                    " members to 0.3.0 first, or stop all of that release"
                )
            if any(each.reads.get(f, 0) < low for f, low in self._reads_min.items()):
                return (
                    f"{each.instance_id} runs {each.release}, which is too old; upgrade"
                    " all members to its next release first, or stop all that run it"
                )
        return None

    async def beat(self) -> None:
        """Write the heartbeat, or have the entries written if one of them is lost.

        Raises: KvUnavailable, LeaseGone, RevisionConflict; the caller tries again.
        """
        # Only every other attempt can conflict, so that trouble with one entry does not
        # make the process look dead in all rings.
        checked = () if self._had_conflict else self._lifecyclers
        try:
            await self._renew_lease()
            heartbeat = Heartbeat(self.process_id, self._clock.now_ns())
            await self._kv.write(
                {self._key: encode(heartbeat)},
                lease=self._lease,
                expected={each.key: each.revision for each in checked if each.revision},
            )
        except LeaseGone:
            self._lease = 0
            raise
        except RevisionConflict:
            self._had_conflict = True
            for lifecycler in self._lifecyclers:
                lifecycler.rewrite()
            raise
        self._had_conflict = False

    async def _renew_lease(self) -> None:
        now_ns = self._clock.monotonic_ns()
        if not self._lease:
            self._lease = await self._kv.grant(self._settings.lease_s)
        elif now_ns - self._renewed_ns >= self._settings.renewal_ns:
            await self._kv.keep_alive(self._lease)
        else:
            return
        self._renewed_ns = now_ns

    def _pass_on(self) -> None:
        processes = self.watcher.values
        heartbeats = {name: each.heartbeat_ns for name, each in processes.items()}
        self.clocks.note(heartbeats, now_ns=self._clock.now_ns())
        for watcher in self._watchers:
            watcher.note_heartbeats(heartbeats)

    async def _run(self) -> None:
        failures, period_s = 0, self._settings.heartbeat_period_ns / NS_PER_S
        while True:
            try:
                await self.beat()
            except LokiError as error:
                failures += 1
                if isinstance(error, KvUnavailable):
                    if not self.store_error:
                        _log.warning("heartbeat not written", error=str(error))
                    self.store_error = str(error)
                else:  # the store responds, so the next attempt is likely to succeed
                    failures = 0
                await asyncio.sleep(min(period_s, backoff_s(failures)))
            else:
                failures, self.store_error = 0, ""
                await asyncio.sleep(period_s)
