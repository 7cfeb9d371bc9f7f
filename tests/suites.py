"""Which test files are the core tests, which `scripts/test` runs by default.

They cover the path of a line from its push to its query, and take under five minutes on
two cores. They may use only the libraries of `requirements-test.lock`, and the programs
that `scripts/programs --core` installs. Every other file belongs to the rest.
"""

from pathlib import Path

TESTS = Path(__file__).parent
PATTERNS = (
    "mission",
    # From a push to its quorum.
    "api/server/test_server.py",
    "app/test_tenancy.py",
    "wire/push",
    "wire/test_label_*.py",
    "model",
    "distributor",
    "ring/kv/test_kv_contract.py",
    "ring/test_ring_lookup.py",
    "ring/test_ring_tokens.py",
    # From the WAL to the bucket.
    "ingester",
    "index",
    "chunks",
    "shapes/test_shape_examples.py",
    "shaping",
    "storage/s3/test_minio_contract.py",
    "storage/cache/test_memcached.py",
    # Queries.
    "holders",
    "cluster",
    "querier",
    "logql",
    "scripts",
    # The project itself.
    "test_docs_*.py",
    "test_launcher.py",
    "test_required_programs.py",
    "test_suites.py",
    "test_tidy.py",
)
EXCEPTIONS = (
    "chunks/block/test_block_times.py",
    "chunks/pack/test_bloom_filters.py",
    "chunks/pack/test_pack_rollups.py",
    "chunks/pack/test_pack_scan.py",
    "chunks/pack/test_packs_in_lakes.py",
    "chunks/pack/test_parquet_footer.py",
    "cluster/replicas/test_assignment.py",
    "ingester/flush/test_lost_flushes.py",
    "ingester/wal/test_wal_kill.py",
    "logql/exec/test_many_series.py",
    "logql/exec/test_naive_agreement.py",
    "logql/stages/test_addresses.py",
    "logql/stages/test_fields.py",
    "logql/stages/test_parser_stages.py",
    "logql/stages/test_search.py",
    "querier/test_flushed_copies.py",
    "querier/test_index_days.py",
    "querier/test_refreshes.py",
    "querier/test_store_reader.py",
    "querier/test_volume.py",
)
"""These take long, mostly for random cases, or need further libraries."""

CORE = {
    file
    for pattern in PATTERNS
    for path in TESTS.glob(pattern)
    for file in (path.rglob("test_*.py") if path.is_dir() else [path])
} - {TESTS / name for name in EXCEPTIONS}
_CORE_FOLDERS = {folder for file in CORE for folder in file.parents}


def is_left_out(path: Path, suite: str) -> bool:
    """Return whether this suite need not collect a file or folder."""
    if suite == "rest":
        return path in CORE
    return path not in CORE and path not in _CORE_FOLDERS
