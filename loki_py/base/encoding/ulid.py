"""ULIDs: unique ids that sort by the time at which they were made."""

from loki_py.base.time_units import NS_PER_MS

ULID_RANDOM_BYTES = 10
_ULID_CHARS = 26
_ULID_TIME_CHARS = 10
_CROCKFORD = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
ULID_PATTERN = f"[0-7][{_CROCKFORD}]{{{_ULID_CHARS - 1}}}"


def ulid_of(now_ns: int, random: bytes) -> str:
    """Return an id that sorts by time: 48 bits of milliseconds, 80 random bits.

    Source: the ULID specification.
    """
    assert len(random) == ULID_RANDOM_BYTES
    assert 0 <= now_ns // NS_PER_MS < 1 << 48
    number = (now_ns // NS_PER_MS) << 80 | int.from_bytes(random, "big")
    places = range(5 * (_ULID_CHARS - 1), -1, -5)
    return "".join(_CROCKFORD[number >> place & 31] for place in places)


def created_ns_of(ulid: str) -> int:
    """Return when an id was made, by the clock of its writer."""
    number = 0
    for char in ulid[:_ULID_TIME_CHARS]:
        number = number << 5 | _CROCKFORD.index(char)
    return number * NS_PER_MS
