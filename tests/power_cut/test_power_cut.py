"""Acknowledged lines and delete requests survive the loss of all that is not synced."""

import contextlib
import http.client
import json
import random
import time
from collections import Counter

import pytest
from e2e.harness import Api, until
from power_cut.disk import Disk
from store_model.deployments import kill_with_children, request
from store_model.entries import DAY_NS, HOUR_NS, SECOND_NS, push_body, random_entries
from store_model.queries import EVERYTHING, LogQuery, random_filter, rows_of, some_of

from bench.server import Server

TENANT = "shop"
DELETE = "/loki/api/v1/delete"
HEAD_ENTRIES = 400
"""So many fill the head."""

SYNCS_MAX = {"start": 24, "push": 3, "cut": 6, "flush": 20, "delete": 4, "compact": 40}
"""By operation, a little more than the number of its syncs."""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]


class Store:
    """One process on a `Disk`, and what it has acknowledged."""

    def __init__(self, folder, seed, *, ignored=None, is_spread=False):
        self.rng = random.Random(seed)
        self.disk = Disk(folder / "disk")
        self.disk.create(ignored=ignored)
        self.counts = Counter()
        settings = {
            "auth_enabled": "true",
            "common.path_prefix": str(self.disk.root / "var/lib/data"),
            "ingester.head_size": "64KB",
            "ingester.hot_tier_size": "0B",
            "ingester.unordered_writes_window": "0s",
            "compactor.delete_request_cancel_period": "0s",
            "compactor.retention_delete_delay": "0s",
        }
        if is_spread:
            keys = ("ingester.wal.dir", "ingester.block_dir")
            for key in (*keys, "common.storage.filesystem.chunks_directory"):
                settings[key] = str(self.disk.root / key / "mount/data")
        self.server = Server(settings, directory=folder)
        self.server.prefix = self.disk.prefix
        self._hour_ns = time.time_ns() // HOUR_NS * HOUR_NS - HOUR_NS
        self._span_ns = (self._hour_ns - 2 * DAY_NS, self._hour_ns + HOUR_NS)
        self._sent, self._acknowledged = [], set()
        self._filters, self._request_ids = {}, set()

    def start(self):
        self.server.start()

    def push(self, count=20):
        hour_ns = self._hour_ns - self.rng.choice((0, DAY_NS))
        entries = random_entries(self.rng, count, service="mixed", hour_ns=hour_ns)
        self._sent += entries
        headers = {"Content-Type": "application/json"}
        self._post("/loki/api/v1/push", body=push_body(entries), headers=headers)
        self._acknowledged.update(entries)

    def cut(self):
        """Fill the head, and wait until it is a block file."""
        with Api(self.server.port) as api:
            cuts = api.metric("loki_ingester_cuts_total")
            self.push(HEAD_ENTRIES)
            until(lambda: api.metric("loki_ingester_cuts_total") > cuts)

    def flush(self):
        self._post("/flush")

    def delete(self):
        """Delete a few lines, of any time."""
        sample = self.rng.choice(self._sent)
        filter_ = random_filter(self.rng, sample).containing(sample.id[:3])
        self._filters[filter_.text] = filter_
        params = {"query": filter_.text, "start": self._span_ns[0] // SECOND_NS}
        answer = self._post(DELETE, params=params)
        self._request_ids.add(answer.headers["x-delete-request-id"])

    def compact(self):
        for _ in range(2):  # the second run destroys what the first replaced
            self._post("/compactor/run?closed=true")

    def prepare(self, operation):
        """Give the operation something to do."""
        self.push()
        if operation == "compact":
            self.flush()
            self.delete()
        elif operation == "start":
            kill_with_children(self.server)

    def interrupt(self, operation, syncs):
        """Fail after so many syncs of an operation, or else right after it."""
        self.disk.fail_after(syncs)
        try:
            getattr(self, operation)()
        except (OSError, http.client.HTTPException, RuntimeError, AssertionError):
            if not self.disk.has_failed:
                raise
        self.counts[f"{'in' if self.disk.has_failed else 'after'} {operation}"] += 1

    def reboot(self, survival_ratio):
        """Start again; with the ratio None only the process had died."""
        if self.server.process is not None:
            kill_with_children(self.server)
        if survival_ratio is not None:
            self.disk.cut_power(self.rng, survival_ratio)
        self.disk.fail_after(None)
        self.start()

    def losses(self):
        """Return what is missing or wrong; "" if nothing."""
        listed = json.loads(request(self.server, TENANT, "GET", DELETE).body)
        filters = [self._filters[each["query"]] for each in listed]
        live = {e for e in self._sent if not any(f.matches(e) for f in filters)}
        with Api(self.server.port, TENANT) as api:
            answer = api.request(
                "GET",
                "/loki/api/v1/query_range",
                params=LogQuery(EVERYTHING, *self._span_ns).params(),
                headers={"X-Loki-Response-Encoding-Flags": "categorize-labels"},
            )
        if answer.status != 200:
            return f"lines: {answer.text}"
        found = Counter(rows_of(answer.data()["result"]))
        wrong = {
            "requests": self._request_ids - {each["request_id"] for each in listed},
            "lines": {e.row for e in live & self._acknowledged} - found.keys(),
            "unexpected": found.keys() - {e.row for e in live},
            "twice": [row for row, count in found.items() if count > 1],
            "warnings": json.loads(answer.body).get("warnings"),
        }
        return "; ".join(f"{what}: {some_of(s)}" for what, s in wrong.items() if s)

    def _post(self, path, **options):
        return request(self.server, TENANT, "POST", path, **options)


@contextlib.contextmanager
def running(folder, seed, **options):
    store = Store(folder, seed, **options)
    with store.server:
        store.start()
        yield store


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.nightly) for n in range(1, 30))]
)
def test_power_cuts_at_random_syncs_lose_nothing_acknowledged(seed, tmp_path):
    with running(tmp_path, seed, is_spread=seed % 2 == 1) as store:
        for operation in store.rng.sample(list(SYNCS_MAX), len(SYNCS_MAX)):
            survival_ratio = store.rng.choice((0, 0, 0.5, 0.5, None))
            hot_tier_size = store.rng.choice(("0B", "2GB"))
            store.server.settings["ingester.hot_tier_size"] = hot_tier_size

            store.prepare(operation)
            store.interrupt(operation, store.rng.randrange(SYNCS_MAX[operation]))
            store.reboot(survival_ratio)

            assert store.losses() == "", (operation, survival_ratio)
    print(f"seed {seed}: {dict(store.counts)}")  # noqa: T201  # the test's figures


