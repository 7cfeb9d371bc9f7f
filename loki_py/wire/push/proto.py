"""Decode protobuf push bodies (logproto.PushRequest) into columns.

PushRequest := streams=1: Stream*
Stream      := labels=1: text  entries=2: Entry*
Entry       := timestamp=1: Timestamp  line=2: text  metadata=3: LabelPair*
Timestamp   := seconds=1: varint  nanos=2: varint
LabelPair   := name=1: text  value=2: text
"""

from collections.abc import Sequence

from loki_py.base.encoding.expansion import Reserve, unreserved
from loki_py.errors import ValidationFailed
from loki_py.model.joined_batch import JoinedBatch
from loki_py.model.labels import LabelSet
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.label_text import check_labels_bytes, parse_labels
from loki_py.wire.push.columns import columns_of
from loki_py.wire.text import valid_utf8_of


class ProtoDecoder:
    """Turns protobuf bodies into batches; caches the labels it has seen."""

    def __init__(self, cache: LabelCache) -> None:
        self._cache = cache

    def decode_all(
        self, bodies: Sequence[bytes], reserve: Reserve = unreserved
    ) -> JoinedBatch:
        """Return the entries of uncompressed bodies, which may have no streams.

        Raises: ValidationFailed, BodyTooLarge.
        """
        columns = columns_of(bodies, "proto", reserve)
        if columns is None:
            raise ValidationFailed("proto: illegal or truncated field")
        return columns.pushes(
            self._cache.get_all(columns.labels, _parsed_labels, reserve)
        )


def _parsed_labels(key: bytes) -> LabelSet:
    check_labels_bytes(len(key))
    return parse_labels(valid_utf8_of(key).decode())
