"""A client for Python programs: push, query, tail, and a handler for `logging`.

Read in this order: `entries` (input and output types), `connection` (HTTP,
retries) with `pools`, `bodies` (makes push bodies), `answers` and `frames` (decode
responses), `paging`, `client`, `tail`, `delivery`, `handler`, `arrow`, `flight`,
`export` and `sql`. `spreadsheets` has the rule for CSV.

Importing this package is cheap: each public name is imported on first use. Arrow,
polars, pandas, DuckDB and websockets are imported only by the methods that need them.
"""

import sys
from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from loki_py.client.answers import WrongKind
    from loki_py.client.client import Client
    from loki_py.client.connection import RequestFailed
    from loki_py.client.delivery import Bounds
    from loki_py.client.entries import Entry
    from loki_py.client.flight import FlightClient
    from loki_py.client.frames import Entries, Samples, Table
    from loki_py.client.handler import LokiHandler
    from loki_py.client.sql.failure import SqlFailed
    from loki_py.client.tail import Tail

__all__ = [
    "Bounds",
    "Client",
    "Entries",
    "Entry",
    "LokiHandler",
    "RequestFailed",
    "Samples",
    "SqlFailed",
    "Table",
    "Tail",
    "WrongKind",
]
if "pyarrow" in sys.modules or find_spec("pyarrow"):
    __all__ += ["FlightClient"]  # without pyarrow, `import *` would fail

_MODULES = {
    "Bounds": "delivery",
    "Client": "client",
    "Entries": "frames",
    "Entry": "entries",
    "FlightClient": "flight",
    "LokiHandler": "handler",
    "RequestFailed": "connection",
    "Samples": "frames",
    "SqlFailed": "sql.failure",
    "Table": "frames",
    "Tail": "tail",
    "WrongKind": "answers",
}


def __getattr__(name: str) -> Any:
    """Import a public name from its module on first use."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
