"""Decode push bodies, whatever their encoding and content type, into columns."""

import re
from collections.abc import Sequence
from enum import Enum
from functools import partial
from itertools import pairwise
from typing import Any

from loki_py.base.encoding.compression import decompress
from loki_py.base.encoding.expansion import Reserve, unreserved
from loki_py.errors import ValidationFailed
from loki_py.model.joined_batch import JoinedBatch
from loki_py.wire.bodies import NO_STREAMS, Decoder, PlainBody, expansion_of
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.push_json import JsonDecoder
from loki_py.wire.push_proto import ProtoDecoder

LINES_PATH = "/loki/api/v1/lines"

_RECORD = re.compile(rb'(?:\xef\xbb\xbf)?\s*\{\s*"')
_Form = Enum("_Form", ("PROTOBUF", "JSON", "LEGACY_JSON"))


class PushDecoder(Decoder):
    """Decodes the bodies of Loki's API; caches the label strings seen before."""

    def __init__(self) -> None:
        cache = LabelCache()
        self._json = JsonDecoder(cache)
        self._proto = ProtoDecoder(cache)

    def plain(
        self,
        body: bytes,
        *,
        content_type: str | None,
        content_encoding: str = "",
        decoded_bytes_max: int,
        reserve: Reserve = unreserved,
        **options: Any,
    ) -> PlainBody:
        """Decompress the body; anything but JSON is snappy protobuf, as in Loki.

        Args:
            content_encoding: for a protobuf body, this compression may be around
                snappy, as Loki wants it, or in its place.
            options: `legacy` if the request is for `/api/prom/push`; `is_grpc` for a
                message of gRPC, which has no snappy.
        """
        media_type = (content_type or "").partition(";")[0].strip().lower()
        if not media_type:
            raise _with_advice(ValidationFailed("mime: no media type"), body)
        form = _Form.PROTOBUF
        if media_type == "application/json":
            form = _Form.LEGACY_JSON if options.get("legacy") else _Form.JSON
        decoded = partial(
            decompress, decoded_bytes_max=decoded_bytes_max, reserve=reserve
        )
        # Some clients label uncompressed JSON as "snappy"; Loki ignores that too.
        outer = "" if content_encoding.strip() == "snappy" else content_encoding.strip()
        if form is not _Form.PROTOBUF or options.get("is_grpc"):
            return PlainBody(decoded(body, encoding=outer), form, reserve=reserve)
        data = decoded(body, encoding=outer) if outer else body
        try:
            return PlainBody(decoded(data, encoding="snappy"), form, reserve=reserve)
        except ValidationFailed as error:
            if not outer:
                raise _with_advice(error, body) from None
        return PlainBody(data, form, reserve=reserve)

    def decode_all(self, bodies: Sequence[PlainBody]) -> JoinedBatch:
        try:
            return self._decode_all(bodies)
        except ValidationFailed as error:
            # Only the error of a body that was decoded alone reaches a client.
            raise _with_advice(error, bodies[0].data) from None

    def _decode_all(self, bodies: Sequence[PlainBody]) -> JoinedBatch:
        datas, form = [body.data for body in bodies], bodies[0].form
        reserve = expansion_of(bodies).reserve
        if form is _Form.PROTOBUF:
            pushes = self._proto.decode_all(datas, reserve)
        elif form is _Form.JSON:
            pushes = self._json.decode_all(datas, reserve)
        else:
            batches = (self._json.decode_legacy(each, reserve) for each in datas)
            pushes = JoinedBatch.concat([*map(JoinedBatch.of, batches)])
        if any(start == end for start, end in pairwise(pushes.stream_edges)):
            raise ValidationFailed(NO_STREAMS, status=422)
        return pushes


def _with_advice(error: ValidationFailed, body: bytes) -> ValidationFailed:
    """Name the right route in the error, if the body looks like JSON lines."""
    if not _RECORD.match(body) or b'"streams"' in body:
        return error
    return ValidationFailed(
        f"{error}; to store JSON lines, send them to {LINES_PATH}?label=name=value",
        status=error.status,
    )
