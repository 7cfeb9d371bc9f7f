"""What a process reports about itself when a member is asked for the status."""

import msgspec

from loki_py.model.losses import Loss
from loki_py.model.refusals import Refusal


class DiskUsage(msgspec.Struct, frozen=True):
    """A file system with data of the process; `path` is one of its folders there."""

    path: str
    used_ratio: float
    free_bytes: int


class CompactorStatus(msgspec.Struct, frozen=True):
    """A compactor; `last_round_age_s` is None until it has finished a round."""

    is_running: bool
    last_round_age_s: int | None


class ProcessStatus(msgspec.Struct, frozen=True):
    """The state of one process.

    Attributes:
        key: its instance id if it has an ingester, otherwise its id in the ring of all
            processes, because such processes may share an instance id.
        problems: what is wrong, by `problems.Kind.key`.
        bucket, cache: describe its object store and shared cache; empty without one.
        unflushed_age_s: the age of its oldest unflushed entry; None if it has none.
        refusals: only those that were asked for.
        losses: the first of those that its ingester and its compactor know.
        limit_ratios: how much of their limits tenants use here, by limit and tenant.
    """

    key: str
    target: str
    problems: dict[str, str] = {}
    bucket: str = ""
    cache: str = ""
    disks: tuple[DiskUsage, ...] = ()
    unflushed_age_s: int | None = None
    compactor: CompactorStatus | None = None
    refusals: tuple[Refusal, ...] = ()
    losses: tuple[Loss, ...] = ()
    limit_ratios: dict[str, dict[str, float]] = {}
