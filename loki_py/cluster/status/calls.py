"""The status calls that an ingester serves, for itself and for relaying processes.

Used on one event loop.
"""

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from msgspec.structs import replace

from loki_py.base.runtime.clock import Clock
from loki_py.base.time_units import NS_PER_S
from loki_py.model.process_status import ProcessStatus
from loki_py.wire import messages as wire
from loki_py.wire.messages import encode_message

RELAY_NS = 5 * NS_PER_S
"""How often a process without an ingester sends its status."""

RELAYED_NS_MAX = 3 * RELAY_NS
"""A relayed status is dropped at this age."""

RELAYED_MAX = 1_000


class OwnProcess(Protocol):
    """This process, as the status sees it."""

    def status(self) -> ProcessStatus:
        """Return the current status, with all recent refusals."""

    def release_streams(self, tenant: str, *, idle_ns: int) -> int: ...

    def tenants(self) -> list[str]:
        """Return the tenants that have streams in its ingester."""


def as_requested(status: ProcessStatus, request: wire.StatusRequest) -> ProcessStatus:
    """Return the status with only the refusals that the request asks for."""
    if request.has_all_refusals:
        return status
    tenant = request.refusals_of
    own = (each for each in status.refusals if tenant and each.tenant == tenant)
    return replace(status, refusals=tuple(own))


class StatusCalls:
    """A `dispatch.Calls`; it keeps the statuses that other processes relay."""

    def __init__(self, own: OwnProcess, clock: Clock) -> None:
        self._own, self._clock = own, clock
        self._relayed: dict[str, tuple[int, ProcessStatus]] = {}  # oldest first
        self._serving_ns: int | None = None

    def methods(self) -> Mapping[str, Callable[[Any, memoryview], Any]]:
        self._serving_ns = self._clock.monotonic_ns()
        return {
            "Status": self._status,
            "RelayStatus": self._relay,
            "ReleaseStreams": self._release_streams,
        }

    def close(self) -> None:
        """Do nothing; there are no threads."""

    def response_to(self, request: wire.StatusRequest) -> wire.StatusResponse:
        now_ns, since_ns = self._clock.monotonic_ns(), self._serving_ns
        relayed = [
            wire.RelayedStatus(now_ns - at_ns, as_requested(status, request))
            for at_ns, status in self._relayed.values()
            if now_ns - at_ns <= RELAYED_NS_MAX
        ]
        has_all = since_ns is not None and now_ns - since_ns > 2 * RELAY_NS
        own = as_requested(self._own.status(), request)
        tenants = self._own.tenants() if request.has_tenants else []
        return wire.StatusResponse(own, relayed, has_all, tenants)

    async def _status(self, request: wire.StatusRequest, _: memoryview) -> bytes:
        return encode_message(self.response_to(request))

    async def _relay(self, status: ProcessStatus, _: memoryview) -> bytes:
        now_ns, relayed = self._clock.monotonic_ns(), self._relayed
        relayed.pop(status.key, None)
        relayed[status.key] = now_ns, status
        for key, (at_ns, _status) in [*relayed.items()]:
            if now_ns - at_ns <= RELAYED_NS_MAX and len(relayed) <= RELAYED_MAX:
                break
            del relayed[key]
        return encode_message(wire.Done())

    async def _release_streams(
        self, request: wire.ReleaseStreamsRequest, _: memoryview
    ) -> bytes:
        count = self._own.release_streams(request.tenant, idle_ns=request.idle_ns)
        return encode_message(wire.ReleaseStreamsResponse(count))