@pytest.mark.parametrize(
    ("operation", "syncs"),
    [
        pytest.param(operation, syncs, marks=pytest.mark.nightly)
        if (operation, syncs) != ("start", 0)
        else (operation, syncs)
        for operation in ("start", "cut", "flush")
        for syncs in range(SYNCS_MAX[operation])
    ],
)
def test_what_a_killed_process_did_not_sync_is_not_relied_on(
    operation, syncs, tmp_path
):
    """The next process sees such files and folders, but they are not on disk yet."""
    store = Store(tmp_path, 0)
    with store.server:
        if operation != "start":
            store.start()
            store.push()

        store.interrupt(operation, syncs)
        store.reboot(None)
        store.push()
        store.reboot(0)

        assert store.losses() == ""


def test_folders_of_the_first_start_survive(tmp_path):
    with running(tmp_path, 0, is_spread=True) as store:
        for operation in (store.push, store.flush, store.cut, store.push, store.delete):
            operation()

        store.reboot(0)

        assert store.losses() == ""


@pytest.mark.parametrize(
    ("ignored", "lost"),
    [
        (r"\.wal$", "lines"),
        (r"/deletes$", "requests"),
        *(
            pytest.param(ignored, "lines", marks=pytest.mark.nightly)
            for ignored in ("/wal$", "/blocks$", r"\.blocks", "/packs$", "/var$")
        ),
    ],
)
def test_a_sync_that_is_taken_away_is_noticed(ignored, lost, tmp_path):
    with running(tmp_path, 0, ignored=ignored) as store:
        for operation in (store.push, store.flush, store.cut, store.push, store.delete):
            operation()

        store.reboot(0)

        assert f"{lost}: " in store.losses()
