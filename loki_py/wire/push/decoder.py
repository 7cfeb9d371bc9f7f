"""Decode push bodies, whatever their encoding and content type, into columns."""

from collections.abc import Hashable, Sequence
from enum import Enum
from itertools import pairwise
from typing import Any

from loki_py.base.encoding.compression import decompress
from loki_py.base.encoding.expansion import Reserve, unreserved
from loki_py.errors import ValidationFailed
from loki_py.model.joined_batch import JoinedBatch
from loki_py.wire.bodies import (
    NO_STREAMS,
    Decoder,
    PlainBody,
    decompressed,
    expansion_of,
)
from loki_py.wire.label_cache import LabelCache
from loki_py.wire.push.advice import (
    OTLP_PATH,
    PUSH_PATH,
    advice_on_content,
    with_advice,
)
from loki_py.wire.push.json import JsonDecoder
from loki_py.wire.push.proto import ProtoDecoder

_NEEDS_TYPE = "Content-Type is missing"
_NEEDS_SNAPPY = (
    "a body that is not JSON must be protobuf in snappy's block format, and OTLP "
    f"belongs to {OTLP_PATH}"
)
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
            advice = "" if content_encoding else _advice_on(body, _Form.PROTOBUF)
            raise ValidationFailed(f"mime: no media type; {advice or _NEEDS_TYPE}")
        form = _Form.PROTOBUF
        if media_type == "application/json":
            form = _Form.LEGACY_JSON if options.get("legacy") else _Form.JSON
        # Some clients label uncompressed JSON as "snappy"; Loki ignores that too.
        outer = "" if content_encoding.strip() == "snappy" else content_encoding.strip()
        data = body
        bytes_max = decoded_bytes_max
        has_snappy = form is _Form.PROTOBUF and not options.get("is_grpc")
        if outer or not has_snappy:
            data = decompressed(
                body, outer, decoded_bytes_max=bytes_max, reserve=reserve
            )
        if has_snappy:
            try:
                data = decompress(
                    data,
                    encoding="snappy",
                    decoded_bytes_max=bytes_max,
                    reserve=reserve,
                )
            except ValidationFailed as error:
                if not outer:
                    advice = _advice_on(body, form) or _NEEDS_SNAPPY
                    raise with_advice(error, advice) from None
        return PlainBody(data, form, reserve=reserve)

    def decode_all(self, bodies: Sequence[PlainBody]) -> JoinedBatch:
        try:
            return self._decode_all(bodies)
        except ValidationFailed as error:
            # Only the error of a body that was decoded alone reaches a client.
            advice = _advice_on(bodies[0].data, bodies[0].form)
            raise with_advice(error, advice) from None

    def _decode_all(self, bodies: Sequence[PlainBody]) -> JoinedBatch:
        datas = [body.data for body in bodies]
        form = bodies[0].form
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


def _advice_on(body: bytes, form: Hashable) -> str:
    return advice_on_content(body, path=PUSH_PATH, is_json=form is not _Form.PROTOBUF)
