"""What the decoders of all push formats have in common. Pure."""

from abc import ABC, abstractmethod
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from loki_py.base.encoding.compression import decompress
from loki_py.base.encoding.expansion import Expansion, Reserve, in_steps, unreserved
from loki_py.errors import ValidationFailed
from loki_py.model.batch import EntryBatch
from loki_py.model.joined_batch import JoinedBatch
from loki_py.wire.push.advice import advice_on_encoding, with_advice

NO_STREAMS = "error at least one valid stream is required for ingestion"


class PlainBody(NamedTuple):
    """A decompressed body.

    Attributes:
        form: the format; equal for bodies that can be decoded together.
        now_ns: the timestamp for entries that have none, if the format allows that.
        repeated_bytes_max: the limit on the copies of what the body states once for
            many entries, if the format allows that.
        reserve: reserves the memory for those copies, and for Python objects.
    """

    data: bytes
    form: Hashable
    now_ns: int = 0
    repeated_bytes_max: int = 0
    reserve: Reserve = unreserved


def decompressed(
    body: bytes, encoding: str, *, decoded_bytes_max: int, reserve: Reserve
) -> bytes:
    """Undo a `Content-Encoding`. Raises: ValidationFailed, BodyTooLarge."""
    try:
        return decompress(
            body,
            encoding=encoding,
            decoded_bytes_max=decoded_bytes_max,
            reserve=reserve,
        )
    except ValidationFailed as error:
        raise with_advice(error, advice_on_encoding(body, encoding)) from None


def expansion_of(bodies: Sequence[PlainBody]) -> Expansion:
    """Return one expansion for bodies that are decoded together, in equal shares."""

    def reserve(size_bytes: int) -> None:
        for body in bodies:
            body.reserve(size_bytes // len(bodies))

    return Expansion(min(body.repeated_bytes_max for body in bodies), in_steps(reserve))


@dataclass(frozen=True, slots=True)
class DecodedPush:
    """A push as columns, not yet validated.

    Attributes:
        batch: the entries; a label set may occur twice, or contain a label name twice.
        body_bytes: size of the body after decompression.
    """

    batch: EntryBatch
    body_bytes: int


class Decoder(ABC):
    """Decodes push bodies into columns. Not thread-safe.

    Subclasses must be constructible without arguments.
    """

    @abstractmethod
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
        """Check the headers of a request, and decompress its body.

        Args:
            decoded_bytes_max: how large the body may be after decompression.
            reserve: is called before the body expands, here and in `decode_all`.
            options: format-specific options.

        Raises: ValidationFailed, BodyTooLarge.
        """

    @abstractmethod
    def decode_all(self, bodies: Sequence[PlainBody]) -> JoinedBatch:
        """Return the entries of one or more bodies that have the same `form`.

        Raises: ValidationFailed or BodyTooLarge if any body is invalid; NotJoinable.
        """

    def decode(self, body: bytes, **arguments: Any) -> DecodedPush:
        """Return the entries of one request; the arguments are those of `plain`."""
        plain = self.plain(body, **arguments)
        return DecodedPush(self.decode_all([plain]).batch, len(plain.data))
