"""Which test files are the core tests, which `scripts/test` runs by default.

They cover the path of a line from its push to its query, and take under five minutes on
two cores. They may use only the libraries of `requirements-test.lock`, and the programs
that `scripts/programs --core` installs. Every other file belongs to the rest.
"""

from pathlib import Path

TESTS = Path(__file__).parent
PATTERNS = (
    "mission",
    "app/test_tenancy.py",
    "cluster",
    "config",
    "conformance/test_deletes.py",
    "distributor",
    "index",
    "ingester/test_*.py",
    "ingester/wal/test_wal_log.py",
    "ingester/wal/test_wal_records.py",
    "model",
    "querier",
    "ring/kv",
    "ring/test_ring_lookup.py",
    "ring/test_ring_tokens.py",
    "scripts",
    "storage/cache/test_memcached.py",
    "wire/test_label_*.py",
    "wire/otlp/test_otlp_decoding.py",
    "wire/push",
    "workers",
    "test_docs_*.py",
    "test_launcher.py",
    "test_required_programs.py",
    "test_suites.py",
    "test_tidy.py",
)
CORE = [path for pattern in PATTERNS for path in TESTS.glob(pattern)]


def is_left_out(path: Path, suite: str) -> bool:
    """Return whether a file or folder has no test of this suite."""
    is_core = any(map(path.is_relative_to, CORE))
    if suite == "rest":
        return is_core
    return not (is_core or any(each.is_relative_to(path) for each in CORE))
