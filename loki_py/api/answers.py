"""Answers with encoded JSON, as a whole or in pieces."""

import asyncio
import gzip
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from starlette.responses import Response

from loki_py.api.encode import encode_json, encode_result
from loki_py.api.errors import TEXT_HEADERS, Failure
from loki_py.model.batch import total_bytes_of
from loki_py.model.results import Data, Matrix, Streams, Vector

METHODS = ("GET", "POST", "DELETE", "HEAD")
"""The methods that routes may have, in the order in which they are listed."""

COMPRESS_BYTES_MIN = 1_400
"""Smaller answers fit into one packet even if they are not compressed."""

THREAD_BYTES_MIN = 64 << 10
"""Answers of at least this size are compressed on a thread."""

VALUES_AT_ONCE_MAX = 2_000
"""The most points, names or kB of lines that are encoded on the event loop."""

_GZIP_LEVEL = 1
_GZIP_WBITS = 16 + zlib.MAX_WBITS


class Answer(Response):
    """JSON that is encoded already.

    Attributes:
        pieces: used instead of `body`; each is made on a thread when it is sent.
        source_bytes: size of the result from which the pieces are made, which stays in
            memory until the last is sent.
    """

    media_type = "application/json; charset=UTF-8"

    def __init__(
        self,
        body: bytes = b"",
        status_code: int = 200,
        *,
        pieces: Iterator[bytes] | None = None,
        source_bytes: int = 0,
    ) -> None:
        super().__init__(body, status_code)
        self.pieces = pieces
        self.source_bytes = source_bytes
        if pieces is not None:
            del self.headers["content-length"]


def json_answer(value: Any, status_code: int = 200) -> Answer:
    return Answer(encode_json(value), status_code)


def answer_of(failure: Failure) -> Response:
    """Return the answer to a request that failed.

    As in Loki, the text ends with a line end only if the status is 401.
    """
    text = f"{failure.text}\n" if failure.status == 401 else failure.text
    return Response(text, failure.status, dict(failure.headers))


def wrong_method(methods: set[str]) -> Response:
    """Return the answer to other methods than these."""
    allowed = ", ".join(each for each in METHODS if each in methods)
    return Response(status_code=405, headers={"allow": allowed})


def not_found() -> Response:
    return Response("404 page not found\n", 404, dict(TEXT_HEADERS))


async def encoded(encode: Callable[[], bytes], *, values_count: int) -> bytes:
    """Call `encode`, on a thread if there are many values."""
    if values_count <= VALUES_AT_ONCE_MAX:
        return encode()
    return await asyncio.to_thread(encode)


async def encoded_result(
    data: Data, stats: Mapping[str, Any], warnings: Sequence[str] = ()
) -> bytes:
    """Return the answer to a query."""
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


async def compress(answer: Response) -> None:
    """Gzip the answer unless it is small."""
    if isinstance(answer, Answer) and answer.pieces is not None:
        answer.pieces = _compressed_pieces(answer.pieces)
    elif len(getattr(answer, "body", b"")) < COMPRESS_BYTES_MIN:
        return
    else:
        body = bytes(answer.body)
        if len(body) < THREAD_BYTES_MIN:
            answer.body = gzip.compress(body, _GZIP_LEVEL)
        else:
            answer.body = await asyncio.to_thread(gzip.compress, body, _GZIP_LEVEL)
        answer.headers["content-length"] = str(len(answer.body))
    answer.headers["content-encoding"] = "gzip"
    answer.headers["vary"] = "Accept-Encoding"


def _compressed_pieces(pieces: Iterator[bytes]) -> Iterator[bytes]:
    compressor = zlib.compressobj(_GZIP_LEVEL, wbits=_GZIP_WBITS)
    for piece in pieces:
        made = compressor.compress(piece)
        if made:
            yield made
    yield compressor.flush()
