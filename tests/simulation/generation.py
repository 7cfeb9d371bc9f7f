"""Generate a random history (the steps of one simulation) from a seed.

The seed also picks the theme, the settings, the cluster's size, and which kinds of
steps occur.
"""

import random

# ruff: disable[F401]  # importing these modules registers their steps
from simulation import (
    administration,
    availability,
    backups,
    deletions,
    faults,
    lost_disks,
    lost_objects,
    maintenance,
    mistakes,
    operations,
    senders,
)

# ruff: enable[F401]
from simulation.history import History, Setup, Step
from simulation.steps import KINDS, NODES, TENANTS
from simulation.themes import Theme, theme_of

STEPS = 300
FOCUS_KINDS, FOCUS_FACTOR = 2, 4

CACHE = "chunk_store_config.chunk_cache_config"
SETTINGS = {
    "ingester.head_size": ("2KB", "20KB", "200KB"),
    "ingester.head_max_age": ("5s", "30s"),
    "ingester.block_size": ("2KB", "32KB"),
    "ingester.hot_tier_size": ("0B", "50KB"),
    "ingester.handover_max_size": ("4KB", "1MB"),
    "ingester.unordered_writes_window": ("0s",),
    "compactor.compaction_delay": ("1m",),
    "compactor.retention_delete_delay": ("45s", "5m"),
    "compactor.delete_request_cancel_period": ("1s", "10s", "1m"),
    "common.ring.heartbeat_period": ("15s",),
    "querier.max_concurrent": ("1",),
    "runtime_config.period": ("2s",),
    "pattern_ingester.enabled": ("true",),
    "limits_config.tsdb_max_bytes_per_shard": ("2KB", "50KB"),
}
"""Non-default values for settings; each seed overrides about half of these settings."""

EAGER_SETTINGS = {
    "ingester.pack_target_size": ("10KB", "200KB"),
    "ingester.flush_check_period": ("2s",),
    "ingester.chunk_idle_period": ("10s", "1m"),
    "ingester.max_chunk_age": ("1m",),
    "compactor.compaction_interval": ("15s", "1m"),
}
"""Settings that make the store flush and compact early; see `Theme.eager_share`."""

BUCKET_SETTINGS = {
    f"{CACHE}.embedded_cache.enabled": ("true",),
    f"{CACHE}.memcached_client.addresses": ("memcached:11211",),
}

THRESHOLDS = {
    "base.runtime.lanes.SMALL_LINE_BYTES_MAX": (2_000,),
    "chunks.block.rows.SEARCHED_ROWS_MIN": (2,),
    "chunks.block.format.BLOCK_ROWS_MAX": (16, 200),
    "chunks.pack.scan.SEARCHED_ROWS_MIN": (2,),
    "logql.stages.search.SEARCHED_ROWS_MIN": (2,),
    "chunks.pack.order.ROW_GROUP_ROWS_MAX": (50, 300),
    "chunks.pack.page_search.SLICE_BYTES": (2_000,),
    "chunks.pack.shape_writer.MERGED_SHARE": (1,),
    "chunks.pack.shape_writer.ROWS_MIN": (4,),
    "compaction.external_sort.RUN_BYTES": (32 << 10,),
    "compaction.external_sort.STEP_BYTES": (32 << 10,),
    "compaction.merge.CHUNK_BYTES_MIN": (256,),
    "compaction.merge.SLICE_BYTES_MIN": (4 << 10,),
    "compaction.rewrite.PASS_BYTES": (64 << 10,),
    "compaction.service.ROUND_NS": (1,),
    "compaction.windows.JOB_BYTES": (30 << 10, 100 << 10),
    "compaction.windows.PACK_BYTES_MIN": (10 << 10, 20 << 10),
    "distributor.preparer.INLINE_BYTES_MAX": (0, 1_000),
    "ingester.blocks.cutter.INDEXED_AT_ONCE_MAX": (1,),
    "ingester.head.head.STAGED_MAX": (3,),
    "ingester.head.head.LONG_BYTES": (500,),
    "ingester.head.head.SECTION_BYTES": (300, 2_000),
    "ingester.flush.hot_tier.HOT_FILES_MIN": (2,),
    "ingester.range_digests.INLINE_DIGESTS_MAX": (0,),
    "ingester.range_digests.INLINE_ROWS_MAX": (0,),
    "querier.tail.hub.SMALL_BYTES_MAX": (500,),
    "querier.exec.leaf_run.INLINE_ROWS_MAX": (0, 20),
    "querier.plan.peers.CALL_ROWS": (20,),
    "querier.plan.sizes.BATCH_ROWS": (20,),
    "querier.plan.sizes.TASK_LINE_BYTES": (16 << 10,),
    "querier.plan.rollups.ROWS_MAX": (100,),
    "querier.plan.footers.PACKS_MAX": (2,),
    "querier.plan.leading.PACKS_MARGIN": (1,),
    "querier.sources.packs.INLINE_CHUNKS_MAX": (0,),
    "cluster.replicas.assignment.INLINE_RUNS_MAX": (0,),
    "cluster.replicas.assignment.SPREAD_ROWS_MIN": (5,),
    "cluster.transport.call_streams.MESSAGE_BYTES_MAX": (2_000,),
    "wire.payloads.MESSAGE_BYTES": (4 << 10,),
}
"""Lowered values for constants of `loki_py`.

With them, a few hundred lines take the code paths that are meant for millions.
"""

