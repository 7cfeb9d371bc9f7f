"""Read the whole result of a query as Arrow batches, from the export route."""

import json
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import TypeAlias

from loki_py.client.arrow import pa
from loki_py.client.connection import API, Connections, Params, RequestFailed
from loki_py.client.entries import NS_PER_S

OLDEST_NS, NEWEST_NS = 0, (1 << 63) - 1
"""As the ends of an export's range, these stand for the oldest and newest entry."""

Batches: TypeAlias = "Generator[pa.RecordBatch, None, None]"
"""At least one batch, which may be empty. Closing the generator stops the query."""

Warn: TypeAlias = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class ExportQuery:
    """The parameters of the route; the default of each leaves it to the store."""

    query: str
    start_ns: int = OLDEST_NS
    end_ns: int = NEWEST_NS
    step_ns: int = 0
    columns: Sequence[str] = ()
    direction: str = ""

    def params(self) -> Params:
        return [
            ("query", self.query),
            ("start", f"{self.start_ns:011}"),  # fewer digits would be seconds
            ("end", f"{self.end_ns:011}"),
            ("step", f"{self.step_ns / NS_PER_S:.9f}" if self.step_ns else ""),
            ("columns", ",".join(self.columns)),
            ("direction", self.direction),
            ("format", "arrow"),
        ]


def exported(connections: Connections, query: ExportQuery, warn: Warn) -> Batches:
    """Yield the batches of a query, and pass on the store's warnings.

    Raises: RequestFailed, also unless the store says that the result is whole.
    """
    server = connections.server
    with connections.stream(f"{API}/export", query.params()) as response:
        # A reader that stops early would miss the warnings at the end.
        for text in json.loads(response.headers.get("x-export-warnings", "[]")):
            warn(text)
        try:
            reader = pa.ipc.open_stream(response)
            outcome = None
            while not outcome:
                batch, outcome = reader.read_next_batch_with_custom_metadata()
                yield batch
        except (StopIteration, OSError, pa.ArrowInvalid) as error:
            cut = f"the response of {server.url} was cut: {error}"
            raise RequestFailed(cut.rstrip(": ")) from None
        if (status := int(outcome[b"status"])) != 200:
            raise server.refusal(status, outcome[b"error"])
        response.drain_conn()
    for text in json.loads(outcome[b"warnings"]):
        warn(text)
