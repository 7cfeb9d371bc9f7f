"""Properties of the source itself: layers, purity, size, docstrings."""

import ast
import re
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

ROOT = Path(__file__).parent.parent / "loki_py"

# Low to high. A package may import packages of lower rank only; packages that
# share a rank do not know each other.
LAYERS = [
    ["errors", "system"],
    ["model", "client"],
    ["encoding", "config", "kernels"],
    ["wire", "chunks", "index", "wal", "logql"],
    ["runtime"],
    ["storage", "kv"],
    ["ring"],
    ["replicas"],
    ["transport"],
    ["deletion"],
    ["distributor", "ingester", "querier", "compaction", "patterns", "ruler"],
    ["importing", "insights", "lake"],
    ["feeder"],
    ["api"],
    ["app"],
    ["cli"],
    ["__main__"],
]
RANK = {name: rank for rank, names in enumerate(LAYERS) for name in names}

# Everything is pure unless it is listed here.
MAY_DO_IO = {
    "system",
    "__main__", "app", "api", "cli", "client", "runtime", "storage", "kv", "transport",
    "ring.holders", "ring.holder_keys", "ring.identity", "ring.mirror",
    "ring.lifecycler", "ring.watcher",
    "wal.log", "wal.mapped_file", "wal.paced_writes", "wal.replay", "wal.segment_file",
    "wal.folders", "deletion.in_force",
    "deletion.service", "deletion.store",
    "distributor.groups", "distributor.hidden", "distributor.replicated",
    "distributor.metrics", "distributor.service", "distributor.writes",
    "ingester.blockstore", "ingester.block_fragments",
    "ingester.cutter", "ingester.range_digests",
    "ingester.flusher", "ingester.flush_scheduler", "ingester.handover",
    "ingester.recovery", "ingester.service", "ingester.tails",
    "ingester.damaged_files", "ingester.eviction", "ingester.hot_tier",
    "ingester.disk_id", "ingester.own_holder", "ingester.repair",
    "compaction.cleaning", "compaction.disk_share", "compaction.external_sort",
    "compaction.holds", "compaction.index_jobs", "compaction.installations",
    "compaction.merging",
    "compaction.output", "compaction.policy", "compaction.preview",
    "compaction.reports", "compaction.rewrite", "compaction.tenant",
    "compaction.verify", "compaction.workspace",
    "compaction.process", "compaction.service",
    "querier.context", "querier.exec", "querier.export", "querier.memory",
    "querier.metadata.service", "querier.metrics", "querier.result_cache",
    "querier.service",
    "querier.sources", "querier.tail.replicated_feed",
    "querier.tail.service",
    "distributor.backfill",
    "importing.checkpoints", "importing.files", "importing.pipeline",
    "importing.loki_bucket", "importing.loki_catalog", "importing.loki_days",
    "importing.sources",
    "feeder.buckets", "feeder.ledger", "feeder.listing", "feeder.reader",
    "feeder.service", "feeder.sqs", "feeder.status",
    "lake.clickhouse", "lake.publishing", "lake.selection", "lake.sink",
    "lake.snapshots", "lake.sql",
    "replicas", "insights.service",
    "patterns.querier", "patterns.scrub", "patterns.service", "patterns.store",
    "ruler.alert_store", "ruler.group_run", "ruler.group_task",
    "ruler.notifier", "ruler.receivers", "ruler.remote_write", "ruler.sample_files",
    "ruler.service", "ruler.store",
    "ruler.authorizers", "ruler.catalog", "ruler.endpoints", "ruler.trial",
}  # fmt: skip
IO_MODULES = {
    "aetcd", "asyncio", "boto3", "concurrent", "grpc", "httpx", "mmap", "os", "pathlib",
    "pymemcache", "random", "secrets", "shutil", "socket", "subprocess", "tempfile",
    "threading", "time",
}  # fmt: skip
IO_CALLS = {"open", "now", "utcnow", "today", "read_table", "memory_map"}
ALLOWED_IMPORTS = {
    ("storage.abc", "pathlib"),  # a type of an argument, not I/O
    ("kernels.sandbox", "pathlib"),  # reads the compiled kernels, once
    ("kernels.sandbox", "threading"),  # each thread has a memory for them
    ("model.json_types", "threading"),  # only its lock
    ("model.duplicates", "threading"),  # only its lock
    ("model.stream_numbers", "threading"),  # the same
    ("logql.template.template", "time"),  # a template may ask for the time: `now`
    ("runtime.lru", "threading"),  # only its lock
    ("runtime.lru", "time"),  # idle values are evicted
    ("wire.label_cache", "time"),  # what is not used for minutes is forgotten
    ("distributor.streams", "time"),  # the same
}
GENERATED = {"wire.logproto_pb2"}

