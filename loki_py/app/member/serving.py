"""Construct a member's gRPC server, and the services that announce it to others."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from loki_py.api.push.grpc_calls import PushMethod
from loki_py.api.push.grpc_server import PushHandlers
from loki_py.app.base import Base
from loki_py.app.member.cluster import Cluster
from loki_py.app.member.membership import QuerierMembership
from loki_py.base.runtime.lifecycle import Service
from loki_py.cluster.proofs import reports
from loki_py.cluster.proofs.reporter import Reporter
from loki_py.cluster.transport.dispatch import Calls
from loki_py.cluster.transport.grpc_server import GrpcServer
from loki_py.cluster.transport.ingester_calls import IngesterCalls
from loki_py.holders.own import OwnHolder
from loki_py.holders.ring import HolderRing
from loki_py.querier.exec.served import ServedLeaves
from loki_py.ring.desc import Placement, identity_of
from loki_py.ring.identity import OwnIdentity


def serving_of(
    base: Base,
    cluster: Cluster,
    *,
    leaves: ServedLeaves,
    calls: Sequence[Calls],
    pushes: Sequence[PushMethod],
) -> Mapping[str, Mapping[str, Service]]:
    """Return the services that expose a component once it has started, by its name.

    Args:
        leaves: runs our ingester's work for the queries of other members.
        calls: those that the components serve, besides the ingester.
        pushes: the methods by which clients may push to the cluster's port.
    """
    rings, own, settings = cluster.rings, cluster.own, base.config.server
    if own is not None:
        calls = IngesterCalls(own.ingester, leaves=leaves), cluster.loads, *calls
    # Pushes wait for calls between members, so they must leave room for these.
    pushes_max = max(settings.grpc_calls_max // 2, 1)
    server = GrpcServer(
        settings,
        own.ingester.reason_not_ready if own else lambda: None,
        *calls,
        network=cluster.network,
        registry=base.registry,
        callee=_ThisCallee(
            own=rings.identity,
            instance_id=base.instance_id,
            ring=rings.ingesters,
            holder=own.holder if own else None,
            reporter=cluster.proofs.reporter,
            needs_proof=base.config.security.enabled,
        ),
        other_handlers=PushHandlers(pushes, calls_max=pushes_max).handlers,
    )
    if own is not None and cluster.membership is not None:
        return {
            "ingester": {
                "loads": cluster.loads,
                "claims": own.claim_keeper,
                "claim-sweeper": own.claim_sweeper,
                "grpc": server,
                "ring-membership": cluster.membership,
                "ring-repair": cluster.repairer,
            },
            "querier": {"querier-ring": rings.queriers},
        }
    # An ingester on the same machine may need the default gRPC port. So listen and join
    # the ring only if a port is set explicitly; otherwise just watch.
    if "grpc_listen_port" in settings.model_fields_set:
        return {"querier": {"querier-ring": QuerierMembership(rings.queriers, server)}}
    return {"querier": {"querier-ring": rings.queriers.watcher}}


@dataclass(frozen=True, slots=True)
class _ThisCallee:
    """Our identity and admission checks for incoming calls; a `dispatch.Callee`."""

    own: OwnIdentity
    instance_id: str
    ring: HolderRing
    holder: OwnHolder | None
    reporter: Reporter
    needs_proof: bool

    @property
    def identity(self) -> str:
        return identity_of(self.own.cluster_id, self.instance_id, self.own.disk_id)

    def is_from_member(self, proof: str) -> bool:
        if not self.needs_proof or self.reporter.security.is_valid(
            proof, self.identity
        ):
            return True
        return reports.some_cannot_prove(self.reporter.processes.writable())

    def is_outdated(self, stamp: str) -> bool:
        return self.ring.is_outdated(stamp)

    def note_probe(self, address: str) -> None:
        self.reporter.note_probe(address)

    async def admit(self) -> None:
        if self.holder is not None:
            await self.holder.admit()

    async def admit_push(self, placement: Placement | None) -> None:
        if self.holder is not None:
            await self.holder.admit_push(placement)
