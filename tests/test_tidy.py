"""Properties of the source itself: layers, purity, size, docstrings."""

import ast
import re
import shutil
import subprocess
from collections import Counter
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent / "loki_py"

# The children of a package, from the lowest layer to the highest. A child may import
# only from lower layers; children in the same layer do not import each other.
LAYERS = {
    "": [
        ["errors"],
        ["base", "client"],
        ["model"],
        ["shapes"],
        ["scan", "config"],
        ["wire", "chunks", "index", "logql"],
        ["storage", "ring", "shaping"],
        ["holders"],
        ["cluster", "deletion"],
        ["distributor", "ingester", "querier", "compaction", "ruler"],
        ["analysis", "importing", "lake", "datadir"],
        ["api", "backup"],
        ["workers"],
        ["app"],
        ["cli"],
        ["__main__"],
    ],
    "base": [["time_units"], ["encoding", "kernels"], ["system"], ["runtime"]],
    "chunks": [["sorting", "tables"], ["block", "pack"], ["inspect"]],
    "cluster": [
        ["protocols", "peer_fragments"],
        ["replicas"],
        ["transport", "proofs", "loads"],
        ["status"],
    ],
    "analysis": [["scans", "saved_views", "usage"], ["patterns"], ["insights"]],
}

# A module may do I/O only if the module or one of its parent packages is listed here.
MAY_DO_IO = {
    "__main__", "api", "app", "backup", "cli", "client", "datadir", "storage",
    "workers",
    "analysis.insights.service", "analysis.patterns.querier", "analysis.saved_views",
    "analysis.patterns.counting",
    "analysis.scans", "analysis.usage",
    "base.runtime", "base.system",
    "cluster.loads.exchange", "cluster.proofs", "cluster.replicas",
    "cluster.status.calls", "cluster.status.relay", "cluster.status.rings",
    "cluster.status.service", "cluster.status.surveys", "cluster.status.tenants",
    "cluster.transport",
    "compaction.audit", "compaction.cleaning", "compaction.conflicts",
    "compaction.disk_share",
    "compaction.external_sort", "compaction.holds", "compaction.index_jobs",
    "compaction.installations", "compaction.merging", "compaction.output",
    "compaction.pattern_files",
    "compaction.policy", "compaction.preview", "compaction.process",
    "compaction.reports", "compaction.rewrite", "compaction.service",
    "compaction.tenant", "compaction.verify", "compaction.workspace",
    "config.certificates", "config.overrides",
    "deletion.active", "deletion.horizons", "deletion.removals", "deletion.service",
    "deletion.store",
    "distributor.backfill", "distributor.groups", "distributor.hidden",
    "distributor.metrics", "distributor.pending", "distributor.preparer",
    "distributor.refusal_log", "distributor.replicated", "distributor.service",
    "distributor.writes",
    "holders.claims.cleaner", "holders.claims.keeper", "holders.claims.keys",
    "holders.claims.own", "holders.claims.reader", "holders.claims.vouchers",
    "holders.disk_id", "holders.history_files", "holders.keys", "holders.mirror",
    "holders.own", "holders.repairer", "holders.ring",
    "importing.archives", "importing.buckets", "importing.checkpoints",
    "importing.content", "importing.docker", "importing.feeder.ledger",
    "importing.feeder.listing", "importing.feeder.reader", "importing.feeder.service",
    "importing.feeder.sqs", "importing.feeder.status", "importing.files",
    "importing.loki.bucket", "importing.loki.catalog", "importing.loki.days",
    "importing.pipeline", "importing.pipes", "importing.sources",
    "ingester.blocks.cutter", "ingester.blocks.damaged_files",
    "ingester.blocks.fragments", "ingester.blocks.pack_copies", "ingester.blocks.store",
    "ingester.blocks.unflushed",
    "ingester.flush.audit", "ingester.flush.checks", "ingester.flush.eviction",
    "ingester.flush.flusher", "ingester.flush.handover", "ingester.flush.hot_tier",
    "ingester.flush.idle_streams", "ingester.flush.scheduler", "ingester.intake",
    "ingester.expected_files", "ingester.losses",
    "ingester.range_digests", "ingester.recovery", "ingester.scans", "ingester.service",
    "ingester.tails", "ingester.wal.log", "ingester.wal.replay",
    "ingester.wal.segment_file",
    "lake.clickhouse", "lake.publishing", "lake.selection", "lake.sink",
    "lake.snapshots",
    "querier.context", "querier.exec", "querier.export", "querier.history",
    "querier.memory", "querier.metadata.service", "querier.meter", "querier.metrics",
    "querier.result_cache", "querier.running",
    "querier.service", "querier.sources", "querier.tail.hub",
    "querier.tail.replicated_feed", "querier.tail.service", "querier.tail.ticks",
    "ring.heartbeats", "ring.identity", "ring.key_mirror", "ring.kv", "ring.lifecycler",
    "ring.mirror", "ring.watcher",
    "ruler.alert_store", "ruler.authorizers", "ruler.catalog", "ruler.endpoints",
    "ruler.group_run", "ruler.group_task", "ruler.notifier", "ruler.outbox",
    "ruler.receivers", "ruler.remote_write", "ruler.sample_files", "ruler.service",
    "ruler.store", "ruler.trial", "ruler.webhooks",
}  # fmt: skip
# Modules without I/O may import these modules, although their packages do I/O.
PURE_EXCEPTIONS = {
    "base.runtime.caches", "base.runtime.checkpoints", "base.runtime.generations",
    "base.runtime.lru", "base.runtime.pace", "cluster.proofs.reports", "ring.kv.abc",
    "storage.abc",
}  # fmt: skip
IO_MODULES = {
    "aetcd", "asyncio", "boto3", "concurrent", "grpc", "httpx", "mmap", "obstore",
    "os", "pathlib", "pymemcache", "random", "redis", "secrets", "shutil", "socket",
    "subprocess", "tempfile", "threading", "time",
}  # fmt: skip
IO_CALLS = {"open", "now", "utcnow", "today", "read_table", "memory_map"}
ALLOWED_IMPORTS = {
    ("storage.abc", "pathlib"),  # only as the type of an argument
    ("base.kernels.sandbox", "pathlib"),  # reads the compiled kernels, once
    ("base.kernels.sandbox", "threading"),  # each thread has its own memory
    ("base.encoding.typed_json", "threading"),  # only a lock
    ("scan.duplicates", "threading"),  # only a lock
    ("scan.stream_numbers", "threading"),  # only a lock
    ("logql.template.template", "time"),  # the template function `now`
    ("base.runtime.caches", "threading"),  # only a lock
    ("base.runtime.lru", "threading"),  # only a lock
    ("base.runtime.lru", "time"),  # evicts idle values
    ("base.runtime.pace", "time"),  # sizes the steps of long work
    ("base.runtime.generations", "time"),  # evicts idle values
    ("wire.label_cache", "time"),  # evicts idle values
    ("distributor.streams", "time"),  # evicts idle values
}


