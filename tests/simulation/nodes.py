"""A machine with its disk and clock, and the supervisor that keeps a server running."""

import contextlib
import math
from collections.abc import Callable, Iterator
from pathlib import Path

from simulation.platform.disks import Disk
from simulation.platform.loop import Injected
from simulation.platform.scheduler import SCHEDULER, Process, Signal
from simulation.servers import Server, Surroundings
from simulation.steps import NotPossible, Violation

from loki_py.config.schema import Config

RESTART_S = 3.0
"""How long the supervisor waits before restarting a server that exited by itself."""

READY_S_MAX = 2_000

ENDINGS = ("stop", "kill", "power")
"""How a server ends: by SIGTERM, by SIGKILL, or by a power cut."""


class Node:
    """One machine.

    Attributes:
        name, instance_id: the names of the machine, and of its process in the ring.
        mistakes: wrong settings for the next start.
        failing_writes: how many of the next writes raise an unexpected exception.
        is_member: whether the node currently belongs to the deployment.
        skew_ns: by how much its clock is ahead.
        backup: a `backups.Backup`, if one was completed.
        backup_disk: the disk that holds it.
        factor: the replication factor that its server was started with.
        received_ns: by tenant, the oldest timestamp that it was sent since all were
            known to be flushed. A new process cannot know that, and counts all again.
    """

    def __init__(
        self,
        number: int,
        folder: Path,
        around: Surroundings,
        config_of: Callable[[Node], Config],
    ) -> None:
        self.number, self.name = number, f"node-{number}"
        self.address = f"10.0.0.{number + 1}"
        self.target, self.instance_id = "all", self.name
        self.mistakes: dict[str, object] = {}
        self.failing_writes = 0
        self.disk = Disk(folder / self.name, around.network.reached)
        self.data = self.disk.root / "var" / "data"
        self.is_member = self.is_reserved = False
        self.skew_ns = self.factor = 0
        self.backup = None
        self.received_ns: dict[str, int] = {}
        self._ever_received_ns: dict[str, int] = {}
        self.backup_disk = Disk(folder / f"{self.name}-backup", around.network.reached)
        self.server: Server | None = None
        self._around, self._config_of = around, config_of
        self._children: list[Process] = []
        self._crash_in, self._crash_how, self._crash_kind = 0, "", ""
        self._changed = Signal()

    def __str__(self) -> str:
        return self.name

    @property
    def is_running(self) -> bool:
        return self.server is not None and self.server.process.is_alive

    @property
    def is_ready(self) -> bool:
        return self.server is not None and self.server.is_ready

    def has(self, component: str) -> bool:
        is_writer = component in {"ingester", "distributor"}
        return self.target == "all" or (self.target == "write") == is_writer

    def supervise(self) -> None:
        while True:
            self._changed.wait_for(
                lambda: self.is_member and not (self.is_reserved or self.is_running)
            )
            self.start()
            self.wait_for_end()
            if not self.is_reserved:
                SCHEDULER.sleep(RESTART_S)

    def join(self) -> None:
        self.is_member = True
        self._changed.notify()

    @contextlib.contextmanager
    def reserved(self) -> Iterator[None]:
        """Keep the supervisor and other steps away from this node during the block.

        Raises: NotPossible if the node is already reserved.
        """
        if self.is_reserved:
            raise NotPossible
        self.is_reserved = True
        try:
            yield
        finally:
            self.is_reserved = False
            self._changed.notify()

    def start(self) -> None:
        process = Process(self.name, self.disk, lambda: self.skew_ns, self._on_io)
        process.on_death.append(self._changed.notify)
        self._around.network.unpowered.discard(self.name)
        config = self._config_of(self)
        self.factor = config.common.replication_factor
        if self.server is not None:
            self._children += [each for each in self.server.children if each.is_alive]
        self.received_ns = dict(self._ever_received_ns)
        self.server = Server(config, process, self._around, self._on_push)

    def run_until_ready(self) -> None:
        """Start the server of a reserved node, as often as it takes to become ready."""
        for _ in range(READY_S_MAX):
            if self.is_ready:
                return
            if not self.is_running:
                self.start()
            SCHEDULER.sleep(1)
        raise Violation(f"a node does not become ready: {self}: {self.server}")

    def wait_for_end(self, timeout_s: float | None = None) -> bool:
        return self._changed.wait_for(lambda: not self.is_running, timeout_s)

    def end(self, how: str) -> None:
        """End the server and wait until it is gone; `how` is one of ENDINGS."""
        assert self.is_reserved, "the supervisor could start the next server meanwhile"
        if how == "stop" and self.is_running:
            self.server.terminate()
            self.wait_for_end()
        self._kill(how)
        if how == "power":
            self.disk.cut_power(SCHEDULER.rng.choice((0, 0.5, 0.9)))

    def crash_at(self, writes: int, how: str = "kill", kind: str = "") -> None:
        """Make the server crash at its nth write from now; 0 cancels the crash.

        If `kind` is given, only writes of that kind count.
        """
        self._crash_in, self._crash_how, self._crash_kind = writes, how, kind

    def _kill(self, how: str) -> None:
        if how == "power":
            self._around.network.unpowered.add(self.name)
        if self.server is not None:
            SCHEDULER.kill(self.server.process)
            # A merge process may outlive a killed parent: it notices the parent's death
            # only after finishing its job.
            if how != "kill" or SCHEDULER.rng.random() < 0.5:
                for process in (*self._children, *self.server.children):
                    SCHEDULER.kill(process)

    def _on_push(self, group) -> None:
        for tenant, start, end in group.row_spans():
            times = group.rows.timestamp_ns[start:end].tolist()
            for known in (self.received_ns, self._ever_received_ns):
                known[tenant] = min([*times, known.get(tenant, math.inf)])

    def _on_io(self, what: str) -> None:
        if self.failing_writes and self.is_ready:
            self.failing_writes -= 1
            raise Injected
        if self._crash_in and what.endswith(self._crash_kind):
            self._crash_in -= 1
            if not self._crash_in:
                self._around.network.reached(f"crash at: {what}")
                self._kill(self._crash_how)
                SCHEDULER.kill(SCHEDULER.current.process)
                SCHEDULER.block()
