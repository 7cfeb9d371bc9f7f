"""The layout of the bucket: build and parse object keys.

    <tenant>/packs/<yyyy-mm-dd>/<ulid>-<writer>.parquet
    <tenant>/index/<yyyy-mm-dd>/<ulid>-<writer>.parquet
    <tenant>/index/lost/…                            see `model.losses`
    <tenant>/patterns/<yyyy-mm-dd>/<ulid>-<writer>.parquet
    <tenant>/deletes/…                               see `deletion.store`
    <tenant>/rules/…                                 see `ruler.store`
    <tenant>/alerts/…                                see `ruler.alert_store`
    <tenant>/views/…                                 see `analysis.saved_views`
    <tenant>/lake/…                                  see `lake.snapshots`
    @compactor/…                                     see `compaction.holds`
    @feeder/…                                        see `importing.feeder.ledger`
    @horizons/…                                      see `deletion.horizons`
    @ledger/…                                        see `storage.ledger`
    @store/…                                         see `storage.identity`
    @store/claims/…                                  see `holders.claims.vouchers`
    @store/keys/…                                    see `cluster.proofs.security`
    @store/tenancy/…                                 see `app.tenancy`

Tenant and writer are percent-encoded, so that neither can add or hide a path segment.
The day (UTC) is that of the newest entry that an object covers, whatever the writer's
clock says. Earlier releases used the day of writing for packs and index files.
"""

import re
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Literal
from urllib.parse import quote, unquote

from loki_py.base.encoding.ulid import ULID_PATTERN
from loki_py.base.time_units import NS_PER_S

ObjectKind = Literal[
    "packs", "index", "patterns", "deletes", "rules", "alerts", "views", "lake"
]

FEEDER_FOLDER = "@feeder"
LEDGER_FOLDER = "@ledger"

_KEY_PARTS = re.compile(rf"\d{{4}}-\d\d-\d\d/{ULID_PATTERN}")
_SUFFIX = ".parquet"


@dataclass(frozen=True, slots=True)
class ObjectKey:
    """The parts of a key.

    Attributes:
        day: yyyy-mm-dd.
        ulid: 26 characters; sorts by the millisecond it was made in.
        writer: the instance that wrote the object.
    """

    tenant: str
    kind: ObjectKind
    day: str
    ulid: str
    writer: str

    @property
    def text(self) -> str:
        name = f"{self.ulid}-{_part_of(self.writer)}{_SUFFIX}"
        return f"{prefix_of(self.tenant, self.kind)}{self.day}/{name}"


def pack_key(tenant: str, *, now_ns: int, ulid: str, writer: str) -> str:
    return ObjectKey(tenant, "packs", day_of(now_ns), ulid, writer).text


def index_key(tenant: str, *, now_ns: int, ulid: str, writer: str) -> str:
    return ObjectKey(tenant, "index", day_of(now_ns), ulid, writer).text


def day_prefix(tenant: str, kind: ObjectKind, timestamp_ns: int) -> str:
    """Return the key prefix for an object kind and day; later days sort higher."""
    return f"{prefix_of(tenant, kind)}{day_of(timestamp_ns)}/"


def tenant_of(folder: str) -> str | None:
    """Return the tenant whose keys start with this folder; None if there is none."""
    tenant = unquote(folder)
    return tenant if tenant and _part_of(tenant) == folder else None


def prefix_of(tenant: str, kind: ObjectKind) -> str:
    return f"{_part_of(tenant)}/{kind}/"


def horizons_prefix(tenant: str) -> str:
    return f"@horizons/{_part_of(tenant)}/"


def ledger_prefix(tenant: str) -> str:
    return f"{LEDGER_FOLDER}/{_part_of(tenant)}/"


def parts_of_key(key: str) -> ObjectKey | None:
    """Return the parts of an object's key; None if it is not of this form."""
    match key.split("/"):
        case [tenant, "packs" | "index" | "patterns" as kind, day, name]:
            ulid, _, writer = name.removesuffix(_SUFFIX).partition("-")
            found = ObjectKey(unquote(tenant), kind, day, ulid, unquote(writer))
            is_key = _KEY_PARTS.fullmatch(f"{day}/{ulid}") and writer
            return found if is_key and found.text == key else None
    return None


def day_of(timestamp_ns: int) -> str:
    """Return the day folder of a timestamp, yyyy-mm-dd; 1970-01-01 at the earliest."""
    seconds = max(timestamp_ns, 0) // NS_PER_S
    return datetime.fromtimestamp(seconds, UTC).date().isoformat()


def _part_of(name: str) -> str:
    """Encode the name as one path segment; never empty, never with a leading dot."""
    assert name
    part = quote(name, safe="")
    return "%2E" + part[1:] if part.startswith(".") else part
