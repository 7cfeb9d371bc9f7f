"""A seeded sequence of steps on a running store, with checks after each.

A step changes the store and the model alike. Steps that need several actions, such as
losing an index file and getting it back, also check between them.
"""

import contextlib
import http.client
import json
import random
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from store_model import optimizations
from store_model.buckets import BucketReader
from store_model.checks import Checker, day_of
from store_model.deployments import Deployment, kill_with_children, request
from store_model.entries import (
    DAY_NS,
    ENTRIES_END_MINUTE,
    HOUR_NS,
    MINUTE_NS,
    SECOND_NS,
    SERVICES,
    Entry,
    push_body,
    random_entries,
)
from store_model.model import (
    DEFAULT_RETENTION_HOURS,
    DELETE_DELAY_NS,
    DeleteRequest,
    Retention,
    TenantModel,
)
from store_model.queries import random_filter

from bench.server import Server

FIRST_DAY_NS = 1_749_513_600 * SECOND_NS  # 2025-06-10
LATE_HOURS_MAX = 80
DAYS_MAX = 60
DELAY_HOURS = DELETE_DELAY_NS // HOUR_NS + 1
FINAL_RUNS_MAX = 8
DELETE = "/loki/api/v1/delete"
FOREIGN_KEYS = (
    "notes.txt",
    ".snapshots/index/2025-06-10/old",
    "other/packs/readme",
    "{tenant}/packs/{day}/export.parquet",
    "{tenant}/index/{day}/_SUCCESS",
    "{tenant}/packs/copy/1.parquet",
)

WEIGHTS = {
    "push": 8,
    "push_bulk": 1,
    "push_again": 3,
    "flush": 5,
    "compact": 3,
    "delete": 5,
    "cancel": 3,
    "advance_clock": 5,
    "change_retention": 2,
    "kill": 2,
    "put_foreign_file": 1,
    "lose_index_file": 1,
    "limit_size": 1,
    "set_wrong_clock": 1,
    "empty_overrides": 1,
}


