"""The route that streams the whole result of a query."""

import asyncio
import json
import re
from collections.abc import AsyncIterator, Sequence
from typing import Annotated, Literal

import pyarrow as pa
from fastapi import APIRouter, Query

from loki_py.api.dependencies import Queries, Tenants
from loki_py.api.http.errors import failure_of
from loki_py.api.http.parameters import (
    LogQl,
    OrderedTimes,
    parse_direction,
    parse_step,
)
from loki_py.api.http.requests import LokiRequest
from loki_py.api.http.responses import StreamedResponse
from loki_py.api.query.export_formats import FORMATS, Format
from loki_py.api.query.queries import tags_of
from loki_py.api.route import GET_POST, LokiRoute
from loki_py.base.runtime.handover import Handover
from loki_py.base.time_units import NS_PER_MS
from loki_py.errors import ValidationFailed
from loki_py.model.export_columns import (
    LINE,
    Column,
    columns_named,
    own_columns,
    schema_of,
)
from loki_py.model.labels import quote
from loki_py.model.query_records import cut
from loki_py.querier.export import COLUMNS_MAX, Export, ExportRequest

router = APIRouter(route_class=LokiRoute)

WARNINGS_HEADER = "x-export-warnings"
WARNINGS_MAX = 3
WARNING_CHARS_MAX = 300
"""Proxies refuse headers of more than a few kB."""

_NAME = re.compile(r"[^,\s]+")


@router.api_route("/loki/api/v1/export", methods=GET_POST)
async def export(
    request: LokiRequest,
    tenant: Tenants,
    queries: Queries,
    times: OrderedTimes,
    query: LogQl = "",
    format_name: Annotated[
        Literal["jsonl", "csv", "text", "arrow"],
        Query(alias="format", description="Default: `jsonl`."),
    ] = "jsonl",
    columns: Annotated[
        str,
        Query(
            description="Names with commas between them: `timestamp`, `line`, `value`,"
            " the maps `labels` and `metadata`, or any label, metadata or parsed field."
        ),
    ] = "",
    direction: Annotated[
        str,
        Query(
            description="`forward`: oldest entries first; `backward`: newest first."
            " Default: any order, which is faster."
        ),
    ] = "",
    step: Annotated[
        str,
        Query(
            description="Distance between the samples of a metric query. Default: its"
            " shortest `[range]`."
        ),
    ] = "",
) -> StreamedResponse:
    """All entries of a log query, or all samples of a metric query, as a stream."""
    wanted = ExportRequest(
        query,
        times.start_ns,
        times.end_ns,
        step_ns=max(parse_step(step, range_ns=0), NS_PER_MS) if step else 0,
        newest_first=parse_direction(direction) == "backward" if direction else None,
        tags=tags_of(request),
    )
    running = Export(queries, tenant, wanted)
    chosen = _columns_of(columns, format_name, is_metric=running.is_metric)
    body = _Body(running, chosen, FORMATS[format_name](schema_of(chosen)))
    request.until_sent.callback(body.close)
    return await body.response()


def _columns_of(text: str, format_name: str, *, is_metric: bool) -> list[Column]:
    names = _NAME.findall(text)
    if len(names) > COLUMNS_MAX:
        raise ValidationFailed(f"{len(names)} columns; the limit is {COLUMNS_MAX}")
    if len({*names}) < len(names):
        raise ValidationFailed(f"column {quote(max(names, key=names.count))} repeats")
    if names:
        return columns_named(names, is_metric=is_metric)
    if format_name == "text" and not is_metric:
        return [Column(LINE)]
    return own_columns(is_metric=is_metric)


class _Body:
    """Runs an export in a task, and encodes its batches on the export's own thread.

    The last byte of each piece is sent with the next. So even if this process dies, a
    saved file ends within a line or a message, and does not look whole.
    """

    def __init__(
        self, running: Export, columns: Sequence[Column], encoding: Format
    ) -> None:
        self._export, self._format = running, encoding
        self._pieces = Handover[bytes](asyncio.get_running_loop())
        self._unsent = encoding.beginning()
        self._task = asyncio.create_task(self._run(columns))

    async def response(self) -> StreamedResponse:
        """Wait for the first rows, so that an early error gets its status."""
        first = await self._pieces.get(self._task)
        warnings = self._export.warnings[:WARNINGS_MAX]
        headers = {"x-content-type-options": "nosniff", "x-accel-buffering": "no"}
        if warnings:
            texts = [cut(warning, WARNING_CHARS_MAX) for warning in warnings]
            headers[WARNINGS_HEADER] = json.dumps(texts)
        return StreamedResponse(
            self._all(first),
            self._failure,
            media_type=self._format.media_type,
            headers=headers,
            is_compressed=self._format.is_compressed,
        )

    def close(self) -> None:
        self._pieces.close(self._task)

    async def _run(self, columns: Sequence[Column]) -> None:
        def send(batch: pa.RecordBatch) -> None:
            self._pieces.put(self._format.rows(batch))

        await self._export.run(columns, send)

    async def _all(self, piece: bytes | None) -> AsyncIterator[bytes]:
        while piece is not None:
            whole, self._unsent = self._unsent + piece[:-1], piece[-1:]
            yield whole
            piece = await self._pieces.get(self._task)
        yield self._unsent + self._format.ending(self._export.warnings)

    def _failure(self, error: Exception) -> bytes:
        failure = failure_of(error)
        return self._unsent + self._format.failure(failure.status, failure.text)
