"""The step that reuses partial results, and names those that are to be cached."""

from collections.abc import Iterator
from dataclasses import replace

from loki_py.model.tombstones import FOR_EVER
from loki_py.querier.plan.step import Step, Tasks, Thread
from loki_py.querier.plan.tasks import AccessPath, LeafScan, ScanTask, TenantFragments
from loki_py.scan.spec import ReadStats


class Cached(Step[None]):
    name = "cache"
    thread = Thread.COORDINATOR  # which may wait for memcached

    def __init__(self, leaf: LeafScan, found: TenantFragments) -> None:
        self._cache, self._found = leaf.cache, found

    def takes(self, task: ScanTask) -> bool:
        return self._cache is not None and not (task.duplicates or task.relabel)

    def apply(self, tasks: Tasks, _: object, stats: ReadStats) -> Iterator[Tasks]:
        cache = self._cache
        assert cache is not None
        keys = [cache.key_of(own) if own else b"" for own in map(self._key_of, tasks)]
        keyed = [*zip(tasks, keys, strict=True)]
        results = cache.find({k: task.fragment for task, k in keyed if k}, stats)
        for task, key in keyed:
            if key and key in results:
                yield [task.done(AccessPath.CACHED, results[key])]
            else:
                yield [replace(task, cache_key=key) if key else task]

    def _key_of(self, task: ScanTask) -> str:
        """Return the cache key of a task's visible rows; "" if they vary by query."""
        live_from_ns, active = self._found.live_from_ns, self._found.tombstones
        is_expiring = live_from_ns is not None and task.fragment.min_ns <= live_from_ns
        if is_expiring or not (key := task.fragment.cache_key):
            return ""
        # Not every fragment's key names its streams, and the query's text does not
        # show the restrictions.
        key = " ".join([key, *(each.key for each in self._found.restrictions)])
        if not task.tombstones:
            return key
        if not all(each.is_repeatable for each in active.requests):
            return ""
        return f"{key} {active.requests!r}" if active.retention == FOR_EVER else ""
