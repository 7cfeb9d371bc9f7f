"""List what a round would remove for a tenant, and why.

Blocking; nothing is changed.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace

from loki_py.base.encoding.rfc3339 import print_time
from loki_py.compaction.catalog import pack_keys_of
from loki_py.compaction.cleaning import reason_of
from loki_py.compaction.merging import preview_merge
from loki_py.compaction.reports import Report
from loki_py.compaction.size_limits import Cutoff, days_over
from loki_py.compaction.tenant import CompactorContext, Round, TenantCompactor
from loki_py.errors import ObjectNotFound
from loki_py.storage.removal import Reason


@dataclass(frozen=True, slots=True)
class PlannedAction:
    """An object and what would happen to it; the fields are those of the API.

    Attributes:
        action: `hide` (a merge hides the object, which is deleted after the delay),
            `wait` (the object is already hidden), `delete` or `restore`.
        reason: a value of `storage.removal.Reason`.
        detail: for `hide`, the delete request ids or the size limit's name; for `wait`,
            when the delay ends; for `restore`, why the merge is undone.
    """

    tenant: str
    key: str
    bytes: int
    action: str
    reason: str
    detail: str = ""


def preview_of(
    own: TenantCompactor,
    tools: CompactorContext,
    kind: Round,
    disk: Cutoff,
    report: Report,
) -> list[PlannedAction]:
    """Return the plan for a tenant whose requests and objects were just listed.

    No log lines are read, so for a delete request with a filter the plan includes every
    pack that may match.

    Raises: LokiError, OSError.
    """
    is_held = bool(tools.policy.holds.reason_of(own.tenant))
    cutoff = tools.policy.cutoff_of(own.tenant, own.catalog, disk)
    rows = [*_new_merge_actions(own, tools, kind, cutoff)]
    if not is_held:
        rows += _open_merge_actions(own, tools, cutoff, report)
        patterns = tools.patterns.plan(own.tenant, own.pattern_tombstones(kind))
        rows += [
            PlannedAction(own.tenant, k, 0, "delete", why.value) for k, why in patterns
        ]
    sizes = {p.key: p.object_bytes for f in own.catalog.files.values() for p in f.packs}
    return [
        replace(row, bytes=sizes.get(key) or _size_of(tools, key))
        for key, row in sorted({row.key: row for row in rows}.items())
    ]


def _new_merge_actions(
    own: TenantCompactor, tools: CompactorContext, kind: Round, cutoff: Cutoff
) -> Iterator[PlannedAction]:
    for job in own.due_merges(kind):
        record = tools.jobs.run(preview_merge, job)
        reason, ids = (
            reason_of(record),
            " ".join(record.requests + record.late_requests),
        )
        for key in (*job.keys, *record.packs) if record.packs or job.files[1:] else ():
            yield PlannedAction(own.tenant, key, 0, "hide", reason.value, ids)
    for files in days_over(own.catalog.live(), cutoff).values():
        reason = Reason.SIZE_LIMIT
        for key in pack_keys_of(files).union(file.key for file in files):
            yield PlannedAction(own.tenant, key, 0, "hide", reason.value, cutoff.limit)


def _open_merge_actions(
    own: TenantCompactor, tools: CompactorContext, cutoff: Cutoff, report: Report
) -> Iterator[PlannedAction]:
    cleaner, delays_ns = own.cleaner(cutoff, report), own.delays_left_ns()
    for merge in own.catalog.open_merges():
        keys = cleaner.objects_to_delete(merge)
        reason = reason_of(merge.merge) if merge.merge else Reason.REPLACED
        action, detail = "delete", ""
        if keys and (objection := cleaner.undo_reason(merge)):
            action, detail = "restore", objection
        elif left_ns := delays_ns[merge.key]:
            until = print_time(tools.clock.now_ns() + left_ns)
            action, detail = "wait", f"until {until}"
        for key in keys:
            yield PlannedAction(own.tenant, key, 0, action, reason.value, detail)


def _size_of(tools: CompactorContext, key: str) -> int:
    try:
        return tools.store.size(key)
    except ObjectNotFound:
        return 0