MOVE_THRESHOLDS = {
    "cluster.loads.balance.BUSY_RATE_BYTES": 100,
    "cluster.loads.balance.ROUND_NS": 2 * 10**9,
    "cluster.loads.balance.REST_NS": 10**10,
    "cluster.loads.state.ACCEPTED_HALF_LIFE_S": 2,
    "cluster.loads.exchange.ACCEPTED_BYTES_MIN": 10,
}
"""With these, shards move within seconds."""

SIZE_THRESHOLDS = {
    "cluster.loads.board.SMALL_RATE_BYTES": 500,
    "cluster.loads.board.SET_RATE_BYTES": 2_000,
    "cluster.loads.board.CALL_BYTES": 500,
    "cluster.loads.board.GROW_NS": 0,
    "cluster.loads.board.SHRINK_NS": 10**10,
}
"""With these too, shards grow and shrink within seconds, and few stay movable."""

WORKER_THRESHOLDS = {
    "querier.exec.leaf_run.INLINE_ROWS_MAX": (0,),
    "querier.plan.sizes.BATCH_ROWS": (10, 100),
    "ingester.flush.flusher.SLICE_BYTES": (4 << 10,),
    "ingester.head.stream_table.LISTED_MIN": (3,),
    "workers.packs.PART_BYTES_MIN": (5 << 10,),
    "workers.parcels.COPIED_BYTES_MAX": (0,),
}
"""With these, small scans and flushes are divided among workers."""

MEMORY_THRESHOLDS = {
    "base.runtime.threads.THREADS_AGE_S_MAX": (0, 5),
    "distributor.routing.TOKENS_BYTES_MAX": (2_000,),
    "distributor.streams.CACHED_BYTES_MAX": (5_000,),
    "ingester.range_digests.CACHED_DIGESTS_MAX": (200,),
    "querier.sources.index.INDEX_BYTES_MAX": (10_000, 100_000),
    "querier.plan.pack_caches.FOOTERS_BYTES_MAX": (100_000,),
    "querier.plan.pack_caches.ROLLUPS_BYTES_MAX": (5_000,),
    "wire.label_cache.CACHED_BYTES_MAX": (5_000,),
}
"""With these, caches evict all the time, and pools keep replacing their threads."""

SHAPE_THRESHOLDS = {
    "chunks.pack.shape_writer.BLOCK_ROWS": (30, 1 << 16),
    "chunks.pack.shape_writer.STRETCH_ROWS": (20, 1 << 15),
    "chunks.pack.shape_writer.ROWS_MIN": (1, 4),
    "ingester.blocks.pack_copies.LINE_BYTES_MIN": (0, 0, 2_000),
    "logql.shapes.rule.TRIAL_BYTES_MIN": (0, 1 << 20),
    "querier.plan.flush_rows.ROWS_MIN": (0, 0, 10),
    "querier.plan.hot_tier.UNPRUNED_SHARE_MAX": (1, 0.25),
    "querier.plan.flush_rows.FIRST_ROWS_RATIO": (0, 1),
    "querier.plan.shapes.FILTERED_BYTES_MIN": (0,),
    "querier.plan.sizes.SHAPED_ROWS": (50, 150_000),
    "querier.plan.pack_caches.SHAPES_BYTES_MAX": (20_000, 1 << 27),
    "shaping.shaper.FEW_SHAPES": (1, 8, 128),
}
"""With these, small packs have shapes and copies, and log queries use them too."""

