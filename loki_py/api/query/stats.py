"""The `stats` object of a query's response: what the query really cost."""

from typing import Any

from loki_py.base.time_units import NS_PER_S
from loki_py.logql.printer import print_matchers
from loki_py.model.label_policy import matchers_in
from loki_py.querier.plan.explain import LeafPlan
from loki_py.querier.requests import QueryCost
from loki_py.scan.spec import ReadStats, Skipped

_CACHES = (
    "chunk",
    "index",
    "result",
    "statsResult",
    "volumeResult",
    "seriesResult",
    "labelResult",
    "instantMetricResult",
    "logResult",
    "taskResult",
)
_CACHE_FIELDS = (
    "entriesFound",
    "entriesRequested",
    "entriesStored",
    "bytesReceived",
    "bytesSent",
    "requests",
    "downloadTime",
    "queryLengthServed",
)
_DATAOBJ_FIELDS = (
    "prePredicateDecompressedRows",
    "prePredicateDecompressedBytes",
    "prePredicateDecompressedStructuredMetadataBytes",
    "postPredicateRows",
    "postPredicateDecompressedBytes",
    "postPredicateStructuredMetadataBytes",
    "postFilterRows",
    "pagesScanned",
    "pagesDownloaded",
    "pagesDownloadedBytes",
    "pageBatches",
    "totalRowsAvailable",
    "totalPageDownloadTime",
    "wireBytesTransferred",
)


_SKIPPED = {
    "chunks": {
        "outsideTime": ("outside_time", "Outside the time range."),
        "otherStreams": ("other_streams", "Of streams that are not selected."),
        "heldLocally": ("held_locally", "In packs that an ingester still has."),
        "otherReplicas": ("other_replicas", "Another replica has the same entries."),
    },
    "units": {
        "read": ("units_read", "Fragments whose rows were read."),
        "timesOnly": ("units_timed", "Computed from timestamps; no line was read."),
        "repeated": (
            "units_repeated",
            "Not read: other fragments had all their entries.",
        ),
        "limitReached": ("units_unneeded", "Not read: the limit was reached before."),
    },
    "blocks": {
        "searched": ("blocks_searched", "Searched as a whole, not line by line."),
        "withoutText": ("blocks_without", "Searched blocks that lack the string."),
    },
    "rowGroups": {
        "withoutText": ("groups_without", "Ruled out by their Bloom filters."),
    },
    "lines": {
        "withoutText": ("rows_without", "In these row groups, or ruled out by shapes."),
        "summedUp": ("rows_summed", "Not read: the rollups of packs counted them."),
        "promoted": ("rows_promoted", "Their shapes were evaluated in their place."),
        "otherMetadata": ("rows_filtered", "Not read: their metadata does not match."),
    },
}
"""Maps each key of `stats.skipped` to (attribute that holds its count, description).

The attributes under `chunks` belong to `Skipped`; all others belong to `ReadStats`.
"""

_NO_CACHES = {name: dict.fromkeys(_CACHE_FIELDS, 0) for name in _CACHES}
_NO_DATAOBJ = dict.fromkeys(_DATAOBJ_FIELDS, 0)


def stats_of(cost: QueryCost) -> dict[str, Any]:
    """Return the `stats` object, with every key that Loki's clients expect.

    Heads are counted under `ingester`, blocks and packs under `querier`. `skipped` is
    our addition: what was not read, and why.
    """
    read = cost.read
    has_metadata = read.metadata_bytes > 0
    return {
        "summary": _summary_of(cost),
        "querier": {
            "store": _store_of(
                read,
                has_metadata=has_metadata,
                decompressedBytes=read.block_bytes,
                decompressedLines=read.block_rows,
                compressedBytes=read.compressed_bytes,
                totalDuplicates=read.duplicates,
                postFilterLines=cost.rows_matched,
                decompressedStructuredMetadataBytes=read.metadata_bytes,
            ),
            "querierExecTime": cost.exec_ns,
        },
        "ingester": {
            "totalReached": cost.ingesters_reached,
            "totalChunksMatched": read.chunks_matched,
            "totalBatches": 0,
            "totalLinesSent": read.head_rows,
            "store": _store_of(
                None,
                has_metadata=has_metadata,
                headChunkBytes=read.head_bytes,
                headChunkLines=read.head_rows,
            ),
        },
        "cache": _NO_CACHES,
        "index": {
            "totalChunks": read.chunks_matched,
            "postFilterChunks": read.chunks_read,
            "shardsDuration": 0,
            "usedBloomFilters": False,
            "totalStreams": cost.streams_matched,
            "chunkRefsLookupTime": 0,
            "bloomFilterTime": 0,
        },
        "skipped": _skipped_of(cost.skipped, read),
        **({"restricted": True} if cost.is_restricted else {}),
        **({} if cost.plans is None else {"plan": [*map(_plan_of, cost.plans)]}),
    }