def read_modules():
    """Yield the name (without `loki_py.`) and the syntax tree of every module."""
    for path in sorted(ROOT.rglob("*.py")):
        name = ".".join(path.relative_to(ROOT).with_suffix("").parts)
        yield name.removesuffix(".__init__"), ast.parse(path.read_text())


@cache
def modules():
    return dict(read_modules())


@cache
def imports_of(tree):
    return [*_imports_in(tree)]


def _imports_in(tree):
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, "imports are absolute"
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def does_io(name):
    parts = name.split(".")
    prefixes = {".".join(parts[: count + 1]) for count in range(len(parts))}
    return bool(prefixes & MAY_DO_IO) and not prefixes & PURE_EXCEPTIONS


@pytest.mark.parametrize("package", LAYERS)
def test_modules_import_only_from_lower_layers(package):
    """A child of the package imports only itself and children in lower layers."""
    rank = {name: rank for rank, row in enumerate(LAYERS[package]) for name in row}
    prefix = f"loki_py.{package}." if package else "loki_py."

    def child_of(name):
        return name.startswith(prefix) and name.removeprefix(prefix).split(".")[0]

    wrong = [
        f"{name} imports {imported}"
        for name, tree in modules().items()
        if (importer := child_of(f"loki_py.{name}")) and importer != "__init__"
        for imported in imports_of(tree)
        if (target := child_of(imported)) and target != importer
        if rank[target] >= rank[importer]
    ]

    assert wrong == []


