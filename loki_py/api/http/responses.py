"""Responses that are sent in one piece, or streamed."""

import asyncio
import gzip
import zlib
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from typing import Any

from starlette.responses import Response

from loki_py.api.http.errors import TEXT_HEADERS, Failure
from loki_py.api.query.encode import encode_json, encode_result, with_warnings
from loki_py.model.batch import total_bytes_of
from loki_py.model.results import Data, Matrix, Streams, Vector

METHODS = ("GET", "POST", "DELETE", "HEAD")
"""The HTTP methods that routes may have, in the order used by `Allow` and OpenAPI."""

COMPRESS_BYTES_MIN = 1_400
"""The minimum size of a response to compress; smaller ones fit into a packet anyway."""

THREAD_BYTES_MIN = 64 << 10
"""Responses of at least this size are compressed on a thread."""

VALUES_AT_ONCE_MAX = 2_000
"""The largest result that is encoded on the event loop instead of on a thread.

The size is counted in points, names or kB of log lines.
"""

_GZIP_LEVEL = 1
_GZIP_WBITS = 16 + zlib.MAX_WBITS


class EncodedResponse(Response):
    """A response whose JSON is already encoded.

    Attributes:
        batches: used instead of `body`; each is encoded on a thread when it is sent.
        source_bytes: the size of the result that the batches are encoded from. That
            result stays in memory until the last batch is sent.
    """

    media_type = "application/json; charset=UTF-8"

    def __init__(
        self,
        body: bytes = b"",
        status_code: int = 200,
        *,
        batches: Iterator[bytes] | None = None,
        source_bytes: int = 0,
    ) -> None:
        super().__init__(body, status_code)
        self.batches = batches
        self.source_bytes = source_bytes
        if batches is not None:
            del self.headers["content-length"]


class StreamedResponse(Response):
    """A response whose body is still being computed, so it may fail after its status.

    Attributes:
        failure_of: returns the last bytes before the connection is closed.
        is_compressed: whether gzip would gain nothing.
    """

    def __init__(
        self,
        pieces: AsyncIterator[bytes],
        failure_of: Callable[[Exception], bytes],
        *,
        media_type: str,
        headers: Mapping[str, str],
        is_compressed: bool,
    ) -> None:
        super().__init__(headers=headers, media_type=media_type)
        del self.headers["content-length"]
        self.pieces, self.failure_of = pieces, failure_of
        self.is_compressed = is_compressed


def json_response(value: Any, status_code: int = 200) -> EncodedResponse:
    return EncodedResponse(encode_json(value), status_code)


def data_response(data: object, warnings: Sequence[str] = ()) -> EncodedResponse:
    """Return a success in Loki's envelope."""
    return json_response(with_warnings({"status": "success", "data": data}, warnings))


def response_of(failure: Failure) -> Response:
    """Return the response to a request that failed.

    As in Loki, the text ends with a newline only if the status is 401.
    """
    text = f"{failure.text}\n" if failure.status == 401 else failure.text
    return Response(text, failure.status, dict(failure.headers))


def wrong_method(methods: set[str], advice: str = "") -> Response:
    """Return a 405 response that lists the allowed `methods`."""
    allowed = ", ".join(each for each in METHODS if each in methods)
    headers = dict(TEXT_HEADERS) if advice else {}
    return Response(advice, 405, headers | {"allow": allowed})


def not_found(advice: str = "") -> Response:
    text = f"404 page not found; {advice}" if advice else "404 page not found"
    return Response(f"{text}\n", 404, dict(TEXT_HEADERS))


async def encoded(encode: Callable[[], bytes], *, values_count: int) -> bytes:
    """Call `encode`, on a thread if there are many values."""
    if values_count <= VALUES_AT_ONCE_MAX:
        return encode()
    return await asyncio.to_thread(encode)


async def encoded_result(
    data: Data, stats: Mapping[str, Any], warnings: Sequence[str] = ()
) -> bytes:
    """Encode a query result as JSON, on a thread if the result is large."""
    match data:
        case Streams():
            count = len(data) + total_bytes_of(data.line) // 1_000
        case Matrix():
            count = data.points_count + len(data.labels)
        case Vector():
            count = len(data.labels)
        case _:
            count = 1
    return await encoded(
        lambda: encode_result(data, stats, warnings), values_count=count
    )


async def compress(response: Response) -> None:
    """Gzip the response unless it is small."""
    if isinstance(response, EncodedResponse) and response.batches is not None:
        response.batches = _compressed_batches(response.batches)
    elif isinstance(response, StreamedResponse) and not response.is_compressed:
        _compress_pieces(response)
    elif len(getattr(response, "body", b"")) < COMPRESS_BYTES_MIN:
        return
    else:
        body = bytes(response.body)
        if len(body) < THREAD_BYTES_MIN:
            response.body = gzip.compress(body, _GZIP_LEVEL)
        else:
            response.body = await asyncio.to_thread(gzip.compress, body, _GZIP_LEVEL)
        response.headers["content-length"] = str(len(response.body))
    response.headers["content-encoding"] = "gzip"
    response.headers["vary"] = "Accept-Encoding"


def _compressed_batches(batches: Iterator[bytes]) -> Iterator[bytes]:
    compressor = zlib.compressobj(_GZIP_LEVEL, wbits=_GZIP_WBITS)
    for batch in batches:
        compressed = compressor.compress(batch)
        if compressed:
            yield compressed
    yield compressor.flush()


def _compress_pieces(response: StreamedResponse) -> None:
    compressor = zlib.compressobj(_GZIP_LEVEL, wbits=_GZIP_WBITS)
    pieces, failure_of = response.pieces, response.failure_of
    is_compressing = False

    def compressed(piece: bytes) -> bytes:
        return compressor.compress(piece) + compressor.flush(zlib.Z_SYNC_FLUSH)

    async def compressed_pieces() -> AsyncIterator[bytes]:
        nonlocal is_compressing
        async for piece in pieces:
            is_compressing = True
            data = await asyncio.to_thread(compressed, piece)
            is_compressing = False
            yield data
        yield compressor.flush()

    def compressed_failure(error: Exception) -> bytes:
        # Nothing can follow a piece that was compressed, but never sent.
        return b"" if is_compressing else compressed(failure_of(error))

    response.pieces, response.failure_of = compressed_pieces(), compressed_failure