ACTIVITIES = ((1, 1, 1), (20, 4, 1), (60, 1, 1))
"""The relative weights with which steps pick each tenant; a seed uses one triple."""

PAUSES_MS = (0, 1, 5, 30, 200, 1_000, 3_000)


def history_of(seed: int) -> History:
    rng, theme = random.Random(seed), theme_of(seed)
    setup = _setup_of(rng, seed, theme)
    weights = _weights_of(rng, setup, theme)
    overlap = rng.choice((0.1, 0.5, 0.9))
    activity = dict(zip(TENANTS, rng.choice(ACTIVITIES), strict=True))
    steps = []

    def drawn(choices):
        if choices is NODES:
            return rng.randrange(setup.machines_count)
        return rng.choices(choices, [activity.get(value, 1) for value in choices])[0]

    for name in rng.choices(list(weights), list(weights.values()), k=STEPS):
        arguments = {key: drawn(each) for key, each in KINDS[name].choices.items()}
        overlaps = rng.random() < overlap and not KINDS[name].is_exclusive
        then_ms = rng.choice(PAUSES_MS) if overlaps else -1
        steps.append(Step(name, arguments, then_ms, rng.randrange(100_000)))
    return History(setup, steps)


def _weights_of(rng: random.Random, setup: Setup, theme: Theme) -> dict[str, float]:
    """Return a weight per step kind; some kinds are omitted, and a few are boosted.

    A theme omits more of the other rare kinds: if too many faults overlap, queries only
    fail, and so show nothing.
    """

    def is_drawn(name: str) -> bool:
        share = KINDS[name].share ** (2 if theme.kinds else 1)
        return name in theme.kinds or rng.random() < share

    weights = {
        name: kind.weight * rng.choice((0.5, 1, 2))
        for name, kind in sorted(KINDS.items())
        if kind.fits(setup) and is_drawn(name)
    }
    weights = {n: w for n, w in weights.items() if KINDS[n].follows in {"", *weights}}
    rare = [name for name in weights if KINDS[name].share < 1]
    focus = theme.kinds or rng.sample(rare, min(len(rare), FOCUS_KINDS))
    factor = FOCUS_FACTOR * theme.boost
    return {n: w * (factor if n in focus else 1) for n, w in weights.items()}


def _setup_of(rng: random.Random, seed: int, theme: Theme) -> Setup:
    nodes = rng.choice(theme.nodes)
    readers = int(nodes > 1 and rng.random() < 0.25)
    factor = rng.choice([f for f in theme.factors if f <= nodes - readers])
    store = rng.choice(("bucket", "directory")) if nodes == 1 else "bucket"
    settings = SETTINGS | (BUCKET_SETTINGS if store == "bucket" else {})
    settings |= EAGER_SETTINGS if rng.random() < theme.eager_share else {}
    thresholds = _some_of(rng, THRESHOLDS, rng.choice((0, 0.5, 0.8)))
    if nodes > 1 and (draw := rng.random()) < 0.85:
        thresholds |= MOVE_THRESHOLDS | (SIZE_THRESHOLDS if draw < 0.45 else {})
    if nodes > 1 and rng.random() < 0.7:
        thresholds[availability.NARROWING] = 20 * 10**9
    if workers := rng.choice((1, 2, 2, 3)) if seed % 3 == 1 else 0:
        thresholds |= _some_of(rng, WORKER_THRESHOLDS, 0.8)
    if seed % 7 < 2:
        thresholds |= _some_of(random.Random(seed), MEMORY_THRESHOLDS, 0.8)
    if seed % 4 != 2:
        thresholds |= _some_of(random.Random(seed), SHAPE_THRESHOLDS, 1)
    return Setup(
        seed,
        nodes,
        factor,
        readers,
        zones=3 if factor == 3 and rng.random() < 0.3 else 0,
        workers=workers,
        store=store,
        jitter_us=rng.choice((20, 200, 2_000)),
        settings=_some_of(rng, settings, rng.choice((0.1, 0.6, 0.8)))
        | _some_of(rng, theme.settings, 1),
        thresholds=thresholds | _some_of(rng, theme.thresholds, 0.8),
    )


def _some_of(rng: random.Random, choices: dict, share: float) -> dict:
    return {k: rng.choice(each) for k, each in choices.items() if rng.random() < share}
