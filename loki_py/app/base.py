"""The shared dependencies of components, and the type of a constructed component."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from prometheus_client import CollectorRegistry

from loki_py.api.auth.tenants import Tenancy
from loki_py.app.environment import Environment
from loki_py.app.stores import WiredStore
from loki_py.base.runtime.clock import Clock
from loki_py.base.runtime.lifecycle import ReadinessCheck, Service
from loki_py.base.runtime.loop_lag import LoopLag
from loki_py.base.runtime.mirror import Mirror
from loki_py.base.runtime.scheduler import Quotas
from loki_py.config.overrides import FileOverrides
from loki_py.config.schema import Config
from loki_py.distributor.refusal_log import RefusalLog
from loki_py.querier.history import QueryHistory
from loki_py.querier.running import RunningQueries
from loki_py.storage.ledger import Ledger

if TYPE_CHECKING:
    from loki_py.cluster.transport.dispatch import Calls
    from loki_py.workers.link import Link
    from loki_py.workers.pool import WorkerPool


@dataclass(frozen=True, slots=True)
class Base:
    """The dependencies that every process has, regardless of its target.

    Attributes:
        roles: the names of the components that the process runs.
        instance_id: the name of the process among the members of a cluster.
        security_digests: `Credentials` keeps them current, for `SecurityProof`.
        workers: None unless this is the main process of a store with workers.
        main: the link to that process; None unless this is a worker.
    """

    config: Config
    roles: frozenset[str]
    environment: Environment
    instance_id: str
    registry: CollectorRegistry
    overrides: FileOverrides
    store: WiredStore
    ledger: Ledger
    refusals: RefusalLog
    history: QueryHistory
    queries: RunningQueries
    tenancy: Tenancy
    loop_lag: LoopLag
    security_digests: dict[str, bytes] = field(default_factory=dict)
    mirror: Mirror = field(default_factory=Mirror)
    quotas: Quotas = field(default_factory=Quotas)
    workers: WorkerPool | None = None
    main: Link | None = None

    @property
    def clock(self) -> Clock:
        return self.environment.clock


@dataclass(frozen=True, slots=True)
class Component[T]:
    """A component that is constructed but not started.

    Attributes:
        backend: the object that the component's HTTP routes call.
        services: started in this order, and stopped in reverse. A service shared by
            several components starts with the first of those components.
        checks: each returns a reason if the component is not ready.
        calls: what it serves to the other members of a cluster.
    """

    backend: T
    services: Mapping[str, Service]
    checks: Sequence[ReadinessCheck] = ()
    calls: Sequence[Calls] = ()