FUNCTION_LINES_MAX = 50


def read_modules():
    """Every module of ours by its name below the package, with its syntax tree."""
    for path in sorted(ROOT.rglob("*.py")):
        name = ".".join(path.relative_to(ROOT).with_suffix("").parts)
        if name not in GENERATED:
            yield name.removesuffix(".__init__"), ast.parse(path.read_text())


@cache
def modules():
    return dict(read_modules())


def imports_of(tree):
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, "imports are absolute"
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def does_io(name):
    parts = name.split(".")
    listed = any(".".join(parts[:count]) in MAY_DO_IO for count in (1, 2, 3))
    # The abc modules only describe, and any module may cache.
    return listed and parts[1:2] not in (["abc"], ["lru"])


def test_imports_point_down():
    """A module imports only lower layers and its own package."""
    wrong = []
    for name, tree in modules().items():
        package = name.split(".")[0]
        for imported in imports_of(tree):
            top, _, rest = imported.partition(".")
            target = rest.split(".")[0]
            ours = top == "loki_py" and target in RANK and target != package
            if ours and RANK[target] >= RANK[package]:
                wrong.append(f"{name} imports {imported}")

    assert wrong == []


def test_no_modules_import_each_other():
    """Imports inside functions and for type checks count too."""

    def module_of(imported):
        name = imported.removeprefix("loki_py.")
        return name if name in modules() else name.rpartition(".")[0]

    graph = {
        name: {module_of(i) for i in imports_of(tree) if i.startswith("loki_py.")}
        for name, tree in modules().items()
    }

    # A cycle raises an error that names its modules.
    assert set(TopologicalSorter(graph).static_order()) >= set(modules())


def test_only_listed_modules_do_io():
    """Clocks, sockets, files and threads stay in the listed modules."""
    wrong = []
    for name, tree in modules().items():
        if does_io(name):
            continue
        for imported in imports_of(tree):
            top, _, rest = imported.partition(".")
            listed = top in IO_MODULES and (name, top) not in ALLOWED_IMPORTS
            if listed or (top == "loki_py" and does_io(rest)):
                wrong.append(f"{name} imports {imported}")
        for node in ast.walk(tree):
            if isinstance(node, ast.Call):
                called = getattr(node.func, "id", None) or getattr(
                    node.func, "attr", None
                )
                if called in IO_CALLS:
                    wrong.append(f"{name}:{node.lineno} calls {called}")

    assert wrong == []


def test_functions_fit_on_a_screen():
    """A longer function has a second job."""
    long = [
        f"{name}:{node.lineno} {node.name}: {length} lines"
        for name, tree in modules().items()
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and (length := node.end_lineno - node.lineno + 1) > FUNCTION_LINES_MAX
    ]

    assert long == []


def test_every_module_says_what_it_is():
    """A file has one job, and its first sentence names it."""
    silent = [
        n for n, tree in modules().items() if tree.body and not ast.get_docstring(tree)
    ]

    assert silent == []


def test_packages_say_in_which_order_their_modules_are_read():
    """All of them have their place there."""
    missing = []
    for package in sorted(ROOT.glob("*/**/__init__.py")):
        named = re.findall(
            r"`(\w+)`", ast.get_docstring(ast.parse(package.read_text()))
        )
        there = {path.stem for path in package.parent.glob("*.py")} - {"__init__"}
        missing += [f"{package.parent}: {n}" for n in there - {*named, "logproto_pb2"}]

    assert missing == []


def test_one_module_deletes_objects():
    """So each deletion has a reason, and is logged with it."""
    stores = re.compile(r"(?i)(store|disk|bucket|objects)\w*\.delete$")
    wrong = [
        f"{name}:{node.lineno}"
        for name, tree in modules().items()
        if not name.startswith("storage.")
        for node in ast.walk(tree)
        if isinstance(node, ast.Attribute) and node.attr == "delete"
        if stores.search(ast.unparse(node))
    ]

    assert wrong == []
