"""The steps, faults and optimizations that a long run must exercise at least once."""

from simulation import generation  # noqa: F401  # registers the steps
from simulation.operations import OPTIMIZATIONS
from simulation.runs import COUNTS, EVENTS
from simulation.steps import KINDS

LONG_RUN_STEPS = 50_000
"""From this many steps on, a run fails if any item of `EXPECTED` never occurred."""

_MESSAGE_FAULTS = ("request lost", "response lost", "request delayed", "cut off")
_CRASH_POINTS = (
    "create", "write", "sync", "rename", "unlink", "mkdir",
    "put", "response to put", "delete", "response to delete",
)  # fmt: skip
_CALLS = (
    "PushGroup", "Calls", "Loads", "Select", "Read", "Digests", "Map",
    "MapPacks", "Release", "Series", "Follow", "Poll", "Evict", "DropCopies",
    "DropReplaced",
)  # fmt: skip

EXPECTED = {
    *(f"step: {name}" for name in KINDS),
    *(f"optimization: {name}" for name in OPTIMIZATIONS),
    *(f"call: {name}" for name in _CALLS),
    *(f"crash at: {name}" for name in _CRASH_POINTS),
    *(
        f"{to}: {what}"
        for to in ("nodes", "etcd", "bucket")
        for what in _MESSAGE_FAULTS
    ),
    *EVENTS.values(),
    *COUNTS.values(),
    "nodes: request repeated",
    "etcd: refused",
    "task failed: restart",
    "task failed: exit",
    "tenants with equal label sets",
    "bucket: response to a write lost",
    "disk: no space",
    "disk: I/O error",
    "power cut: change of a folder lost",
    "power cut: unsynced bytes",
    "power cut: torn write",
    "disk lost within the tolerance",
    "loss reported",
    "loss accepted",
    "response with a loss compared",
    "vanished packs restored",
    "hidden lines refused",
    "push without a clear outcome",
    "query abandoned",
    "rows sifted by shapes",
    "request lost with its worker",
    "restricted responses compared",
    "factor raised",
    "factor lowered",
    "delete request cancelled in time",
    "processed delete request checked",
    "deletion held",
    "held deletion confirmed",
    "lines restored",
    "backup interrupted",
    "backup reports a loss",
    "missing volume reported",
    "kept pack lost",
    "tailed lines required",
    "tenant spared",
    "only old lines served",
    "partial response compared",
    "etcd restored",
    "bucket: write applied late",
    "bucket: write lost",
    "bucket: listing cut",
    "bucket: listed file missing",
    "nodes: host without power",
}
