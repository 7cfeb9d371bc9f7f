"""Find what is wrong with this process, for the status. Used on one event loop."""

import shutil
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path

from loki_py.app.base import Base
from loki_py.app.checks.etcd_servers import EtcdProbe
from loki_py.app.checks.file_checks import file_checks_of, run_checks
from loki_py.app.checks.probes import Probe
from loki_py.app.children.worker_settings import automatic_count
from loki_py.app.member.settings import disk_folders_of
from loki_py.base.runtime.lifecycle import ReadinessCheck
from loki_py.base.runtime.tasks import in_own_thread
from loki_py.base.time_units import HOUR_NS, MINUTE_NS, NS_PER_S
from loki_py.cluster.status.ring_status import ClusterStatus
from loki_py.compaction.service import Compactor
from loki_py.config.units import print_duration
from loki_py.distributor.rate_limits import Rates
from loki_py.errors import ObjectNotFound, Unavailable
from loki_py.ingester.service import Ingester
from loki_py.model.losses import Loss
from loki_py.model.problems import Kind, listed
from loki_py.model.process_status import CompactorStatus, DiskUsage, ProcessStatus
from loki_py.model.tenant_loads import RATE, REPORTED_RATIO, STREAMS
from loki_py.ruler.store import RuleStore
from loki_py.storage.filesystem import UNFINISHED_FOLDER
from loki_py.storage.identity import FOLDER, CheckedStore

PROBED_KEY = f"{FOLDER}/probe"
"""No object has this key. Reading it is the cheapest request that needs the bucket."""

DISK_MARGIN = 0.05
"""A disk is reported when its usage is this close to `disk_ceiling_ratio`."""

FLUSH_DELAY_NS_MAX = 30 * MINUTE_NS
ROUND_NS_MAX = 3 * HOUR_NS
"""A round of flushes or of compaction that runs longer is reported."""

TEXT_CHARS_MAX = 600

LOSSES_MAX = 100
"""How many losses a process lists; further ones follow when these have ended."""

type Findings = Iterator[tuple[Kind, str]]
"""Kinds of problems, each with its cause; an empty cause means no problem."""


