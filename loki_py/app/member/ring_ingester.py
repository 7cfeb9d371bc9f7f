"""Construct the ingester of a cluster's member, with its entry, key and claims."""

from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from loki_py.app.base import Base
from loki_py.app.member.membership import IngesterMembership
from loki_py.app.member.rings import ProcessRings
from loki_py.app.member.routing import Routing
from loki_py.app.member.settings import disk_folders_of, index_lag_ns
from loki_py.base.time_units import NS_PER_S
from loki_py.cluster.proofs.store import StoreProof
from loki_py.cluster.protocols import EntrySink
from loki_py.holders.claims.cleaner import ClaimSweeper
from loki_py.holders.claims.keeper import ClaimKeeper
from loki_py.holders.claims.own import OwnClaims
from loki_py.holders.desc import Tenure
from loki_py.holders.disk_id import DiskId
from loki_py.holders.own import OwnHolder
from loki_py.ingester.admission import OwnershipOf
from loki_py.ingester.flush.handover import Successors
from loki_py.ingester.intake import Claimant
from loki_py.ingester.metrics import TransferCounters
from loki_py.ingester.service import Ingester
from loki_py.ring.desc import InstanceDesc
from loki_py.ring.lifecycler import Lifecycler


class NewIngester(Protocol):
    def __call__(self, *, ownership: OwnershipOf, claims: Claimant) -> Ingester: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class RingIngester:
    """This process's ingester, and what represents it in etcd."""

    ingester: Ingester
    lifecycler: Lifecycler
    holder: OwnHolder
    claim_keeper: ClaimKeeper
    claim_sweeper: ClaimSweeper

    def serves(self, instance: InstanceDesc) -> bool:
        """Return whether a ring entry stands for this ingester, and it may be used."""
        own = self.lifecycler.desc
        return (
            instance.instance_id == own.instance_id
            and instance.started_ns == own.started_ns
            and self.holder.is_registered
        )


def ring_ingester_of(
    base: Base, routing: Routing, store_proof: StoreProof, new_ingester: NewIngester
) -> RingIngester:
    rings = routing.rings
    lifecycler = Lifecycler(
        rings.kv,
        rings.ingesters.settings,
        rings.own,
        clock=base.clock,
        tokens_path=Path(base.config.common.path_prefix) / "tokens",
        identity=rings.identity,
    )
    rings.heartbeats.add_entry(lifecycler)
    disk = DiskId(disk_folders_of(base.config))
    claims = OwnClaims(
        rings.claim_keys,
        base.store.store,
        tenure=lambda: Tenure(disk.id, lifecycler.desc.started_ns),
        index_lag_ns=index_lag_ns(base.config),
        clock=base.clock,
        registry=base.registry,
    )
    ingester = new_ingester(ownership=routing.ownership, claims=claims)
    holder = OwnHolder(
        rings.ingesters,
        lifecycler,
        disk,
        unflushed_since_ns=ingester.unflushed_since_ns,
        store_mark=lambda: store_proof.mark_key,
        rollbacks=rings.rollbacks,
        losses=ingester.losses,
        clock=base.clock,
    )
    return RingIngester(
        ingester=ingester,
        lifecycler=lifecycler,
        holder=holder,
        claim_keeper=ClaimKeeper(claims, holder, ingester),
        claim_sweeper=ClaimSweeper(rings.claim_keys, base.store.store),
    )


def membership_of(
    base: Base, rings: ProcessRings, own: RingIngester, sink: EntrySink
) -> IngesterMembership:
    """Return the service that joins and leaves the ring; `sink` gets hand-overs."""
    config = base.config
    sent = TransferCounters(base.registry, "sent")
    size_bytes = config.ingester.handover_bytes_max
    return IngesterMembership(
        ring=rings.ingesters,
        lifecycler=own.lifecycler,
        ingester=own.ingester,
        holder=own.holder,
        index_s=index_lag_ns(config) / NS_PER_S,
        successors=Successors(sink, sent, size_bytes) if size_bytes else None,
        blocks_rollouts=bool(config.ingester.stateful_set.name),
    )
