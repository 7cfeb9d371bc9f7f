"""Run a query and stream its result as Arrow batches while reading."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

import pyarrow as pa

from loki_py.errors import Unavailable
from loki_py.logql import ast
from loki_py.logql.exec.export_leaf import BATCH_ROWS_MAX, ExportEvaluator, samples_of
from loki_py.logql.parser import parse
from loki_py.model.results import Matrix
from loki_py.querier.context import QueryContext
from loki_py.querier.plan.tasks import LeafScan
from loki_py.querier.requests import RangeRequest
from loki_py.querier.service import LeafOutcome, Querier
from loki_py.querier.sources.federation import with_tenants_apart


async def export(
    querier: Querier,
    tenant: str,
    request: RangeRequest,
    columns: Sequence[str] | None,
    send: "Callable[[pa.RecordBatch], None]",
) -> Sequence[str]:
    """Send the whole result, subject to the query limits; return the warnings.

    Args:
        request: its limit and direction are ignored.
        columns: the labels that get a column each; see `export_leaf.schema_of`.
        send: called on a thread; may block until the receiver has room.

    Raises: RequestRejected, Unavailable.
    """
    expr = with_tenants_apart(tenant, parse(request.query))
    if not isinstance(expr, ast.LogQuery):
        response = await querier.query_range(tenant, request)
        assert isinstance(response.result.data, Matrix)
        # Not on a runner, because `send` waits for the client.
        sending = partial(_send_samples, response.result.data, columns, send)
        await querier.executor.coordinate(tenant, sending)
        return (*response.result.warnings, *response.warnings)
    spec = querier.log_spec(tenant, request)
    if spec is None:
        return ()
    has_sent = False

    def send_once(batch: "pa.RecordBatch") -> None:
        nonlocal has_sent
        has_sent = True
        send(batch)

    async def attempt(context: QueryContext) -> tuple[None, Sequence[LeafOutcome]]:
        if has_sent:  # another attempt would send those entries again
            raise Unavailable(
                "the export lost an ingester or a pack, or ran out of memory; try again"
            )
        evaluator = ExportEvaluator(expr, columns, send_once)
        scan = replace(
            spec.plan(expr).leaves[0].scan, columns=evaluator.columns, rows_wanted=0
        )
        return None, [await querier.scan(context, LeafScan(scan, evaluator))]

    _, _, warnings = await querier.run(tenant, attempt)
    return warnings


def _send_samples(
    matrix: Matrix,
    columns: Sequence[str] | None,
    send: "Callable[[pa.RecordBatch], None]",
) -> None:
    samples = samples_of(matrix, columns)
    for start in range(0, len(samples), BATCH_ROWS_MAX):
        send(samples.slice(start, BATCH_ROWS_MAX))
