"""Start services in order, stop them in reverse, and report readiness."""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from operator import countOf
from typing import Any, Protocol

from loki_py.base.runtime.logs import logger_of

_log = logger_of("lifecycle")

ReadinessCheck = Callable[[], str | None]
"""A function that returns why the process is not ready, or None if it is ready."""


class Service(Protocol):
    """Something that runs from `start` to `stop`."""

    async def start(self) -> None:
        """Return once the service is running; raise if it cannot start."""
        ...

    async def stop(self) -> None:
        """Finish accepted work, then close; called once, after `start`."""
        ...


async def _nothing() -> None:
    pass


@dataclass(frozen=True, slots=True)
class Hooks:
    """A service that consists of a function for the start, the stop, or both."""

    start: Callable[[], Any] = _nothing
    stop: Callable[[], Any] = _nothing


class ServiceState(Enum):
    """The states of a service, by the names that Loki prints."""

    NEW = "New"
    STARTING = "Starting"
    RUNNING = "Running"
    STOPPING = "Stopping"
    TERMINATED = "Terminated"
    FAILED = "Failed"


@dataclass(slots=True)
class Lifecycle:
    """The services of one process, in the order in which they start.

    Attributes:
        services: the services by name; each may depend on earlier services.
        checks: additional readiness checks.
        terminate: begins a clean stop of the process.
        first_check: a readiness check that also explains why the start is waiting.
        failure: why the process must exit with an error; empty if nothing has failed.
        draining: set once shutdown begins; the process finishes its current work and
            reports that it is not ready.
    """

    services: Mapping[str, Service]
    checks: Sequence[ReadinessCheck] = ()
    terminate: Callable[[], None] = lambda: None
    first_check: ReadinessCheck = lambda: None
    failure: str = ""
    draining: bool = False
    states: dict[str, ServiceState] = field(init=False)

    def __post_init__(self) -> None:
        self.states = dict.fromkeys(self.services, ServiceState.NEW)

    @property
    def is_running(self) -> bool:
        """Whether all services are running and shutdown has not begun."""
        running_count = countOf(self.states.values(), ServiceState.RUNNING)
        return not self.draining and running_count == len(self.states)

    def fail(self, reason: str) -> None:
        """Refuse further work, and have the process stop with an error."""
        self.failure = self.failure or reason
        if not self.draining:
            self.draining = True
            self.terminate()

    async def start(self) -> None:
        """Start every service in order; stop at the first failure.

        Raises: the failed service's error; services already started keep running.
        """
        for name, service in self.services.items():
            self.states[name] = ServiceState.STARTING
            try:
                await service.start()
            except BaseException:
                self.states[name] = ServiceState.FAILED
                raise
            self.states[name] = ServiceState.RUNNING
            _log.debug("service runs", service=name)

    async def stop(self) -> None:
        """Stop the running services in reverse order, continuing after failures.

        Raises: the first failure, after every service was asked to stop.
        """
        self.draining = True
        failures: list[Exception] = []
        for name, service in reversed(list(self.services.items())):
            if self.states[name] is not ServiceState.RUNNING:
                continue
            self.states[name] = ServiceState.STOPPING
            try:
                await service.stop()
            except Exception as error:  # noqa: BLE001  # raised again below
                _log.exception("service did not stop cleanly", service=name)
                self.states[name] = ServiceState.FAILED
                failures.append(error)
            else:
                self.states[name] = ServiceState.TERMINATED
        if failures:
            raise failures[0]

    def short_reason(self) -> str | None:
        """Like `reason_not_ready`, but name the starting service instead of counts."""
        starting = [n for n, s in self.states.items() if s is ServiceState.STARTING]
        if starting and not (self.draining or self.first_check()):
            return f"it is starting its {starting[0]}"
        return self.reason_not_ready()

    def reason_not_ready(self) -> str | None:
        """Return why the process should get no requests, None if it should."""
        if self.failure:
            return f"Application is stopping: {self.failure}"
        if self.draining:
            return "Application is stopping"
        if reason := self.first_check():
            return reason
        if not self.is_running:
            counts = Counter(state.value for state in self.states.values())
            listed = "".join(f"{name}: {count}\n" for name, count in counts.items())
            return f"Some services are not Running:\n{listed}"
        for check in self.checks:
            if reason := check():
                return reason
        return None
