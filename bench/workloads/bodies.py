"""Push bodies of the mixed workload: Loki's JSON and protobuf, and OTLP's protobuf."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

import cramjam
import msgspec
import polars as pl

from bench.workloads.mixed_logs import NS_PER_S, Logs

BODY_LINES = 5_000
RESOURCE_ATTRIBUTES = {
    "cluster": "k8s.cluster.name",
    "namespace": "k8s.namespace.name",
    "pod": "k8s.pod.name",
    "service_name": "service.name",
}

Entry = tuple[int, str] | tuple[int, str, Mapping[str, str]]
Streams = Iterable[tuple[Mapping[str, str], list[Entry]]]


@dataclass(frozen=True)
class Body:
    """One encoded push body, with the number and size of its lines."""

    data: bytes
    content_type: str
    lines_count: int
    lines_bytes: int
    encoding: str = ""


def json_of(streams: Streams) -> bytes:
    values = [
        {"stream": labels, "values": [(str(e[0]), *e[1:]) for e in entries]}
        for labels, entries in streams
    ]
    return msgspec.json.encode({"streams": values})


def protobuf_of(streams: Streams) -> bytes:
    """Return Loki's protobuf PushRequest, compressed with raw (unframed) snappy."""
    request = bytearray()
    for labels, entries in streams:
        text = "{" + ", ".join(f'{k}="{v}"' for k, v in labels.items()) + "}"
        stream = bytearray(field(1, text.encode()))
        for ns, line, *metadata in entries:
            seconds, nanos = divmod(ns, NS_PER_S)
            when = b"\x08" + varint(seconds) + b"\x10" + varint(nanos)
            entry = field(1, when) + field(2, line.encode())
            for name, value in metadata[0].items() if metadata else ():
                entry += field(3, field(1, name.encode()) + field(2, value.encode()))
            stream += field(2, entry)
        request += field(1, stream)
    return bytes(cramjam.snappy.compress_raw(bytes(request)))


def otlp_of(streams: Streams) -> bytes:
    """Return an ExportLogsServiceRequest with a resource for each stream."""

    def attributes(number: int, pairs: Mapping[str, str]) -> bytes:
        return b"".join(
            field(number, field(1, k.encode()) + field(2, field(1, v.encode())))
            for k, v in pairs.items()
        )

    request = bytearray()
    for labels, entries in streams:
        records = bytearray()
        for ns, line, *metadata in entries:
            record = b"\x09" + ns.to_bytes(8, "little")
            record += field(5, field(1, line.encode()))
            records += field(2, record + b"".join(attributes(6, m) for m in metadata))
        resource = {RESOURCE_ATTRIBUTES.get(k, k): v for k, v in labels.items()}
        request += field(1, field(1, attributes(1, resource)) + field(2, records))
    return bytes(request)


FORMATS = {
    "json": (json_of, "application/json"),
    "protobuf": (protobuf_of, "application/x-protobuf"),
    "otlp": (otlp_of, "application/x-protobuf"),
}


def bodies_of(workload: Logs, form: str = "json") -> Iterator[Body]:
    """Yield the workload's push bodies in push order; `form` is a key of FORMATS."""
    for frame in workload.frames():
        yield from bodies_in(frame, workload, form)


def bodies_in(frame: pl.DataFrame, workload: Logs, form: str) -> Iterator[Body]:
    encode, content_type = FORMATS[form]
    entries = frame.select(
        "stream", "timestamp_ns", "line", *workload.metadata.values()
    )
    for part in entries.iter_slices(BODY_LINES):
        data = encode(_streams_of(part, workload))
        yield Body(data, content_type, len(part), part["line"].str.len_bytes().sum())


def _streams_of(rows: pl.DataFrame, workload: Logs) -> Streams:
    streams: dict[int, list[Entry]] = {}
    for stream, ns, line, *values in rows.iter_rows():
        entry = (ns, line)
        if any(values):
            pairs = zip(workload.metadata, values, strict=True)
            entry += ({name: value for name, value in pairs if value},)
        streams.setdefault(stream, []).append(entry)
    return [(workload.streams[number], each) for number, each in streams.items()]


def varint(value: int) -> bytes:
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def field(number: int, payload: bytes | bytearray) -> bytes:
    return bytes((number << 3 | 2,)) + varint(len(payload)) + payload
