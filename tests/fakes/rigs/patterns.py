"""A pattern service with stores in memory, and lines to feed it."""

from fakes.entry_batches import batch_of
from fakes.ingesters import group_of
from fakes.memory_store import MemoryStore

from loki_py.analysis.patterns.querier import OneInstance, PatternQuerier
from loki_py.analysis.patterns.service import PatternService
from loki_py.analysis.patterns.store import PatternStore, UnstoredCounts
from loki_py.base.runtime.clock import ManualClock
from loki_py.errors import Unavailable
from loki_py.model.matchers import Matcher, MatchType

S = 1_000_000_000
ANY = (Matcher("app", MatchType.REGEXP, ".+"),)


class Refusing(MemoryStore):
    """A store whose puts fail while `refuses` is set."""

    refuses = True

    def put(self, key, source):
        if self.refuses:
            raise Unavailable("no")
        super().put(key, source)


class Patterns:
    """A pattern service and its store, with helpers to push and query."""

    def __init__(
        self,
        objects=None,
        *,
        disk=None,
        writer="i-1",
    ):
        self.objects = MemoryStore() if objects is None else objects
        self.disk = MemoryStore() if disk is None else disk
        self.clock = ManualClock(1_000 * S)
        self.store = PatternStore(self.objects)
        self.left_out = []
        self.service = PatternService(
            self.clock,
            self.store,
            UnstoredCounts(self.disk),
            writer=writer,
            left_out=self.left_out.append,
        )

    async def push(self, rows):
        self.service.offer(group_of("t", batch_of(rows)))

    async def found(
        self, *, tenant="t", step_ns=10 * S, matchers=ANY, end_ns=1_000 * S
    ):
        """Return [(pattern, level, samples)] and the messages about missing data."""
        querier = PatternQuerier(OneInstance(self.service), self.store)
        result = await querier.select(
            tenant, matchers, start_ns=0, end_ns=end_ns, step_ns=step_ns
        )
        shown = [(p.pattern, p.level, list(p.samples)) for p in result.patterns]
        return shown, result.missing

    async def stop(self):
        await self.service.stop()
        self.store.close()


def lines(count, *, labels=("app", "api"), level="info"):
    return [
        (dict([labels]), at * S, f"request {at} took 5ms", {"detected_level": level})
        for at in range(count)
    ]
