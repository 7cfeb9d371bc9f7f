"""Compare a tenant's query results and stored objects with its model."""

import json
import random
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime

from store_model import optimizations
from store_model.buckets import BucketReader, Contents
from store_model.deployments import Deployment, request
from store_model.entries import DAY_NS, ID, SECOND_NS, Entry, Row
from store_model.model import DELETE_DELAY_NS, TenantModel
from store_model.queries import (
    EVERYTHING,
    LogQuery,
    Query,
    random_query,
    rows_of,
    some_of,
)

RANDOM_QUERIES = 2
CATEGORIZED = {"X-Loki-Response-Encoding-Flags": "categorize-labels"}


@dataclass
class Checker:
    """Raises AssertionError at the first difference.

    Attributes:
        start_ns, end_ns: whole days that hold all entries.
        dashboard: queries that are repeated, so that stale cached results would show.
        counts: what was compared, and how often each optimization was used.
    """

    deployment: Deployment
    reader: BucketReader
    rng: random.Random
    start_ns: int
    end_ns: int
    dashboard: list[Query] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)

    def queries(self, tenant: TenantModel, *, repeated: int = 1) -> None:
        """Compare all lines, the series, and some repeated and random queries."""
        everything = LogQuery(EVERYTHING, self.start_ns, self.end_ns)
        result = self._result(tenant, everything)
        now_ns = self.deployment.clock.now_ns()
        visible = tenant.visible(now_ns, rows_of(result) if tenant.optional else ())
        self._compare(tenant, everything, result, visible)
        self._series(tenant, visible)
        samples = self.rng.choices(list(tenant.entries.values()), k=RANDOM_QUERIES)
        for query in (
            *self.rng.sample(self.dashboard, repeated),
            *(random_query(self.rng, sample) for sample in samples),
        ):
            self._compare(tenant, query, self._result(tenant, query), visible)

    def requests(self, tenant: TenantModel) -> None:
        """Compare the delete requests, and note which of them are processed."""
        listed = json.loads(self._get(tenant, "/loki/api/v1/delete").body)
        statuses = {each["request_id"]: each["status"] for each in listed}
        assert statuses.keys() == tenant.requests.keys(), f"{tenant.name}: {listed}"
        now_ns = self.deployment.clock.now_ns()
        for each in tenant.requests.values():
            if statuses[each.id] != "processed":
                assert each.processed_ns is None, f"{each.id} was processed before"
            elif each.processed_ns is None:
                assert not each.can_be_cancelled(now_ns), f"{each.id} processed early"
                each.processed_ns = now_ns
                self.counts["processed deletes"] += 1

    def bucket(self, tenant: TenantModel, *, is_compacted: bool) -> None:
        """Nothing is missing or invented, and what is deleted is gone in time."""
        contents = self.reader.contents(tenant.name)
        self.counts["buckets compared"] += 1
        live_keys = contents.live_packs()
        _none(tenant, "indexed packs are missing", live_keys - contents.packs.keys())
        stored = self._entries_in(tenant, contents, contents.packs)
        live = self._entries_in(tenant, contents, live_keys)
        flushed = set(tenant.entries.values()) - tenant.unflushed - tenant.optional
        _none(tenant, "entries are in no pack", flushed - stored)
        retained = flushed - tenant.removable_ns.keys()
        _none(tenant, "entries are in no live pack", retained - live)
        self._deleted(tenant, stored, live)
        if is_compacted:
            _check_layout(tenant, contents)
        for key, data in self.reader.foreign.items():
            assert key in self.reader.bucket.sizes(), f"foreign {key} was deleted"
            assert self.reader.bucket.get(key) == data, f"foreign {key} was changed"

    def leftovers(self, tenant: TenantModel) -> str:
        """Return what the compactor has still to do; "" if nothing."""
        contents = self.reader.contents(tenant.name)
        # What expired today may wait for the end of the day, and then for the delay.
        hidden = tenant.hidden(self.deployment.clock.now_ns() - 2 * DAY_NS)
        requests = tenant.requests.values()
        left = {
            "requests": [each.id for each in requests if each.processed_ns is None],
            "entries": hidden & self._entries_in(tenant, contents, contents.packs),
            "unused packs": contents.packs.keys() - contents.live_packs(),
        }
        return "; ".join(f"{what}: {some_of(s)}" for what, s in left.items() if s)

    def _deleted(self, tenant: TenantModel, stored: set[Entry], live: set[Entry]):
        processed = [r for r in tenant.requests.values() if r.processed_ns is not None]
        if not processed:
            return
        files = self.deployment.local_files()
        ids = {id_.decode() for path in files for id_ in ID.findall(_read(path))}
        for each in processed:
            deleted = f"entries of the processed request {each.id} are in"
            _none(tenant, f"{deleted} live packs", each.earlier & live)
            local = {entry for entry in each.earlier if entry.id in ids}
            _none(tenant, f"{deleted} local files", local)
            if each.processed_ns + DELETE_DELAY_NS <= tenant.last_run_ns:
                _none(tenant, f"{deleted} packs after the delay", each.earlier & stored)

    def _entries_in(self, tenant: TenantModel, contents: Contents, keys) -> set[Entry]:
        rows = set().union(*(contents.packs[key].rows for key in keys))
        _none(tenant, "stored rows were never pushed", rows - tenant.entries.keys())
        return {tenant.entries[row] for row in rows}

    def _series(self, tenant: TenantModel, visible: list[Entry]) -> None:
        span = {"start": self.start_ns, "end": self.end_ns, "match[]": EVERYTHING.text}
        found = self._get(tenant, "/loki/api/v1/series", params=span).data()
        series = sorted(tuple(sorted(labels.items())) for labels in found)
        wanted = sorted({entry.stream for entry in visible})
        self.counts["answers compared"] += 1
        wrong = set(series) ^ set(wanted)
        assert series == wanted, f"{tenant.name}: wrong series: {some_of(wrong)}"

    def _result(self, tenant: TenantModel, query: Query) -> list:
        path = "/loki/api/v1/query_range"
        answer = self._get(tenant, path, params=query.params(), headers=CATEGORIZED)
        body = json.loads(answer.body)
        assert not body.get("warnings"), f"{query.params()}: {body['warnings']}"
        self.counts.update(optimizations.used_by_query(body["data"]["stats"]))
        return body["data"]["result"]

    def _compare(self, tenant, query: Query, result: list, visible) -> None:
        self.counts["answers compared"] += 1
        difference = query.difference(result, visible)
        assert not difference, f"{tenant.name}: {query.params()}: {difference}"

    def _get(self, tenant: TenantModel, path: str, **options):
        node = self.rng.choice([n for n in self.deployment.nodes if n.process])
        return request(node, tenant.name, "GET", path, **options)


def day_of(timestamp_ns: int) -> str:
    return datetime.fromtimestamp(timestamp_ns // SECOND_NS, UTC).date().isoformat()


def _check_layout(tenant: TenantModel, contents: Contents) -> None:
    """After a compaction each entry is there once, under the day of its timestamp."""
    rows: Counter[Row] = Counter()
    unflushed = {entry.row for entry in tenant.unflushed}
    for key in contents.live_packs():
        pack = contents.packs[key]
        if not unflushed.isdisjoint(pack.rows):
            continue  # a delete request, of any tenant, had it flushed during the run
        rows.update(pack.rows)
        days = {day_of(day * DAY_NS) for day in {r[1] // DAY_NS for r in pack.rows}}
        assert days <= {pack.day}, f"{key} has entries of {sorted(days)}"
    twice = [row for row, count in rows.items() if count > 1]
    _none(tenant, "entries are in the live packs twice", twice)


def _none(tenant: TenantModel, what: str, wrong) -> None:
    assert not wrong, f"{tenant.name}: {what}: {some_of(wrong)}"


def _read(path) -> bytes:
    try:
        return path.read_bytes()
    except FileNotFoundError:  # a WAL segment that was just cut
        return b""
