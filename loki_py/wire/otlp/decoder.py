"""Decode OTLP log bodies, whatever their encoding and content type, into columns."""

from collections.abc import Sequence
from functools import cached_property
from itertools import pairwise
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from loki_py.base.encoding.expansion import Expansion, Reserve, unreserved
from loki_py.config.otlp import OtlpRules
from loki_py.errors import ValidationFailed
from loki_py.model.joined_batch import JoinedBatch
from loki_py.wire.bodies import (
    NO_STREAMS,
    Decoder,
    PlainBody,
    decompressed,
    expansion_of,
)
from loki_py.wire.otlp.batch import Records, pushes_of
from loki_py.wire.otlp.json import decode_records
from loki_py.wire.push.advice import OTLP_PATH, advice_on_content, with_advice

if TYPE_CHECKING:
    from loki_py.wire.otlp.proto import OtlpProtoDecoder

FORMAT = "otlp"
ENCODINGS = ("", "gzip", "zstd", "lz4", "deflate")
"""The accepted content encodings.

Loki does not accept `deflate`, but OpenTelemetry's exporters offer it.
"""

JSON_TYPE, PROTO_TYPE = "application/json", "application/x-protobuf"


class _Form(NamedTuple):
    is_json: bool
    rules: OtlpRules


class OtlpDecoder(Decoder):
    """Decodes OTLP bodies, and caches their resources."""

    @cached_property
    def _proto(self) -> OtlpProtoDecoder:
        # The protobuf classes are slow to import, and not every deployment needs them.
        from loki_py.wire.otlp.proto import OtlpProtoDecoder  # noqa: PLC0415

        return OtlpProtoDecoder()

    def plain(
        self,
        body: bytes,
        *,
        content_type: str,
        content_encoding: str = "",
        decoded_bytes_max: int,
        reserve: Reserve = unreserved,
        **options: Any,
    ) -> PlainBody:
        """Check the headers, and decompress the body.

        Args:
            options: `rules`, how attributes are mapped; `now_ns`, the timestamp for
                records that have none; `repeated_bytes_max`, by default the same as
                `decoded_bytes_max`.
        """
        media_type = content_type.partition(";")[0].strip().lower()
        if media_type not in {JSON_TYPE, PROTO_TYPE}:
            raise ValidationFailed(
                f"content type: {content_type} is not supported; send Content-Type: "
                f"{JSON_TYPE} or {PROTO_TYPE}"
            )
        encoding = content_encoding.strip()
        if encoding not in ENCODINGS:
            raise ValidationFailed(
                f"unsupported content encoding {encoding}: only gzip, lz4 and zstd"
                " are supported"
            )
        data = decompressed(
            body, encoding, decoded_bytes_max=decoded_bytes_max, reserve=reserve
        )
        form = _Form(media_type == JSON_TYPE, options["rules"])
        repeated_bytes_max = options.get("repeated_bytes_max", decoded_bytes_max)
        return PlainBody(data, form, options["now_ns"], repeated_bytes_max, reserve)

    def decode_all(self, bodies: Sequence[PlainBody]) -> JoinedBatch:
        form = cast("_Form", bodies[0].form)
        try:
            return self._decode_all(bodies, form)
        except ValidationFailed as error:
            # Only the error of a body that was decoded alone reaches a client.
            data = bodies[0].data
            advice = advice_on_content(data, path=OTLP_PATH, is_json=form.is_json)
            raise with_advice(error, advice) from None

    def _decode_all(self, bodies: Sequence[PlainBody], form: _Form) -> JoinedBatch:
        is_json, rules = form
        expansion = expansion_of(bodies)
        if not is_json:
            records = self._proto.decode_all([b.data for b in bodies], rules, expansion)
            return _pushes_of(records, rules, bodies, expansion)
        parts = []
        for body in bodies:
            records = decode_records(body.data, rules, expansion)
            parts.append(_pushes_of(records, rules, [body], expansion))
        return JoinedBatch.concat(parts)


def _pushes_of(
    records: Records,
    rules: OtlpRules,
    bodies: Sequence[PlainBody],
    expansion: Expansion,
) -> JoinedBatch:
    if any(start == end for start, end in pairwise(records.row_edges)):
        advice = "the body has nothing in resourceLogs[].scopeLogs[].logRecords"
        raise ValidationFailed(f"{NO_STREAMS}; {advice}", status=422)
    return pushes_of(records, rules, expansion, now_ns=[b.now_ns for b in bodies])
