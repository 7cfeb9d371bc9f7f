"""Decode OTLP files, as the OpenTelemetry Collector's file exporter writes them.

The exporter writes either JSON with one request per line, or length-prefixed protobuf
requests. A file may also be a single request.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import chain

from loki_py.base.encoding.expansion import Expansion
from loki_py.config.otlp import OtlpRules
from loki_py.errors import RequestRejected
from loki_py.importing.assembly import DistinctTimes
from loki_py.importing.formats.lines import lines_of
from loki_py.importing.notes import Notes, Skip
from loki_py.importing.options import Unreadable
from loki_py.model.batch import EntryBatch
from loki_py.model.labels import LabelSet
from loki_py.wire.otlp.decoder import JSON_TYPE, PROTO_TYPE, OtlpDecoder

REQUEST_BYTES_MAX = 64 << 20
EXPANDED_BYTES_MAX = 512 << 20
"""The maximum size of a decoded request, in which each record has its own resource."""

_JSON = re.compile(rb'(?:\xef\xbb\xbf)?\s*\{\s*"resource(?:Logs|_logs)"\s*:')
# The tag and length of `resource_logs`, then those of its `resource` or `scope_logs`.
_FIELD = rb"[\x80-\xff]{0,4}[\x00-\x7f]"
_PROTO = re.compile(rb"\n%s(?:\n%s[\n\x12]|\x12%s[\n\x12])" % ((_FIELD,) * 3))
_LENGTH_BYTES = 4


def is_otlp(head: bytes) -> bool:
    """Return whether a file that starts with these bytes is OTLP."""
    is_binary = re.search(rb"[\x00-\x08\x0e-\x1a]", head[:1024]) is not None
    return bool(
        _JSON.match(head) or _is_framed(head) or (is_binary and _PROTO.match(head))
    )


def batches_of(
    chunks: Iterator[bytes],
    labels: Mapping[str, str],
    modified_ns: Callable[[], int],
    notes: Notes,
) -> Iterator[EntryBatch]:
    """Yield the entries that a push to `/otlp/v1/logs` with default rules produces.

    Args:
        labels: added to each resource's labels; an empty value removes a label.
        modified_ns: returns the time of records that have none.

    Raises: Unreadable.
    """
    head, decoder, times = next(chunks, b""), OtlpDecoder(), DistinctTimes()
    notes.unit = "request"
    is_json = head.lstrip(b"\xef\xbb\xbf \t\r\n").startswith(b"{")
    is_json = is_json and not _PROTO.match(head)
    for number, body in enumerate(_requests(head, chunks, notes, is_json=is_json), 1):
        try:
            batch = decoder.decode(
                body,
                content_type=JSON_TYPE if is_json else PROTO_TYPE,
                content_encoding="zstd" if body.startswith(b"\x28\xb5\x2f\xfd") else "",
                decoded_bytes_max=REQUEST_BYTES_MAX,
                repeated_bytes_max=EXPANDED_BYTES_MAX,
                reserve=Expansion(EXPANDED_BYTES_MAX).add,
                rules=OtlpRules(),
                now_ns=modified_ns(),
            ).batch
        except RequestRejected as error:
            # 422 means that the request has no logs. That is not reported, because it
            # may hold metrics or traces.
            if error.status != 422:
                notes.lines.read += 1
                why = "skipped" if error.status == 413 else "it is not OTLP"
                notes.lose([number], Skip.INVALID, f"{why}: {error}")
            continue
        notes.lines.read += len(batch)
        notes.lines.entries += len(batch)
        pairs = ({**dict(each.pairs), **labels} for each in batch.streams)
        streams = [LabelSet.of({k: v for k, v in own.items() if v}) for own in pairs]
        yield replace(
            batch, streams=streams, timestamp_ns=times.apart(batch.timestamp_ns)
        )


def _is_framed(head: bytes) -> bool:
    is_length = head[:1] < b"\x04"
    starts = head[_LENGTH_BYTES:]
    return is_length and bool(_PROTO.match(starts) or starts[:4] == b"\x28\xb5\x2f\xfd")


def _requests(
    head: bytes, rest: Iterator[bytes], notes: Notes, *, is_json: bool
) -> Iterator[bytes]:
    head = head.removeprefix(b"\xef\xbb\xbf") if is_json else head
    chunks = chain([head], rest)
    first_line, has_end, _ = head.lstrip().partition(b"\n")
    if is_json and (not has_end or first_line.rstrip().endswith(b"}")):
        for lines in lines_of(chunks, notes, line_bytes_max=REQUEST_BYTES_MAX):
            notes.lines.read -= len(lines)  # their records are counted instead
            yield from (line.encode() for line in lines["line"] if line.strip())
    elif _is_framed(head):
        yield from _framed(chunks)
    else:
        whole = bytearray()
        for chunk in chunks:
            whole += chunk
            _check_size(len(whole))
        yield bytes(whole)


def _framed(chunks: Iterable[bytes]) -> Iterator[bytes]:
    buffered = bytearray()
    for chunk in chunks:
        buffered += chunk
        while len(buffered) >= _LENGTH_BYTES:
            end = _LENGTH_BYTES + int.from_bytes(buffered[:_LENGTH_BYTES])
            _check_size(end)
            if len(buffered) < end:
                break
            yield bytes(buffered[_LENGTH_BYTES:end])
            del buffered[:end]
    if buffered:
        raise Unreadable(f"its last request is cut off after {len(buffered):,} bytes")


def _check_size(size_bytes: int) -> None:
    if size_bytes > REQUEST_BYTES_MAX:
        raise Unreadable(f"a request has more than {REQUEST_BYTES_MAX:,} bytes")
