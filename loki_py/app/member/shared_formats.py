"""The formats that processes read from each other, and their newest versions.

Every process advertises these versions in the rings, so that a writer can choose a
version that its readers support
(docs/decisions/0019-writers-wait-for-their-readers.md).
Only gRPC calls choose a version. The other formats must stay at the versions that they
had in the previous release, which a test enforces, unless it never reads them.
"""

from collections.abc import Mapping

from loki_py.chunks.pack import format as pack_format
from loki_py.cluster.proofs.reports import MEMBER_PROOFS
from loki_py.cluster.protocols import CALLS
from loki_py.cluster.transport import grpc_names
from loki_py.deletion import requests
from loki_py.holders.claims import desc as claims
from loki_py.index import files
from loki_py.model import tenancy
from loki_py.ring import encoding
from loki_py.ruler import alert_store
from loki_py.ruler import store as rule_store
from loki_py.storage import identity, ledger
from loki_py.wire import messages

LEDGERS = "ledgers"
TENANCY = "tenancy"

READS: Mapping[str, int] = {
    CALLS: grpc_names.CALLS_VERSION,
    "alerts": alert_store.VERSION,
    "claims": claims.VERSION,
    "deletes": requests.VERSION,
    "index": files.FORMAT_VERSION,
    LEDGERS: ledger.VERSION,
    MEMBER_PROOFS: 1,
    "messages": messages.VERSION,
    "packs": pack_format.FORMAT_VERSION,
    "ring": encoding.VERSION,
    "rules": rule_store.VERSION,
    "store-marks": identity.VERSION,
    TENANCY: tenancy.VERSION,
}

READS_MIN: Mapping[str, int] = {CALLS: grpc_names.CALLS_VERSION}
"""What a member must read, so that this release can share a cluster with it."""
