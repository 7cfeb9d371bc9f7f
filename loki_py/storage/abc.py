"""The interface and guarantees of an object store, whatever its backend."""

from collections.abc import Iterator
from pathlib import Path
from typing import Protocol

from loki_py.errors import Unavailable

KEY_BYTES_MAX = 1024
"""Maximum length of a key; S3 has the same limit."""

KEY_PART_BYTES_MAX = 255
"""Maximum length of a key part between slashes; file systems have the same limit."""


class StoreRefused(Unavailable):
    """The store must not be used as configured; waiting does not help."""


class ObjectInput(Protocol):
    """An open object that threads may read concurrently. It needs no closing."""

    def size(self) -> int: ...

    def read_at(self, nbytes: int, offset: int) -> bytes:
        """Return `nbytes` bytes from `offset`, or fewer if the object ends first.

        Raises: ObjectNotFound, TruncatedData, Unavailable.
        """
        ...


class ObjectStore(Protocol):
    """A flat namespace of immutable objects.

    Keys are parts joined by `/` (see `check_key`), and no key is a folder of another.
    Objects are written whole and never changed; putting the same bytes again is
    harmless. Once `put` returns, the object is durable and visible to every process.
    An interrupted `put` leaves nothing visible.

    A store is believed only on its own evidence, since a gateway may answer for it:

    - a write has succeeded only with the store's receipt, such as an ETag;
    - an object is missing only by the store's error code, such as `NoSuchKey`;
    - a listing is whole only when the store says that it has ended.

    Any other response is an outage: it is retried, and then raises Unavailable with
    what was received. A listing may do so after it has yielded some keys.

    All methods block, so call them on pool threads; several may run at once. They
    raise Unavailable if the store cannot respond now. `get`, `open_input` and `size`
    raise ObjectNotFound.
    """

    @property
    def has_slow_reads(self) -> bool:
        """Whether reading a range is likely to wait for a disk or the network."""
        ...

    def put(self, key: str, source: bytes | Path) -> None:
        """Store the bytes, or a copy of the file, under `key`."""
        ...

    def get(self, key: str) -> bytes: ...

    def open_input(self, key: str, tail_bytes: int = 0) -> ObjectInput:
        """Open the object; `tail_bytes` hints how much of its end is read first."""
        ...

    def size(self, key: str) -> int: ...

    def list(self, prefix: str) -> Iterator[str]:
        """Yield the keys that start with `prefix`, in any order.

        `prefix` need not end at a slash. Keys put or deleted meanwhile may or
        may not be included. Objects whose names are not valid keys are skipped.
        """
        ...

    def folders(self, prefix: str) -> Iterator[str]:
        """Yield the key parts between `prefix` and the next slash, ascending.

        `prefix` is empty or ends at a slash. Only valid parts of keys are yielded.
        """
        ...

    def delete(self, key: str) -> None:
        """Remove the object; a missing key is not an error."""
        ...


class Bucket(ObjectStore, Protocol):
    """A remote object store.

    Attributes:
        was_reachable: whether `start` could reach the bucket.
    """

    was_reachable: bool

    @property
    def is_unresponsive(self) -> bool:
        """Whether the most recently finished request got no response."""

    def start(self) -> None:
        """Connect; an unreachable bucket is not an error. Raises: StoreRefused."""

    def fail_fast_if_unresponsive(self) -> None:
        """From now on, once a request gets no response, fail all others at once."""

    def close(self) -> None: ...


def check_key(key: str) -> None:
    """Reject a key that is too long, or has a part that is empty or starts with `.`.

    Raises: ValueError. Tenant names are percent-encoded before they get into a
    key, so only a bug in our code can cause this.
    """
    if len(key.encode()) > KEY_BYTES_MAX:
        raise ValueError(f"key is {len(key.encode())} bytes; limit is {KEY_BYTES_MAX}")
    if not key.isprintable() or "\\" in key:
        raise ValueError(f"key {key!r} has a control character or a backslash")
    for part in key.split("/"):
        if not part or part.startswith("."):
            raise ValueError(f"key {key!r} has the part {part!r}")
        if len(part.encode()) > KEY_PART_BYTES_MAX:
            raise ValueError(
                f"key {key!r} has a part of {len(part.encode())} bytes; "
                f"limit is {KEY_PART_BYTES_MAX}"
            )


def is_key(key: str) -> bool:
    """Return whether `check_key` accepts a key; foreign keys may be any string."""
    try:
        check_key(key)
    except ValueError:  # also UnicodeEncodeError
        return False
    return True


def check_prefix(prefix: str) -> None:
    """Raise ValueError if no valid key starts with the prefix."""
    if prefix:
        check_key(prefix.removesuffix("/"))