def _plan_of(plan: LeafPlan) -> dict[str, Any]:
    return {
        "selector": print_matchers(matchers_in(plan.matchers)),
        "chunks": plan.chunks_count,
        "steps": [step._asdict() for step in plan.steps],
        "pipeline": [
            {
                "step": name,
                "batches": cost.batches,
                "rowsIn": cost.rows_in,
                "rowsOut": cost.rows_out,
                "requests": cost.requests,
                "bytes": cost.size_bytes,
                "seconds": round(cost.seconds, 6),
            }
            for name, cost in plan.costs.items()
        ],
        "tasksCount": plan.tasks_count,
        "tasks": plan.tasks,
    }


def _skipped_of(skipped: Skipped, read: ReadStats) -> dict[str, dict[str, int]]:
    counts = {
        kind: {
            key: getattr(skipped if kind == "chunks" else read, name)
            for key, (name, _) in keys.items()
        }
        for kind, keys in _SKIPPED.items()
    }
    counts["lines"]["withoutText"] += read.rows_sifted
    return counts


def _summary_of(cost: QueryCost) -> dict[str, int | float]:
    read = cost.read
    total_bytes = read.head_bytes + read.block_bytes + read.metadata_bytes
    total_rows = read.head_rows + read.block_rows
    exec_s = cost.exec_ns / NS_PER_S
    estimated = (
        {"estimatedQueryBytes": cost.bytes_estimated} if cost.bytes_estimated else {}
    )
    return {
        "bytesProcessedPerSecond": int(total_bytes / exec_s) if exec_s else 0,
        "linesProcessedPerSecond": int(total_rows / exec_s) if exec_s else 0,
        "totalBytesProcessed": total_bytes,
        "totalLinesProcessed": total_rows,
        "execTime": exec_s,
        "queueTime": cost.queue_ns / NS_PER_S,
        "subqueries": 0,
        "totalEntriesReturned": cost.rows_returned,
        "splits": cost.subqueries_count,
        "shards": read.shards,
        "totalPostFilterLines": cost.rows_matched,
        "totalStructuredMetadataBytesProcessed": read.metadata_bytes,
        **estimated,
    }


def _store_of(
    read: ReadStats | None, *, has_metadata: bool, **counts: int
) -> dict[str, Any]:
    chunk = dict.fromkeys(
        (
            "headChunkBytes",
            "headChunkLines",
            "decompressedBytes",
            "decompressedLines",
            "compressedBytes",
            "totalDuplicates",
            "postFilterLines",
            "headChunkStructuredMetadataBytes",
            "decompressedStructuredMetadataBytes",
        ),
        0,
    )
    return {
        "totalChunksRef": read.chunks_matched if read else 0,
        "totalChunksDownloaded": read.chunks_read if read else 0,
        "chunksDownloadTime": 0,
        "queryReferencedStructuredMetadata": has_metadata,
        "queryUsedV2Engine": False,
        "chunk": {**chunk, **counts},
        "chunkRefsFetchTime": 0,
        "congestionControlLatency": 0,
        "pipelineWrapperFilteredLines": 0,
        "dataobj": _NO_DATAOBJ,
    }


def _object_of(properties: dict[str, Any], **more: Any) -> dict[str, Any]:
    return {"type": "object", "properties": properties, **more}


_SKIPPED_SCHEMA = _object_of(
    {
        kind: _object_of(
            {
                reason: {"type": "integer", "minimum": 0, "description": text}
                for reason, (_, text) in reasons.items()
            }
        )
        for kind, reasons in _SKIPPED.items()
    },
    description="What was not read, and why; Loki has no such key.",
)
_PLAN_SCHEMA = {
    "type": "array",
    "items": {"type": "object"},
    "description": "With `explain=true`: the steps and tasks of each scan.",
}
_RESTRICTED_SCHEMA = {
    "type": "boolean",
    "description": "Present if selectors limit the caller; what was read is then 0.",
}
_RESPONSE_SCHEMA = _object_of(
    {
        "status": {"type": "string"},
        "data": _object_of(
            {
                "resultType": {"enum": ["streams", "matrix", "vector", "scalar"]},
                "result": {"type": "array"},
                "ids": {"type": "array", "items": {"type": "string"}},
                "next": {"type": "string"},
                "stats": _object_of(
                    {
                        "skipped": _SKIPPED_SCHEMA,
                        "plan": _PLAN_SCHEMA,
                        "restricted": _RESTRICTED_SCHEMA,
                    }
                ),
            }
        ),
        "warnings": {"type": "array", "items": {"type": "string"}},
    }
)
QUERY_RESPONSE: dict[int | str, dict[str, Any]] = {
    200: {"content": {"application/json": {"schema": _RESPONSE_SCHEMA}}}
}
"""The OpenAPI description of the response to a query."""
