"""Query into data frames, and push them, over Arrow Flight."""

import json
import re
import warnings
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Self

from loki_py.client.arrow import pa  # first, because it explains a missing pyarrow

# isort: split
from pyarrow import flight

from loki_py.client.connection import RequestFailed
from loki_py.client.entries import Moment, Span, ns_of_span, range_of

PUSH_BATCH_BYTES = 1 << 20
"""The target size of a pushed batch, chosen below the rate limit's default burst."""


class FlightClient:
    """A client for one store and one tenant; times and durations are as in `Client`.

    Methods raise RequestFailed with the equivalent HTTP status, and do not retry.

    Args:
        url: `grpc://host:port`, or `grpc+tls://host:port`.
        ca_file: certificates to trust instead of the system's.
        cert_file, key_file: a client certificate, if the store requires one.
    """

    def __init__(
        self,
        url: str,
        *,
        tenant: str | None = None,
        token: str | None = None,
        ca_file: str | None = None,
        cert_file: str | None = None,
        key_file: str | None = None,
    ) -> None:
        files = {
            "tls_root_certs": ca_file,
            "cert_chain": cert_file,
            "private_key": key_file or cert_file,
        }
        tls = {name: Path(path).read_bytes() for name, path in files.items() if path}
        headers = {
            b"x-scope-orgid": tenant,
            b"authorization": token and f"Bearer {token.strip()}",
        }
        self._options = flight.FlightCallOptions(
            headers=[(name, text.encode()) for name, text in headers.items() if text]
        )
        self._url, self._client = url, flight.FlightClient(url, **tls)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._client.close()

    def query(self, query: str, **options: Any) -> "pa.Table":
        """Return the whole result of `query_batches` as one table."""
        return self.query_batches(query, **options).read_all()

    def query_batches(
        self,
        query: str,
        *,
        start: Moment | None = None,
        end: Moment | None = None,
        since: Span | None = None,
        step: Span | None = None,
        columns: Sequence[str] | None = None,
    ) -> "pa.RecordBatchReader":
        """Return all entries of a log query in any order, or a metric query's samples.

        The store's warnings are issued as Python warnings.

        Args:
            step: the time between a metric query's samples; by default one minute.
            columns: the labels, metadata or parsed fields that each get a column. By
                default, all of them are in the map columns `labels` and `metadata`.
        """
        start_ns, end_ns = range_of(start, end, since)
        ticket = {"query": query, "start": start_ns, "end": end_ns, "columns": columns}
        if step is not None:
            ticket["step"] = ns_of_span(step)
        with self._translate_errors():
            stream = self._client.do_get(
                flight.Ticket(json.dumps(ticket)), self._options
            )
            return pa.RecordBatchReader.from_batches(stream.schema, self._read(stream))

    def push_table(self, table: Any, *, labels: Sequence[str]) -> int:
        """Store an Arrow table, or a polars or pandas frame, as `Client.push_table`."""
        found = table if isinstance(table, pa.Table) else pa.table(table)
        # Convert string views: each slice of them would be sent with all their buffers.
        found = found.cast(pa.schema(map(_without_views, found.schema)))
        command = flight.FlightDescriptor.for_command(json.dumps({"labels": [*labels]}))
        rows_max = max(PUSH_BATCH_BYTES * len(found) // max(found.nbytes, 1), 1)
        with self._translate_errors():
            writer, _ = self._client.do_put(command, found.schema, self._options)
            with writer:
                writer.write_table(found, rows_max)
        return len(found)

    def _read(self, stream: Any) -> "Iterator[pa.RecordBatch]":
        try:
            with self._translate_errors():
                for batch, notes in stream:
                    if notes:
                        for text in json.loads(bytes(notes))["warnings"]:
                            warnings.warn(text, stacklevel=2)
                    yield batch
        finally:
            stream.cancel()

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except flight.FlightError as error:
            status = int(error.extra_info) if error.extra_info.isdigit() else 0
            message = re.split(r"\.? (?:Detail:|gRPC client debug)", str(error))[0]
            raise RequestFailed(f"{self._url}: {message}", status=status) from None


def _without_views(column: "pa.Field") -> "pa.Field":
    is_view = pa.types.is_string_view(column.type)
    return column.with_type(pa.large_string()) if is_view else column
