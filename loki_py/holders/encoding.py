"""The stored form of holders and repair markers: a ring entry with more fields. Pure.

See `ring.encoding`, and docs/formats/ring.md.
"""

import msgspec

from loki_py.holders.desc import Holder, Holding, Key, Repair, RepairMarker
from loki_py.ring.encoding import WireEntry, decode_wire, member_of, wire_of


class _WireKey(WireEntry):
    holding: Holding | None = None
    repair: Repair | None = None


def encode_key(key: Key) -> bytes:
    wire = wire_of(key.entry)
    wire.holding = key.holding
    if isinstance(key, RepairMarker):
        wire.repair = key.repair
    return msgspec.json.encode(wire)


def decode_key(value: bytes) -> Key:
    """Raises: CorruptData, UnknownVersion."""
    wire = decode_wire(value, _WireKey)
    if wire.repair is None:
        return Holder(member_of(wire), wire.holding)
    return RepairMarker(member_of(wire), wire.holding, wire.repair)
