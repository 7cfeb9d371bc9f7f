"""The stored form of members and heartbeats. Pure.

Format (version 1; docs/formats/ring.md): each is one key, its value JSON with the
fields of `WireEntry`. A reader ignores fields that it does not know and rejects
versions that it does not know.

Every decoder raises UnknownVersion if a newer program wrote the value, and CorruptData
if it is not of this format.
"""

from typing import Any

import msgspec

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.errors import CorruptData, UnknownVersion
from loki_py.ring.desc import (
    TOKEN_END,
    TOKENS_MAX,
    Heartbeat,
    InstanceDesc,
    InstanceState,
    Report,
)

VERSION = 1


class WireEntry(msgspec.Struct, omit_defaults=True):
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
    holding: Any = None  # only holders have these two; see `holders.encoding`
    repair: Any = None
    report: Report | None = None
    process_id: str = msgspec.field(default="", name="process")


class _WireVersion(msgspec.Struct):
    version: int


_MEMBER_FIELDS = {*WireEntry.__struct_fields__} - {"version", "holding", "repair"}
_WIRE_VERSION = msgspec.json.Decoder(_WireVersion)


def encode(value: InstanceDesc | Heartbeat) -> bytes:
    if isinstance(value, InstanceDesc):
        return msgspec.json.encode(wire_of(value))
    wire = WireEntry(
        VERSION,
        instance_id=value.process_id,
        address="",
        state=InstanceState.ACTIVE,
        tokens=(),
        heartbeat_ns=value.heartbeat_ns,
    )
    return msgspec.json.encode(wire)


def decode_instance(value: bytes) -> InstanceDesc:
    return member_of(decode_wire(value, WireEntry))


def decode_heartbeat(value: bytes) -> Heartbeat:
    wire = decode_wire(value, WireEntry)
    return Heartbeat(wire.instance_id, wire.heartbeat_ns)


def wire_of(member: InstanceDesc) -> WireEntry:
    fields = {name: getattr(member, name) for name in _MEMBER_FIELDS}
    return WireEntry(VERSION, **fields)


def member_of(wire: WireEntry) -> InstanceDesc:
    return InstanceDesc(**{name: getattr(wire, name) for name in _MEMBER_FIELDS})


def decode_wire[W: WireEntry](value: bytes, kind: type[W]) -> W:
    try:
        version = _WIRE_VERSION.decode(value).version
        if version != VERSION:
            raise UnknownVersion(
                f"ring entry has version {version}; supported is {VERSION}"
            )
        wire = decoder_of(kind).decode(value)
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