@dataclass
class SelfCheck:
    """An `OwnProcess`.

    Attributes:
        key: see `ProcessStatus.key`.
        reload_errors: why files with tokens or certificates were not reloaded.
        probes: the background checks, which are services of the process.
    """

    base: Base
    key: str
    ingester: Ingester | None
    compactor: Compactor | None
    rules: RuleStore | None
    failing_webhooks: Collection[str]
    reason_not_ready: ReadinessCheck
    reload_errors: Mapping[str, str]
    cluster_status: Callable[[], ClusterStatus]
    tenancy_problem: Callable[[], str]
    rates: Rates
    probes: dict[str, Probe] = field(init=False)
    _disks: tuple[DiskUsage, ...] = ()

    def __post_init__(self) -> None:
        base = self.base
        checks = {"bucket-probe": self._read_bucket, "disk-probe": self._measure_disks}
        if base.store.shared is not None and base.roles & {"querier", "ruler"}:
            checks["cache-probe"] = base.store.shared.check
        if files := list(file_checks_of(base)):
            checks["files-probe"] = partial(run_checks, files)
        self.probes = {
            name: Probe(partial(in_own_thread, check, name=name), base.clock)
            for name, check in checks.items()
        }
        if EtcdProbe.is_needed(base.config):
            self.probes["etcd-probe"] = EtcdProbe(base)

    def status(self) -> ProcessStatus:
        config, age_ns = self.base.config, self._unflushed_age_ns()
        cache = (
            "memcached" if config.chunk_store.cache.memcached.is_enabled else "Redis"
        )
        return ProcessStatus(
            self.key,
            config.target,
            self.problems(),
            bucket=config.place_of(config.common.storage),
            cache=cache if "cache-probe" in self.probes else "",
            disks=self._disks,
            unflushed_age_s=None if age_ns is None else age_ns // NS_PER_S,
            compactor=self._compactor_status(),
            refusals=tuple(self.base.refusals.recent()),
            losses=tuple(islice(self._losses(), LOSSES_MAX)),
            limit_ratios=self.limit_ratios(),
        )

    def limit_ratios(self) -> dict[str, dict[str, float]]:
        """See `ProcessStatus.limit_ratios`."""
        rates = {tenant: each.ratio for tenant, each in self.rates.current().items()}
        ingester = self.ingester if self.ingester and self.ingester.is_running else None
        streams = ingester.stream_ratios(REPORTED_RATIO) if ingester else {}
        return {
            limit: {n: round(r, 4) for n, r in ratios.items() if r >= REPORTED_RATIO}
            for limit, ratios in ((RATE, rates), (STREAMS, streams))
        }

    def problems(self) -> dict[str, str]:
        """Return the cause of each problem by its kind."""
        found = [*self._of_process(), *self._of_files()]
        found += [*self._of_ingester(), *self._of_compactor()]
        return {kind.key: text[:TEXT_CHARS_MAX] for kind, text in found if text}

    def release_streams(self, tenant: str, *, idle_ns: int) -> int:
        ingester = self.ingester
        return ingester.release_streams(tenant, idle_ns=idle_ns) if ingester else 0

    def tenants(self) -> list[str]:
        ingester = self.ingester
        return ingester.tenants() if ingester and ingester.is_running else []

    def _losses(self) -> Iterator[Loss]:
        if (
            self.ingester and not self.base.config.is_clustered
        ):  # else the ring has them
            yield from self.ingester.losses.known()
        if self.compactor:
            yield from self.compactor.losses()

    def _of_process(self) -> Findings:
        cluster = self.cluster_status()
        yield Kind.MEMBER_NOT_READY, self.reason_not_ready() or ""
        yield Kind.ETCD_UNREACHABLE, cluster.read_error
        yield Kind.ETCD_UNWRITABLE, "" if cluster.read_error else cluster.write_error
        if (probe := self.probes.get("etcd-probe")) and not cluster.read_error:
            yield Kind.ETCD_SERVER_DOWN, probe.error
        yield Kind.BUCKET_FAILS, self.probes["bucket-probe"].error
        if probe := self.probes.get("cache-probe"):
            yield Kind.CACHE_FAILS, probe.error
        ratio_min = self.base.config.ingester.disk_ratio_max - DISK_MARGIN
        full = (each for each in self._disks if each.used_ratio >= ratio_min)
        texts = (f"{each.path} is {each.used_ratio:.0%} full" for each in full)
        if not (self.ingester and self.ingester.disk_error):
            yield Kind.DISK_NEARLY_FULL, ", ".join(texts)
        if names := listed([*self.failing_webhooks]):
            yield Kind.WEBHOOK_FAILS, f"the last request failed for the webhook {names}"
        yield Kind.TENANTS_MIXED, self.tenancy_problem()
        if self.base.workers is not None:
            yield Kind.WORKER_ENDED, self.base.workers.problem()
        elif (load := self.base.loop_lag.load).is_bound_by_loop and self._has_room():
            used = f"it uses {load.process_cores:.1f} cores"
            yield Kind.CORES_UNUSED, f"{used}, and {load.free_cores:.1f} are idle"

    def _has_room(self) -> bool:
        """Whether `auto` would start workers, and they would get requests."""
        serves = not self.base.roles.isdisjoint({"distributor", "querier"})
        return serves and automatic_count(self.base.environment.memory_bytes()) > 0

    def _of_files(self) -> Findings:
        yield Kind.OVERRIDES_NOT_RELOADED, self.base.overrides.error
        probe = self.probes.get("files-probe")
        errors = [*self.reload_errors.values(), probe.error if probe else ""]
        yield Kind.FILES_NOT_RELOADED, "; ".join(filter(None, errors))
        if self.rules and (errors := self.rules.errors(self.base.config.ruler.serves)):
            count = f"{len(errors)} errors, such as " if len(errors) > 1 else ""
            yield Kind.RULES_NOT_LOADED, count + " ".join(errors[0].split())

    def _of_ingester(self) -> Findings:
        if (ingester := self.ingester) is None or not ingester.is_running:
            return
        yield Kind.FLUSH_FAILS, ingester.flush_error
        yield Kind.FLUSH_LOST, ingester.audit.problem
        yield Kind.DISK_FAILS, ingester.disk_error or self.probes["disk-probe"].error
        yield Kind.LOCAL_DATA_MISSING, _summary_of(ingester.losses.known())
        if (delay_ns := ingester.flush_delay_ns) > FLUSH_DELAY_NS_MAX:
            text = f"the due tenants are not all flushed after {_minutes_of(delay_ns)}"
            yield Kind.FLUSH_OVERDUE, text

    def _of_compactor(self) -> Findings:
        if (compactor := self.compactor) is None:
            return
        yield Kind.OBJECTS_VANISHED, _summary_of([*compactor.losses()])
        yield Kind.COMPACTION_FAILS, compactor.progress.failure
        yield Kind.DELETION_HELD, "; ".join(compactor.hold_reasons())
        yield Kind.EXPIRY_WAITS, compactor.tools.policy.holds.waiting_expiry()
        yield Kind.RETENTION_SHORTENED, "; ".join(compactor.shortenings())
        if objects := compactor.set_aside():
            yield Kind.OBJECTS_SET_ASIDE, f"{len(objects)}, such as {objects[0][2]}"
        if (age_ns := self._age_ns(compactor.progress.began_ns) or 0) > ROUND_NS_MAX:
            yield Kind.COMPACTION_STALLED, f"a round has run for {_minutes_of(age_ns)}"

    def _compactor_status(self) -> CompactorStatus | None:
        if self.compactor is None:
            return None
        progress = self.compactor.progress
        age_ns = self._age_ns(progress.finished_ns)
        age_s = None if age_ns is None else age_ns // NS_PER_S
        return CompactorStatus(progress.began_ns is not None, age_s)

    def _age_ns(self, at_ns: int | None) -> int | None:
        return None if at_ns is None else self.base.clock.monotonic_ns() - at_ns

    def _unflushed_age_ns(self) -> int | None:
        # Until the ingester has started, a thread changes its state.
        ingester = self.ingester if self.ingester and self.ingester.is_running else None
        since_ns = ingester.oldest_unflushed_ns() if ingester else None
        return None if since_ns is None else max(self.base.clock.now_ns() - since_ns, 0)

    def _read_bucket(self) -> None:
        """Raise Unavailable if the object store does not respond. Blocking."""
        config, store = self.base.config, self.base.store.store
        folder = Path(config.chunks_directory)
        if not (config.common.storage.remote or (folder / UNFINISHED_FOLDER).is_dir()):
            raise Unavailable(
                f"{folder} was removed, emptied or unmounted. Bring it back, or "
                "restore a backup"
            )
        assert isinstance(store, CheckedStore)
        if config.is_clustered:  # there, a wrong store is a misconfiguration
            store = store.unchecked
        else:
            store.check_directory()
        with suppress(ObjectNotFound):
            store.get(PROBED_KEY)
        self.base.store.watched.repeat_failed_read()

    def _measure_disks(self) -> None:
        """Measure each file system that takes pushed entries. Blocking."""
        config = self.base.config
        folders = [*reversed(disk_folders_of(config))] if self.ingester else []
        if self.ingester and not config.common.storage.remote:
            folders += filter(Path.is_dir, [Path(config.chunks_directory)])
        by_device: dict[int, DiskUsage] = {}
        for folder in folders:
            _, used, free = shutil.disk_usage(folder)
            usage = DiskUsage(str(folder), round(used / max(used + free, 1), 4), free)
            by_device.setdefault(folder.stat().st_dev, usage)
        self._disks = tuple(by_device.values())


def _summary_of(losses: Sequence[Loss]) -> str:
    count = f"{len(losses)} losses, such as: " if len(losses) > 1 else ""
    return count + losses[0].message if losses else ""


def _minutes_of(duration_ns: int) -> str:
    return print_duration(duration_ns // MINUTE_NS * MINUTE_NS)