class Machine:
    """Two tenants: `large` has packs that get every optimization, `small` has not.

    Attributes:
        history: what was done, for the report of a failure.
    """

    def __init__(self, deployment: Deployment, seed: int) -> None:
        self.history: list[str] = []
        self._store = deployment
        self._rng = random.Random(seed)
        self._hour_ns = FIRST_DAY_NS + self._rng.randrange(24) * HOUR_NS
        self._ahead_ns = 0
        self._tenants = [TenantModel("large"), TenantModel("small")]
        self._reader = BucketReader(deployment.bucket)
        self._checker = Checker(
            deployment,
            self._reader,
            random.Random(f"queries {seed}"),
            start_ns=FIRST_DAY_NS - 5 * DAY_NS,
            end_ns=FIRST_DAY_NS + DAYS_MAX * DAY_NS,
        )

    @property
    def counts(self) -> Counter[str]:
        return self._checker.counts

    def run(self, steps: int) -> None:
        self._begin()
        for name in self._rng.choices(list(WEIGHTS), list(WEIGHTS.values()), k=steps):
            tenant = self._rng.choice(self._tenants)
            self.history.append(f"{name} ({tenant.name})")
            self.counts["steps"] += 1
            getattr(self, name)(tenant)
        self._finish()

    def _begin(self) -> None:
        """Store enough for every optimization, and query it hot and compacted."""
        self._store.clock.set(self._time_ns(self._hour_ns))
        self._write_overrides()
        for node in self._store.nodes:
            node.settings["pattern_ingester.enabled"] = self._rng.choice(
                ("true", "false")
            )
        self._store.start()
        large, small = self._tenants
        self._push(small, self._some_entries())
        bulk = self._bulk_entries(self._rng.choice(("api", "web")))
        self._push(large, bulk)
        self._flush()
        # With a second pack on its day the bulk is merged, which promotes its fields.
        self._push(large, bulk[:10] + self._some_entries())
        checker = self._checker
        checker.dashboard = optimizations.dashboard(
            list(large.entries.values())[-1], checker.start_ns, checker.end_ns
        )
        self._check(large)
        self._flush()
        self._compact()
        for _ in range(len(self._store.nodes) + 1):  # some process gets them twice
            checker.queries(large, repeated=len(checker.dashboard))
        self._check(is_compacted=True)

    def _finish(self) -> None:
        """Left alone, the compactor must carry out everything that is due."""
        self.history.append("finish")
        self._pass_hours(DELAY_HOURS)
        self._push(self._tenants[1], self._some_entries(is_late=False))
        self._flush()
        for _ in range(FINAL_RUNS_MAX):
            self._compact()
            left = [self._checker.leftovers(tenant) for tenant in self._tenants]
            if not any(left):
                break
            self._pass_hours(DELAY_HOURS)
        self._check(is_compacted=True)
        assert not any(left), f"left after {FINAL_RUNS_MAX} compactor runs: {left}"

    # Steps.

    def push(self, tenant: TenantModel) -> None:
        self._push(tenant, self._some_entries())
        self._check(tenant)

    def push_bulk(self, _: TenantModel) -> None:
        large = self._tenants[0]
        self._push(large, self._bulk_entries(self._rng.choice(("api", "web"))))
        self._check(large)

    def push_again(self, tenant: TenantModel) -> None:
        """Repeat entries, as a retry or a second import does; also deleted ones."""
        entries = list(tenant.entries.values())
        self._push(tenant, self._rng.choices(entries, k=100))
        self._check(tenant)

    def flush(self, _: TenantModel) -> None:
        self._flush()
        self._check()

    def compact(self, _: TenantModel) -> None:
        self._compact()
        self._check(is_compacted=True)

    def delete(self, tenant: TenantModel) -> None:
        sample = self._rng.choice(list(tenant.entries.values()))
        lengths_ns = (SECOND_NS, 10 * MINUTE_NS, HOUR_NS, 2 * DAY_NS)
        minute_ns = sample.timestamp_ns // MINUTE_NS * MINUTE_NS
        start_ns = minute_ns - self._rng.choice((0, *lengths_ns))
        end_ns = min(
            minute_ns + self._rng.choice(lengths_ns),
            self._hour_ns + ENTRIES_END_MINUTE * MINUTE_NS,
        )
        filter_ = random_filter(self._rng, sample)
        span = {"start": start_ns // SECOND_NS, "end": end_ns // SECOND_NS}
        params = {"query": filter_.text, **span}
        answer = request(self._node(), tenant.name, "POST", DELETE, params=params)
        headers = {name.lower(): value for name, value in answer.headers.items()}
        id_ = headers["x-delete-request-id"]
        tenant.delete(DeleteRequest(id_, filter_, start_ns, end_ns, self._now_ns()))
        self._note(f"{id_} matches {len(tenant.requests[id_].matched)}: {params}")
        self._store.spread_deletes()
        self._check(tenant)

    def cancel(self, tenant: TenantModel) -> None:
        """Cancel a request; by force if it is too late for anything else."""
        if not tenant.requests:
            self.delete(tenant)
        cancelled = self._rng.choice(list(tenant.requests.values()))
        is_forced = not cancelled.can_be_cancelled(self._now_ns())
        params = {"request_id": cancelled.id, "force": str(is_forced).lower()}
        self._note(f"{params}, processed: {cancelled.processed_ns is not None}")
        request(self._node(), tenant.name, "DELETE", DELETE, params=params)
        tenant.cancel(cancelled)
        self._store.spread_deletes()
        if cancelled.matched & tenant.removable_ns.keys():
            self._compact_and_wait()  # brings back what it had removed
        self._check(tenant)

    def advance_clock(self, _: TenantModel) -> None:
        self._pass_hours(self._rng.choice((1, 1, 2, 3, 3, 12, 25)))
        self._check()

    def change_retention(self, tenant: TenantModel) -> None:
        """Shorten or lift it; often it is a mistake that is corrected at once."""
        before = tenant.retention
        changed = Retention(
            self._rng.choice((0, 24, 48, 72)), self._rng.choice((0, 0, 24, 96))
        )
        for retention in (changed, before)[: self._rng.randint(1, 2)]:
            self._set_retention(tenant, retention)
            self._compact_and_wait()
            self._check(is_compacted=True)

    def kill(self, tenant: TenantModel) -> None:
        """Kill a process in the middle of a push, a flush or a compaction."""
        node = self._node()
        during = self._rng.choice(("push", "flush", "compact", "compact"))
        self._note(f"kill during {during}")
        entries = self._some_entries()
        if during == "push":
            self._kill_during(node, lambda: _send(node, tenant, entries), changes=0)
        elif during == "flush":
            self._push(tenant, entries)
            changes = self._rng.randint(1, 3)
            self._kill_during(node, lambda: _post(node, "/flush"), changes)
        else:
            self._push(tenant, entries)
            self._flush()
            changes = self._rng.randint(1, 8)
            self._kill_during(node, lambda: _run_compactor(node), changes)
            for each in self._tenants:
                each.compact(self._now_ns(), is_complete=False)
        if self._store.cluster and during != "push":
            self._check(tenant)  # the other two must answer
        if self._rng.random() < 0.3:
            self._pass_hours(30)  # a long outage
        node.settings["ingester.hot_tier_size"] = self._rng.choice(("0B", "2GB"))
        node.settings["ingester.head_size"] = self._rng.choice(("64KB", "32MB"))
        self._store.start()
        if during == "push":
            self._push(tenant, entries)  # the client's retry
        self._check()

    def put_foreign_file(self, tenant: TenantModel) -> None:
        day = day_of(self._hour_ns)
        key = self._rng.choice(FOREIGN_KEYS).format(tenant=tenant.name, day=day)
        self._note(key)
        self._reader.foreign[key] = b"not written by the store"
        self._store.bucket.put(key, self._reader.foreign[key])
        self._check(tenant)

    def lose_index_file(self, tenant: TenantModel) -> None:
        """The packs must outlive the delete delay, and be indexed again.

        The file may come back from a backup: soon, or after the store replaced it.
        """
        self._push(tenant, self._some_entries())
        self._flush()
        contents = self._reader.contents(tenant.name)
        key = self._rng.choice(contents.live_index())
        restored_after_run = self._rng.choice((0, 1, None))
        self._note(f"lose {key}, restore it after run {restored_after_run}")
        backup = self._store.bucket.get(key)
        self._store.bucket.delete(key)
        for run in range(2):
            self._compact_and_wait()
            if run == restored_after_run and self._are_stored(contents.index[key]):
                self._store.bucket.put(key, backup)
            self._pass_hours(DELAY_HOURS)
        self._compact_and_wait()
        for each in tenant.requests.values():
            # A restored file may bring deleted lines back, for one more delay.
            if each.processed_ns is not None and restored_after_run is not None:
                each.processed_ns = self._now_ns()
        self._check(is_compacted=True)

    def limit_size(self, tenant: TenantModel) -> None:
        """A limit just below the size hides the oldest day, until it is lifted."""
        self._flush()
        self._compact_and_wait()
        contents = self._reader.contents(tenant.name)
        sizes: Counter[str] = Counter()
        for key in contents.live_packs():
            sizes[contents.packs[key].day] += contents.packs[key].size_bytes
        if len(sizes) > 1:
            oldest, before = min(sizes), tenant.retention
            size_bytes = sizes.total() - sizes[oldest] // 2
            self._set_retention(tenant, replace(before, size_bytes=size_bytes))
            entries = tenant.entries.values()
            lost = [entry for entry in entries if day_of(entry.timestamp_ns) <= oldest]
            tenant.beyond_size = set(lost)
            self._compact_and_wait()
            self._check(tenant, is_compacted=True)
            if self._rng.random() < 0.5:
                self._pass_hours(DELAY_HOURS)
                self._compact_and_wait()
            self._set_retention(tenant, before)
            tenant.beyond_size = set()
            self._compact_and_wait()
            hour_ns = lost[-1].timestamp_ns // HOUR_NS * HOUR_NS
            backfill = random_entries(self._rng, 20, service="mixed", hour_ns=hour_ns)
            self._push(tenant, backfill)
        self._check()

    def set_wrong_clock(self, tenant: TenantModel) -> None:
        """Flushes and compactions under a wrong clock must lose nothing."""
        self._push(tenant, self._some_entries())
        self._pass_hours(2)  # a clock that is ahead would end the cancel periods
        days = self._rng.choice((-400, 10, 400))
        self._note(f"clock {days} days ahead")
        self._set_clock_ahead(days * DAY_NS)
        self._flush()
        self._compact(is_held=days != 10)
        self._pass_hours(DELAY_HOURS)
        self._compact(is_held=days != 10)
        self._set_clock_ahead(0)
        self._check()

    def empty_overrides(self, _: TenantModel) -> None:
        """The short default retention hides lines, but must not destroy them."""
        before = [tenant.retention for tenant in self._tenants]
        self._store.set_overrides({})
        for tenant in self._tenants:
            tenant.retention = Retention(DEFAULT_RETENTION_HOURS)
        self._compact(is_held=True)
        self._pass_hours(DELAY_HOURS)
        self._compact(is_held=True)
        self._check()
        for tenant, retention in zip(self._tenants, before, strict=True):
            tenant.retention = retention
        self._write_overrides()
        self._check()

    # Actions.

    def _check(self, *tenants: TenantModel, is_compacted: bool = False) -> None:
        for tenant in tenants or self._tenants:
            self._checker.requests(tenant)
            self._checker.queries(tenant)
            self._checker.bucket(tenant, is_compacted=is_compacted)

    def _some_entries(self, *, is_late: bool = True) -> list[Entry]:
        entries = []
        for service in self._rng.sample(SERVICES, 3):
            late_hours = self._rng.choice((0, self._rng.randrange(LATE_HOURS_MAX)))
            hour_ns = self._hour_ns - is_late * late_hours * HOUR_NS
            count = self._rng.choice((1, 10, 60))
            entries += random_entries(
                self._rng, count, service=service, hour_ns=hour_ns
            )
        return entries

    def _bulk_entries(self, service: str) -> list[Entry]:
        hour_ns = self._hour_ns - self._rng.choice((0, 1, 30)) * HOUR_NS
        count = optimizations.BULK_ENTRIES
        return random_entries(
            self._rng, count, service=service, hour_ns=hour_ns, is_tidy=True
        )

    def _push(self, tenant: TenantModel, entries: list[Entry]) -> None:
        _send(self._node(), tenant, entries)
        tenant.push(entries)

    def _flush(self) -> None:
        self._note("flush")
        for node in self._store.nodes:
            _post(node, "/flush")
        for tenant in self._tenants:
            tenant.unflushed.clear()

    def _compact(self, *, is_held: bool = False) -> None:
        """Run every compactor; `is_held` if they must refuse to remove anything."""
        self._note("compact")
        self.counts["compactions"] += 1
        for node in self._store.nodes:
            done = _run_compactor(node)
            problems = [day for day in done["days"] if day["problem"]]
            assert is_held or not (problems or done["set_aside"]), done
        for tenant in () if is_held else self._tenants:
            tenant.compact(self._now_ns(), is_complete=True, ahead_ns=self._ahead_ns)
            self._checker.requests(tenant)

    def _compact_and_wait(self) -> None:
        """For a run that may change query results, which a mere merge never does."""
        self._compact()
        self._store.spread_index()

    def _kill_during(self, node: Server, action: Callable[[], object], changes: int):
        """Kill once the bucket was seen to change so often, or the action is over."""
        delay_s = self._rng.uniform(0, 0.01)
        keys = self._store.bucket.sizes().keys()
        with ThreadPoolExecutor(1) as thread:
            running = thread.submit(action)
            while changes and not running.done():
                time.sleep(0.005)
                before, keys = keys, self._store.bucket.sizes().keys()
                changes -= before != keys
            time.sleep(delay_s)
            self.counts["kills"] += 1
            self.counts["kills that interrupted a request"] += not running.done()
            kill_with_children(node)
            with contextlib.suppress(OSError, http.client.HTTPException):
                running.result()

    def _are_stored(self, index_file) -> bool:
        return index_file.packs <= self._store.bucket.sizes().keys()

    def _pass_hours(self, hours: int) -> None:
        self._hour_ns += hours * HOUR_NS
        self._note(f"{hours} h later: {day_of(self._hour_ns)}, {self._hour_ns}")
        self._store.advance_clock(self._time_ns(self._hour_ns) + self._ahead_ns)

    def _set_clock_ahead(self, ahead_ns: int) -> None:
        self._store.set_clock(self._now_ns() - self._ahead_ns + ahead_ns)
        self._ahead_ns = ahead_ns

    def _set_retention(self, tenant: TenantModel, retention: Retention) -> None:
        self._note(f"{tenant.name}: {retention}")
        tenant.retention = retention
        self._write_overrides()

    def _write_overrides(self) -> None:
        overrides = {each.name: each.retention.overrides() for each in self._tenants}
        self._store.set_overrides(overrides)

    def _time_ns(self, hour_ns: int) -> int:
        return hour_ns + (ENTRIES_END_MINUTE + 1) * MINUTE_NS

    def _now_ns(self) -> int:
        return self._store.clock.now_ns()

    def _node(self) -> Server:
        return self._rng.choice(self._store.nodes)

    def _note(self, text: str) -> None:
        self.history.append(f"    {text}")


def _send(node: Server, tenant: TenantModel, entries: list[Entry]) -> None:
    headers = {"Content-Type": "application/json"}
    path, body = "/loki/api/v1/push", push_body(entries)
    request(node, tenant.name, "POST", path, body=body, headers=headers)


def _post(node: Server, path: str) -> bytes:
    return request(node, "operator", "POST", path).body


def _run_compactor(node: Server) -> dict:
    return json.loads(_post(node, "/compactor/run?closed=true"))
