"""The stored form of members, heartbeats, holders and repair markers. Pure.

Format (version 1; docs/formats/ring.md): each is one key, its value JSON with the
fields of `_Wire`. A reader ignores fields that it does not know and rejects versions
that it does not know.

Every decoder raises UnknownVersion if a newer program wrote the value, and CorruptData
if it is not of this format.
"""

from typing import TypeAlias

import msgspec

from loki_py.errors import CorruptData, UnknownVersion
from loki_py.ring.desc import (
    TOKEN_END,
    TOKENS_MAX,
    Heartbeat,
    InstanceDesc,
    InstanceState,
    Report,
)
from loki_py.ring.holder_desc import Holder, Holding, Key, Repair, RepairMarker

VERSION = 1

Stored: TypeAlias = InstanceDesc | Heartbeat | Key


class _Wire(msgspec.Struct, omit_defaults=True):
    """The field names are part of the stored format."""

    version: int
    instance_id: str = msgspec.field(name="id")
    address: str
    state: InstanceState
    tokens: tuple[int, ...]
    zone: str = ""
    registered_ns: int = 0
    started_ns: int = 0
    heartbeat_ns: int = 0
    cluster_id: str = msgspec.field(default="", name="cluster")
    disk_id: str = msgspec.field(default="", name="disk")
    release: str = ""
    reads: dict[str, int] = {}
    holding: Holding | None = None
    repair: Repair | None = None
    report: Report | None = None
    process_id: str = msgspec.field(default="", name="process")


class _WireVersion(msgspec.Struct):
    version: int


_MEMBER_FIELDS = {*_Wire.__struct_fields__} - {"version", "holding", "repair"}
_WIRE = msgspec.json.Decoder(_Wire)
_WIRE_VERSION = msgspec.json.Decoder(_WireVersion)


def encode(value: Stored) -> bytes:
    match value:
        case InstanceDesc():
            wire = _wire_of(value)
        case Holder():
            wire = _wire_of(value.entry, value.holding)
        case RepairMarker():
            wire = _wire_of(value.entry, value.holding, value.repair)
        case Heartbeat():
            wire = _Wire(
                VERSION,
                instance_id=value.process_id,
                address="",
                state=InstanceState.ACTIVE,
                tokens=(),
                heartbeat_ns=value.heartbeat_ns,
            )
    return msgspec.json.encode(wire)


def decode_instance(value: bytes) -> InstanceDesc:
    return _member_of(_decoded(value))


def decode_heartbeat(value: bytes) -> Heartbeat:
    wire = _decoded(value)
    return Heartbeat(wire.instance_id, wire.heartbeat_ns)


def decode_key(value: bytes) -> Key:
    wire = _decoded(value)
    if wire.repair is None:
        return Holder(_member_of(wire), wire.holding)
    return RepairMarker(_member_of(wire), wire.holding, wire.repair)


def _wire_of(
    member: InstanceDesc, holding: Holding | None = None, repair: Repair | None = None
) -> _Wire:
    fields = {name: getattr(member, name) for name in _MEMBER_FIELDS}
    return _Wire(VERSION, holding=holding, repair=repair, **fields)


def _member_of(wire: _Wire) -> InstanceDesc:
    return InstanceDesc(**{name: getattr(wire, name) for name in _MEMBER_FIELDS})


def _decoded(value: bytes) -> _Wire:
    try:
        version = _WIRE_VERSION.decode(value).version
        if version != VERSION:
            raise UnknownVersion(
                f"ring entry has version {version}; supported is {VERSION}"
            )
        wire = _WIRE.decode(value)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CorruptData(f"ring entry does not parse: {error}") from error
    _check_tokens(wire.tokens)
    return wire


def _check_tokens(tokens: tuple[int, ...]) -> None:
    if len(tokens) > TOKENS_MAX:
        raise CorruptData(f"ring entry has {len(tokens)} tokens; limit is {TOKENS_MAX}")
    previous = -1
    for token in tokens:
        if not previous < token < TOKEN_END:
            raise CorruptData(f"ring entry has token {token} after {previous}")
        previous = token
