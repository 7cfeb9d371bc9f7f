"""The kinds of problems that a store reports, each with its remedy.

`/status`, `/ring`, the web UI and the metric `loki_py_problems` all use this list.
"""

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import Literal, NamedTuple, Self

import msgspec

NAMES_MAX = 5
"""How many processes a message names in one list."""

_LOSS_REMEDY = (
    "Queries that need those entries fail. Bring the entries back, or run `loki-py "
    "accept-loss ID`; `loki-py status` lists each loss."
)

Severity = Literal["critical", "warning"]


class _Texts(NamedTuple):
    severity: Severity
    title: str
    remedy: str


class Kind(Enum):
    """A kind of problem; problems are listed in this order.

    The name in lower case is part of the API. The title begins the message if a process
    reports the problem about itself.
    """

    POSSIBLE_LOSS = _Texts(
        "critical",
        "Possible loss",
        _LOSS_REMEDY,
    )
    ETCD_UNREACHABLE = _Texts(
        "critical",
        "etcd cannot be reached",
        "Start etcd, or repair its quorum or the network. Until then members use the "
        "last known ring, and none can start.",
    )
    ETCD_UNWRITABLE = _Texts(
        "critical",
        "etcd cannot be written",
        "If etcd is full, run etcdctl compact, defrag and alarm disarm. Until then no "
        "member can start.",
    )
    ETCD_SERVER_DOWN = _Texts(
        "warning",
        "A server of etcd cannot be reached",
        "Start it, or repair the network, before etcd loses its quorum.",
    )
    MISCONFIGURATION = _Texts(
        "critical",
        "Misconfiguration",
        "Correct that, and restart the process if its settings have changed.",
    )
    INGESTERS_MISSING = _Texts(
        "critical",
        "Missing with their data",
        "Start or restart each, or repair the network, and stop no other ingester "
        "meanwhile. If a disk is lost, POST forget=NAME to /ring.",
    )
    REPAIR = _Texts(
        "critical",
        "Repair",
        "It ends by itself if those ingesters and the object store are up. Stop no "
        "ingester meanwhile.",
    )
    MEMBER_SILENT = _Texts(
        "warning",
        "No response",
        "Start the process, or restart it if it hangs. If it runs, check the network "
        "between the members.",
    )
    MEMBER_NOT_READY = _Texts(
        "warning",
        "Not ready",
        "Wait if it is starting or stopping; otherwise read its log.",
    )
    TOO_FEW_INGESTERS = _Texts(
        "warning",
        "Too few ingesters",
        "Start more ingesters, or lower common.replication_factor.",
    )
    BUCKET_FAILS = _Texts(
        "critical",
        "The object store cannot be read",
        "Start it, or correct common.storage and its credentials. Ingesters keep new "
        "lines on their disks meanwhile.",
    )
    FLUSH_FAILS = _Texts(
        "critical",
        "Flushes fail",
        "Check that the object store is up, has room and allows writing. Flushes are "
        "retried, and the ingesters' disks fill meanwhile.",
    )
    FLUSH_LOST = _Texts(
        "warning",
        "The object store has lost a flush",
        "Find out what removes or drops objects, and run `loki-py verify`. Only "
        "flushes that an ingester still has are uploaded again.",
    )
    FLUSH_OVERDUE = _Texts(
        "warning",
        "Flushes are overdue",
        "Read the ingester's log. If uploads are slower than pushes, add ingesters.",
    )
    DISK_FAILS = _Texts(
        "critical",
        "The disk takes no more lines",
        "Free space on the disk, or repair it. The ingester refuses pushes meanwhile.",
    )
    DISK_NEARLY_FULL = _Texts(
        "warning",
        "A disk is nearly full",
        "Enlarge it, or lower ingester.hot_tier_size or the retention. Pushes are "
        "refused at ingester.disk_ceiling_ratio.",
    )
    LOCAL_DATA_MISSING = _Texts(
        "critical",
        "Entries are missing",
        _LOSS_REMEDY,
    )
    OBJECTS_VANISHED = _Texts("critical", "Objects have vanished", _LOSS_REMEDY)
    CACHE_FAILS = _Texts(
        "warning",
        "The cache cannot be reached",
        "Start it, or correct chunk_store_config.chunk_cache_config. Queries read the "
        "object store meanwhile.",
    )
    NO_COMPACTOR = _Texts(
        "warning",
        "No compactor runs",
        "Start a process with the target all, backend or compactor.",
    )
    COMPACTION_FAILS = _Texts(
        "warning",
        "The last compaction failed",
        "Remove the cause. Then wait for the next round, or run `loki-py compact`.",
    )
    COMPACTION_STALLED = _Texts(
        "warning",
        "Compaction is stalled",
        "Read the compactor's log. If it cannot keep up, add compactors.",
    )
    DELETION_HELD = _Texts(
        "critical",
        "Deletion is suspended",
        "Correct the clock or the retention, or run `loki-py compact --confirm`.",
    )
    EXPIRY_WAITS = _Texts(
        "warning",
        "Expired lines are kept",
        "Correct the clock. If it is right, as after downtime, run "
        "`loki-py compact --confirm`.",
    )
    RETENTION_SHORTENED = _Texts(
        "warning",
        "Retention was shortened",
        "If that is a mistake, restore the former value and run `loki-py compact`. If "
        "not, this ends by itself, or with `loki-py compact --confirm`.",
    )
    OBJECTS_SET_ASIDE = _Texts(
        "warning",
        "Objects cannot be read",
        "Run `loki-py verify`, and restore them from a backup.",
    )
    OVERRIDES_NOT_RELOADED = _Texts(
        "warning",
        "The overrides cannot be read",
        "Correct the file. The last valid limits are in force.",
    )
    FILES_NOT_RELOADED = _Texts(
        "warning",
        "Tokens, keys, certificates or the audit file cannot be used",
        "Check the file or the identity provider. The last valid ones are in force.",
    )
    RULES_NOT_LOADED = _Texts(
        "warning",
        "Rules cannot be read",
        "Correct the rule file, or store the group again. Until then only the rules "
        "that were read from it since the start are evaluated.",
    )
    WEBHOOK_FAILS = _Texts(
        "critical",
        "Alerts cannot be sent",
        "Read the ruler's log, and correct the receiver or ruler.webhooks. This ends "
        "with the next alert that it accepts.",
    )
    TENANTS_MIXED = _Texts(
        "warning",
        "A second tenant is refused",
        "To separate new lines, restart with --tenants (tenants_enabled: true); "
        "earlier lines stay in no_auth_tenant. To keep one tenant under any name, "
        "restart with auth_enabled: false.",
    )
    LIMIT_NEAR = _Texts(
        "warning",
        "A tenant is near a limit",
        "`loki-py tenants` shows the figures, and which label makes the most streams. "
        "Raise the limit, or have the tenant send less, before pushes are refused.",
    )
    WORKER_ENDED = _Texts(
        "warning",
        "A worker has ended, and is replaced",
        "See the log. If it ended by signal 9, memory is probably short: add some, or "
        "lower server.workers or querier.memory_ceiling.",
    )
    CORES_UNUSED = _Texts(
        "warning",
        "The process is saturated while cores are free",
        "Restart it with --workers auto (server.workers).",
    )
    CLOCKS_DIFFER = _Texts(
        "warning",
        "Clocks differ",
        "Synchronize the clocks, for example with NTP.",
    )
    MIXED_VERSIONS = _Texts(
        "warning",
        "Mixed versions",
        "Finish the upgrade, one member at a time.",
    )

    def __init__(self, severity: Severity, title: str, remedy: str) -> None:
        self.key = self.name.lower()
        self.severity, self.title, self.remedy = severity, title, remedy


KINDS = {kind.key: kind for kind in Kind}
_RANKS = {key: rank for rank, key in enumerate(KINDS)}


class Problem(msgspec.Struct, frozen=True):
    """Something that an operator should look at; the fields are those of the API."""

    kind: str
    severity: Severity
    message: str
    remedy: str
    members: tuple[str, ...]

    @classmethod
    def of(
        cls, kind: Kind, text: str, members: Iterable[str] = (), *, title: str = ""
    ) -> Self:
        message = f"{title or kind.title}: {text.rstrip('.')}."
        return cls(kind.key, kind.severity, message, kind.remedy, tuple(members))

    def __str__(self) -> str:
        return f"{self.message} {self.remedy}"


def in_order(problems: Iterable[Problem]) -> list[Problem]:
    return sorted(problems, key=lambda each: _RANKS[each.kind])


def listed(names: Sequence[str], *, count: int = 0) -> str:
    """Return a bounded list of names for a message; they may be some of `count`."""
    more_count = max(count, len(names)) - NAMES_MAX
    more = f" and {more_count} more" if more_count > 0 else ""
    return ", ".join(sorted(names)[:NAMES_MAX]) + more
