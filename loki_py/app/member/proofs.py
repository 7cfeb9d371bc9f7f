"""Construct the checks of a member's store, addresses and settings, and its status."""

from dataclasses import dataclass
from pathlib import Path

from loki_py.app.base import Base
from loki_py.app.member.rings import ProcessRings
from loki_py.app.member.settings import shared_settings
from loki_py.cluster.proofs.addresses import AddressProbes
from loki_py.cluster.proofs.reporter import Reporter
from loki_py.cluster.proofs.security import SecurityProof
from loki_py.cluster.proofs.store import StoreProof
from loki_py.cluster.status.rings import RingsStatus
from loki_py.cluster.transport.pool import IngesterPool
from loki_py.storage.identity import CheckedStore

KEY_COPY_NAME = "member-key"


@dataclass(frozen=True, slots=True)
class Proofs:
    """The checks of this process.

    Attributes:
        status: what the rings and the reports of all processes say about the cluster.
    """

    store: StoreProof
    reporter: Reporter
    status: RingsStatus


def security_proof_of(base: Base) -> SecurityProof:
    return SecurityProof(
        base.store.store,
        base.security_digests,
        may_write="ingester" in base.roles,
        copy=Path(base.config.common.path_prefix, KEY_COPY_NAME),
    )


def proofs_of(
    base: Base, rings: ProcessRings, pool: IngesterPool, security: SecurityProof
) -> Proofs:
    store, has_ingester = base.store.store, "ingester" in base.roles
    assert isinstance(store, CheckedStore)
    store_proof = StoreProof(
        store,
        rings.kv,
        processes=rings.processes.watcher,
        own=rings.processes.lifecycler,
        clock=base.clock,
    )
    probes = None
    if base.roles != {"ingester"}:
        period_ns = rings.ingesters.settings.heartbeat_period_ns
        probes = AddressProbes(pool.peer_of, period_ns=period_ns)
    reporter = Reporter(
        ring=rings.ingesters,
        processes=rings.processes.watcher,
        own=rings.processes.lifecycler,
        clock=base.clock,
        ingester_id=base.instance_id if has_ingester else "",
        settings=lambda: shared_settings(base.config, base.roles, base.tenancy.record),
        store=store_proof,
        probes=probes,
        security=security,
    )
    status = RingsStatus(
        ingesters=rings.ingesters,
        processes=rings.processes.watcher,
        compactors=rings.compactors.watcher,
        heartbeats=rings.heartbeats,
        identity=rings.identity,
        misconfigurations=reporter.misconfigurations,
        etcd=", ".join(base.config.common.ring.kvstore.etcd.endpoints),
        clock=base.clock,
    )
    return Proofs(store_proof, reporter, status)
