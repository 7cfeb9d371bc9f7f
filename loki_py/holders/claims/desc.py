"""Claims say whose entries a holder may have, and from what timestamp on. Pure.

An ingester acknowledges an entry only after a claim covers it, and narrows the claim
only after all queriers can see the entry in the object store. So a query that reads the
claims after it began needs no absent holder whose claim does not reach its range.

The claims of a disk count only while its *header* in etcd names the process that wrote
the holder key, and a *voucher* that exists in the object store. Otherwise the holder
claims everything. So either store alone suffices to withdraw them. See
docs/formats/claims.md.
"""

import math
from collections.abc import Mapping
from typing import Annotated

import msgspec

from loki_py.base.encoding.typed_json import decoder_of
from loki_py.base.encoding.ulid import ULID_PATTERN
from loki_py.base.time_units import MINUTE_NS

VERSION = 1

MARGIN_NS_MIN = 10 * MINUTE_NS
"""How much later a line may arrive than the others, without a further write."""

STEP_NS = 5 * MINUTE_NS
"""Claims are multiples of this."""

type Claims = Mapping[str, int]
"""By tenant, a lower bound of the timestamps that only ingesters may have."""


class ClaimsHeader(msgspec.Struct, frozen=True, omit_defaults=True):
    """Who vouches for the claims of a disk; the field names are part of the format."""

    version: int
    started_ns: int = 0
    voucher: Annotated[str, msgspec.Meta(pattern=rf"\A({ULID_PATTERN})?\Z")] = ""


UNVOUCHED = ClaimsHeader(VERSION)


def decode_header(value: bytes) -> ClaimsHeader:
    """Return a stored header; one that this program cannot read vouches for nothing."""
    try:
        header = decoder_of(ClaimsHeader).decode(value)
    except msgspec.DecodeError, UnicodeDecodeError:
        return UNVOUCHED
    return header if header.version == VERSION else UNVOUCHED


def claim_for(oldest_ns: int, *, now_ns: int) -> int:
    """Return a claim that covers this timestamp, and somewhat older ones.

    The margin grows with the age, so an import that goes back in time needs few writes.
    A wrong clock changes only the margin.
    """
    margin_ns = max(MARGIN_NS_MIN, (now_ns - oldest_ns) // 4)
    return (oldest_ns - margin_ns) // STEP_NS * STEP_NS


def reaches(claims: Claims, tenant: str, end_ns: float) -> bool:
    """Return whether the claims include any of a tenant's entries before `end_ns`."""
    return claims.get(tenant, math.inf) < end_ns
