"""Fragments that record how they are read."""

from dataclasses import dataclass, field

from loki_py.cluster.peer_fragments import PeerFragment
from loki_py.scan.digests import digests_of
from loki_py.scan.fragments import BatchFragment


@dataclass(frozen=True, slots=True)
class Recorded(BatchFragment):
    """An in-memory fragment that appends the columns of each read to `reads`."""

    reads: list = field(default_factory=list, compare=False)

    def read(self, columns, stats):
        self.reads.append(columns)
        return BatchFragment.read(self, columns, stats)


@dataclass(frozen=True, slots=True)
class OfPeer(Recorded, PeerFragment):
    """A `Recorded` fragment that belongs to a peer process."""

    has_our_hash: bool = True
    call_key = None

    def digests(self):
        return digests_of(self.batch) if self.has_our_hash else None

    def evaluate(self, fragments, query, stats):
        raise AssertionError("this peer evaluates nothing")
