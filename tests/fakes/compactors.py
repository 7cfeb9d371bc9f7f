"""A compactor on an in-memory store, with a clock and limits that tests can change."""

import io
from dataclasses import dataclass

import polars as pl
from fakes.flushes import flush, rows_stored
from fakes.memory_store import MemoryStore
from prometheus_client import CollectorRegistry

from loki_py.compaction.holds import Holds
from loki_py.compaction.installations import Installations
from loki_py.compaction.pattern_files import PatternScrubber
from loki_py.compaction.policy import CompactionPolicy
from loki_py.compaction.reports import CompactorMetrics
from loki_py.compaction.retention_rules import ActiveRetentionRules
from loki_py.compaction.service import Compactor
from loki_py.compaction.tenant import CompactorContext
from loki_py.compaction.verify import CheckedCatalog
from loki_py.compaction.workspace import Workspace
from loki_py.config.limits import Limits
from loki_py.deletion.requests import RequestState
from loki_py.deletion.store import DeleteStore

S = 1_000_000_000
HOUR = 3_600 * S
DAY = 24 * HOUR
NOON = 1_699_963_200 * S  # 2023-11-14
DELAY = 2 * HOUR
CANCEL = HOUR


def rows(hour, *, apps=3, count=5, extra=""):
    """Return rows one second apart for each app, from `hour` hours after NOON."""
    return [
        ({"app": f"app{app}"}, NOON + hour * HOUR + n * S, f"{app} {n}{extra}")
        for app in range(apps)
        for n in range(count)
    ]


@dataclass
class SettableClock:
    """`advance` moves wall and monotonic time; `error_ns` skews only wall time."""

    time_ns: int
    error_ns: int = 0

    def now_ns(self):
        return self.time_ns + self.error_ns

    def monotonic_ns(self):
        return self.time_ns

    def advance(self, duration_ns):
        self.time_ns += duration_ns


@dataclass
class InProcess:
    """A `JobRunner` that runs jobs in the calling process."""

    space: Workspace

    def run(self, job, /, *args, **options):
        return job(self.space, *args, **options)

    def stop(self):
        pass

    close = stop


class Ingesters:
    """A fake `LocalCopies` for ingesters that hold no entries."""

    def __init__(self):
        self.are_up = True
        self.dropped_before_ns = None

    async def evict(self, tenant, *, start_ns, end_ns, token):
        return self.are_up

    async def drop_copies(self, tenant, *, end_ns):
        self.dropped_before_ns = end_ns
        return True

    async def drop_replaced(self, tenant, packs):
        pass


class World:
    """A store, and a compactor whose clock says noon of the day after NOON."""

    def __init__(self, folder, store=None, at_step=lambda _: None, installation=1):
        self.installation = f"{installation:026}"
        self.store = store or MemoryStore()
        self.clock = SettableClock(NOON + DAY)
        self.space = Workspace(self.store, "c-0", folder, self.clock, at_step)
        self.requests = DeleteStore(self.store)
        self.ledger, self.all_keep_ledgers = None, True
        self.told_of_losses = []
        self.ingesters = Ingesters()
        self.has_overrides = False
        self.set_limits()
        self.set_overrides()
        self.restart()
        self.compactor.tools.policy.holds.update()  # simulate an earlier run
        self.restart()

    async def _tell_of_losses(self, tenant):
        self.told_of_losses.append(tenant)

    def restart(self, *, is_enabled=True, **options):
        installations = Installations(
            self.store,
            ActiveRetentionRules(self, is_enabled=is_enabled),
            "c-0",
            self.installation,
        )
        holds = Holds(self.store, self.clock, lambda: self.has_overrides, installations)
        tools = CompactorContext(
            self.store,
            InProcess(self.space),
            CompactionPolicy(
                DeleteStore(self.store), self, holds, self.clock, CANCEL, is_enabled
            ),
            self.ingesters,
            PatternScrubber(self.store),
            self.clock,
            closed_ns=HOUR,
            delay_ns=DELAY,
            at_step=self.space.at_step,
            tables=self.new_tables(InProcess(self.space)),
            ledger=self.ledger,
            all_keep_ledgers=lambda: self.all_keep_ledgers,
            on_losses_changed=self._tell_of_losses,
        )
        self.registry = CollectorRegistry()
        self.compactor = Compactor(
            tools, CompactorMetrics(self.registry), None, 0, **options
        )

    def new_tables(self, jobs):
        return None

    def set_limits(self, **limits):
        self.defaults = Limits.from_mapping(limits)

    def set_overrides(self, **tenants):
        self.tenants = {
            tenant: Limits.from_mapping(given, self.defaults)
            for tenant, given in tenants.items()
        }

    def limits_of(self, tenant):
        return self.tenants.get(tenant, self.defaults)

    def flush(self, *hours, is_fresh=False, **how):
        """Flush the rows of these hours as one pack; return its index file's key."""
        found = [row for hour in hours for row in rows(hour)]
        now_ns = self.clock.now_ns() if is_fresh else NOON + max(hours) * HOUR
        return flush(self.store, found, now_ns=now_ns, **how)

    def delete(self, query, tenant="t"):
        """Make a delete request, and let its cancel period pass."""
        now_ns = self.clock.now_ns()
        made = self.requests.create(
            tenant, query, start_ns=0, end_ns=now_ns, now_ns=now_ns
        )
        self.clock.advance(CANCEL)
        return made.id

    def cancel(self, request_id):
        self.requests.mark("t", request_id, RequestState.CANCELLED)

    def states(self, tenant="t"):
        return [each.state.name.lower() for each in self.requests.list(tenant)]

    async def run(self, *, after=0, closed=True):
        self.clock.advance(after)
        return await self.compactor.run(closed=closed)

    async def settle(self):
        """Run the compactor twice: now, and after the delete delay has passed."""
        return [*await self.run(), *await self.run(after=DELAY)]

    async def rows(self, tenant="t"):
        """Return the rows in live packs, deduplicated; tombstones are not applied."""
        return await rows_stored(self.store, now_ns=self.clock.now_ns(), tenant=tenant)

    def objects(self, kind="", tenant="t"):
        return sorted(self.store.list(f"{tenant}/{kind}"))

    def live(self, tenant="t"):
        return CheckedCatalog.of(self.store, tenant).catalog.live()

    def lines_on_disk(self, tenant="t"):
        """Return the lines of all stored packs, including those hidden from queries."""
        packs = (
            io.BytesIO(self.store.get(key)) for key in self.objects("packs", tenant)
        )
        return [line for pack in packs for line in pl.read_parquet(pack)["line"]]

    def backup(self):
        return {key: self.store.get(key) for key in self.objects()}

    def restore(self, backup):
        for key, data in backup.items():
            self.store.put(key, data)

    def metric(self, name, **labels):
        return self.registry.get_sample_value(name, labels)
