"""What an ingester's disk remembers of its cluster, and what follows at a start. Pure.

The holder keys in etcd are right only if etcd has kept its data, and if the disk was
used nowhere else. The history (docs/formats/ring.md) shows when either is not so.
"""

from dataclasses import dataclass, field

import msgspec

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.errors import CorruptData, UnknownVersion
from loki_py.holders.desc import Key, Keys, holders_in, markers_in
from loki_py.holders.encoding import decode_key, encode_key
from loki_py.ring.desc import InstanceDesc

VERSION = 1


@dataclass(frozen=True, slots=True)
class History:
    """The defaults are those of a disk that has not been in a cluster.

    Attributes:
        store_mark: the key of the last mark that its object store had.
        instance_id: the name under which the disk was a holder.
        keys, revision: the holder keys and markers, and etcd's revision at that time.
        ran_alone: whether a process outside any cluster has used the disk since.
    """

    cluster_id: str = ""
    store_mark: str = ""
    instance_id: str = ""
    revision: int = 0
    ran_alone: bool = False
    keys: Keys = field(default_factory=dict)

    def is_lost_by(self, cluster_id: str, revision: int, keys: Keys) -> bool:
        """Whether etcd, in this state, was emptied or set back since."""
        before = self.keys.get(self.instance_id)
        now = keys.get(self.instance_id)
        if before is None:
            return False
        if cluster_id != self.cluster_id or revision < self.revision:
            return True
        is_ours = now is not None and now.disk_id == before.disk_id
        return is_ours and _serial_of(now) < _serial_of(before)

    def former_name(self, own: InstanceDesc, keys: Keys) -> str:
        """Return the name of the holder key that has our disk; our own if none has."""
        names = [n for n, key in holders_in(keys).items() if key.disk_id == own.disk_id]
        for name in (own.instance_id, self.instance_id):
            if name in names:
                return name
        return max(names, key=lambda n: _serial_of(keys[n]), default=own.instance_id)

    def facts(self) -> object:
        """Return the fields whose change requires rewriting the file."""
        return (
            self.cluster_id,
            self.store_mark,
            self.instance_id,
            self.ran_alone,
            {n: (k.disk_id, k.entry.zone, k.placement) for n, k in self.keys.items()},
            {name: marker.repair for name, marker in markers_in(self.keys).items()},
        )


def _serial_of(key: Key | None) -> int:
    return key.holding.serial if key and key.holding else 0


class _Wire(msgspec.Struct):
    """A history as JSON; the field names are part of the stored format."""

    version: int
    cluster: str
    store: str
    id: str
    revision: int
    ran_alone: bool
    keys: dict[str, msgspec.Raw]


def encode_history(history: History) -> bytes:
    wire = _Wire(
        VERSION,
        cluster=history.cluster_id,
        store=history.store_mark,
        id=history.instance_id,
        revision=history.revision,
        ran_alone=history.ran_alone,
        keys={name: msgspec.Raw(encode_key(key)) for name, key in history.keys.items()},
    )
    return msgspec.json.encode(wire)


def decode_history(data: bytes) -> History:
    """Raises: CorruptData."""
    try:
        wire = decoder_of(_Wire).decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CorruptData(f"history does not parse: {error}") from error
    if wire.version != VERSION:
        raise UnknownVersion(f"history has version {wire.version}, not {VERSION}")
    keys = {name: decode_key(bytes(raw)) for name, raw in wire.keys.items()}
    return History(
        wire.cluster, wire.store, wire.id, wire.revision, wire.ran_alone, keys
    )