def test_layer_diagram_in_contributing_md_matches_the_enforced_layers():
    text = (ROOT.parent / "CONTRIBUTING.md").read_text()
    diagram = re.search(r"```text\n(.+?)```", text, re.DOTALL)[1]

    assert [row.split() for row in diagram.splitlines()] == LAYERS[""][-2::-1]


def test_there_are_no_import_cycles():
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


def test_repository_has_only_the_known_folders():
    """A server that was started in the checkout must not get its data committed."""
    if not (shutil.which("git") and (ROOT.parent / ".git").exists()):
        pytest.skip("needs Git and a checkout")
    paths = subprocess.check_output(["git", "ls-files"], cwd=ROOT.parent, text=True)

    assert {path.partition("/")[0] for path in paths.splitlines() if "/" in path} == {
        ".ci", ".github", "bench", "config", "deploy", "docs", "helm", "launcher",
        "loki_py", "python-client", "scripts", "tests",
    }  # fmt: skip


def test_files_of_tests_have_distinct_names():
    """pytest notices equal names only in a run that collects both files."""
    names = Counter(path.name for path in Path(__file__).parent.rglob("test_*.py"))

    assert [name for name, count in names.items() if count > 1] == []


def test_no_test_file_is_imported():
    """What tests share is in `fakes/`."""
    importing = re.compile(r"(?m)^ *(from|import) (\w+\.)*test_")
    paths = Path(__file__).parent.rglob("*.py")

    assert [path.name for path in paths if importing.search(path.read_text())] == []


def test_every_module_has_a_docstring():
    """Each module has one job, which its docstring's first sentence states."""
    undocumented = [
        n for n, tree in modules().items() if tree.body and not ast.get_docstring(tree)
    ]

    assert undocumented == []


def test_package_docstring_names_every_module():
    """The docstring gives the order in which to read the modules."""
    missing = []
    for package in sorted(ROOT.glob("*/**/__init__.py")):
        named = re.findall(
            r"`(\w+)`", ast.get_docstring(ast.parse(package.read_text()))
        )
        present = {path.stem for path in package.parent.glob("*.py")} - {"__init__"}
        missing += [f"{package.parent}: {n}" for n in present - set(named)]

    assert missing == []


def test_only_the_storage_package_deletes_objects():
    """This ensures that every deletion has a reason and is logged with it."""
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


def test_tasks_that_nobody_awaits_are_supervised():
    """Other modules use `supervise` or `Tasks`, so that no failure goes unnoticed."""
    await_their_tasks = {
        "api.http.sending", "api.query.export", "api.query.tail",
        "api.server.http_server", "app.children.worker_server", "app.serve",
        "app.store_exports", "base.runtime.handover", "base.runtime.shared_calls",
        "base.runtime.tasks", "cluster.replicas.collection", "cluster.replicas.outbox",
        "compaction.service", "importing.feeder.service",
        "querier.tail.hub", "querier.tail.replicated_feed",
        "storage.cloud.upload_watch", "workers.link", "workers.pool",
    }  # fmt: skip
    found = {
        name
        for name, tree in modules().items()
        if not name.startswith(("cli.", "client."))
        for node in ast.walk(tree)
        if getattr(node, "attr", "") in {"create_task", "ensure_future"}
    }

    assert found == await_their_tasks
