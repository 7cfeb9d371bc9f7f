"""Tails send the backlog and then live entries in frames, in order and once each."""

import asyncio
import contextlib

import pytest
from fakes.rigs.query_sources import API, NOW, WEB, FakeIngester, FakeStore, S, entries
from prometheus_client import CollectorRegistry

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.protocols import NewEntries
from loki_py.config.limits import Limits, StaticOverrides
from loki_py.errors import QueryInvalid, RequestRejected, Unavailable
from loki_py.logql.exec.tail_leaf import TailEvaluator
from loki_py.logql.parser import parse_selector
from loki_py.model.matchers import AnyOf
from loki_py.querier.exec.executor import QueryExecutor
from loki_py.querier.service import Querier
from loki_py.querier.sources.catalog import Sources
from loki_py.querier.tail import hub, ticks
from loki_py.querier.tail.service import (
    TailEnded,
    TailMetrics,
    TailQuerier,
    TailQuery,
)


class FakeFeed:
    """A feed that delivers the batches passed to `send`; `tail` returns the feed."""

    def __init__(self):
        self.queue = asyncio.Queue()
        self.selectors = None
        self.opened = self.closed = 0
        self.sent_count = 0
        self.drained = asyncio.Event()

    def tail(self, tenant):
        assert tenant == "t"
        self.opened += 1
        return self

    def follow(self, selectors):
        self.selectors = selectors

    async def begun(self):
        """Return at once, because the fake tail is ready as soon as it is created."""

    async def poll(self):
        if self.sent_count and self.queue.empty():
            self.drained.set()
        if isinstance(found := await self.queue.get(), Exception):
            raise found
        return found

    def close(self):
        self.closed += 1

    def send(self, *batches, dropped=()):
        self.sent_count += 1
        count = sum(map(len, dropped))
        self.queue.put_nowait(NewEntries(batches, dropped, count))


class Setup:
    """A tail querier with one stored batch, a fake feed and a manual clock."""

    def __init__(self, executor, batch, **limits):
        self.clock = ManualClock(NOW)
        self.feed = FakeFeed()
        self.registry = CollectorRegistry()
        overrides = StaticOverrides(Limits.model_construct(**limits))
        sources = Sources([FakeIngester(batch)], FakeStore())
        querier = Querier(sources, executor, overrides, self.clock)
        self.tails = TailQuerier(
            self.feed,
            querier,
            executor,
            overrides,
            self.clock,
            TailMetrics(self.registry),
            3_600 * S,
        )

    @contextlib.asynccontextmanager
    async def frames(self, query, *, limit=100, delay_ns=0, categorized=False):
        request = TailQuery(query, NOW - 3_600 * S, limit, delay_ns, categorized)
        async with (
            self.tails.opened("t", request) as tail,
            contextlib.aclosing(tail.frames()) as frames,
        ):
            yield frames

    async def check(self, tenant, request):
        async with self.tails.opened(tenant, request):
            pass


BACKLOG = entries((API, -3, "one"), (WEB, -2, "two"), (API, -1, "three"))
ALL = '{app=~".+"}'


@pytest.fixture
def executor(monkeypatch):
    monkeypatch.setattr(ticks, "TICK_S", 0.003)
    executor = QueryExecutor(threads_count=1, concurrent_max=2, outstanding_max=10)
    yield executor
    executor.close()


async def rows_of(frames):
    entries = (await asyncio.wait_for(anext(frames), 30)).entries
    return [
        (dict(entries.labels[at])["app"], (time - NOW) / S, line)
        for at, time, line in zip(
            entries.labels_index.tolist(),
            entries.timestamp_ns.tolist(),
            entries.line.to_pylist(),
            strict=True,
        )
    ]


async def test_backlog_is_sent_oldest_first_and_before_live_entries(executor):
    setup = Setup(executor, BACKLOG)
    setup.feed.send(entries((WEB, 1, "live")))

    async with setup.frames(ALL) as frames:
        backlog, live = await rows_of(frames), await rows_of(frames)

    assert backlog == [("api", -3, "one"), ("web", -2, "two"), ("api", -1, "three")]
    assert live == [("web", 1, "live")]
    assert setup.feed.closed == 1


async def test_backlog_has_the_newest_entries_up_to_the_limit(executor):
    setup = Setup(executor, BACKLOG)

    async with setup.frames(ALL, limit=2) as frames:
        assert await rows_of(frames) == [("web", -2, "two"), ("api", -1, "three")]


async def test_entry_in_both_the_backlog_and_the_live_feed_is_sent_once(executor):
    """The entry was stored before the backlog was read, and reached the feed later."""
    setup = Setup(executor, BACKLOG)
    setup.feed.send(entries((API, -1, "three"), (API, -1, "three"), (WEB, -1, "three")))

    async with setup.frames(ALL) as frames:
        await rows_of(frames)
        live = await rows_of(frames)

    assert live == [("api", -1, "three"), ("web", -1, "three")]


async def test_entries_of_many_pushes_come_in_order_of_time(executor):
    setup = Setup(executor, BACKLOG)
    setup.feed.send(
        entries((API, 3, "c"), (API, 1, "a")), entries((WEB, 2, "b"), (WEB, 1, "A"))
    )

    async with setup.frames(ALL) as frames:
        await rows_of(frames)
        live = await rows_of(frames)

    assert [(at, line) for _, at, line in live] == [
        (1, "a"),
        (1, "A"),
        (2, "b"),
        (3, "c"),
    ]


async def test_pipeline_runs_on_live_entries(executor):
    """Filters drop entries, parsers add labels, and `line_format` changes the line."""
    setup = Setup(executor, BACKLOG)
    setup.feed.send(entries((API, 1, "n=1"), (API, 2, "n=5"), (API, 3, "no")))
    query = '{app="api"} | logfmt | n > 3 | line_format "{{.n}} of {{.app}}"'

    async with setup.frames(query) as frames:
        frame = await asyncio.wait_for(anext(frames), 30)

    assert frame.entries.line.to_pylist() == ["5 of api"]
    assert dict(frame.entries.labels[0])["n"] == "5"
    assert [str(matcher) for matcher in setup.feed.selectors[0]] == ['app="api"']


async def test_no_frame_is_sent_if_a_filter_drops_all_its_lines(executor):
    setup = Setup(executor, BACKLOG)
    setup.feed.send(entries((API, 1, "drop me")))
    setup.feed.send(entries((API, 2, "keep me")))

    async with setup.frames('{app="api"} |= "keep"') as frames:
        assert await rows_of(frames) == [("api", 2, "keep me")]


async def test_labels_are_categorized_on_request(executor):
    setup = Setup(executor, BACKLOG)
    setup.feed.send(entries((API, 1, "n=1")))

    async with setup.frames('{app="api"} |= "n=" | logfmt', categorized=True) as frames:
        entries_ = (await asyncio.wait_for(anext(frames), 30)).entries

    assert list(entries_.labels) == [(("app", "api"), ("env", "prod"))]
    assert entries_.categories.parsed[entries_.categories.parsed_index[0]] == (
        ("n", "1"),
    )


async def test_delayed_entries_are_sorted_by_timestamp(executor):
    """With a delay, an entry that arrives late is still sent in timestamp order."""
    setup = Setup(executor, BACKLOG)
    async with setup.frames(ALL, delay_ns=2 * S) as frames:
        await rows_of(frames)
        setup.feed.send(entries((API, 0, "late push, first line")))
        waiting = asyncio.ensure_future(anext(frames))
        await setup.feed.drained.wait()
        setup.clock.advance(2 * S)
        setup.feed.send(entries((API, -0.5, "came later")))
        lines = (await asyncio.wait_for(waiting, 30)).entries.line.to_pylist()

    assert lines == ["came later", "late push, first line"]


async def test_large_batch_is_split_into_frames(executor):
    setup = Setup(executor, BACKLOG)
    setup.feed.send(entries(*((API, at, f"{at}") for at in range(250))))

    async with setup.frames('{app="api"} !~ "e"') as frames:
        sizes = [len(await rows_of(frames)) for _ in range(3)]

    assert sizes == [100, 100, 50]


async def test_dropped_entries_are_reported(executor):
    """Dropped entries are reported even if the frame has no other entries."""
    setup = Setup(executor, BACKLOG)
    dropped = entries((API, 1, "gone"))
    setup.feed.send(dropped=[dropped])

    async with setup.frames(ALL) as frames:
        await rows_of(frames)
        frame = await asyncio.wait_for(anext(frames), 30)

    assert frame.entries is None
    assert [(each.labels, each.timestamp_ns) for each in frame.dropped] == [
        (API.pairs, NOW + S)
    ]
    name = "loki_querier_tail_dropped_entries_total"
    assert setup.registry.get_sample_value(name) == 1


async def test_tail_ends_after_the_maximum_duration(executor):
    setup = Setup(executor, BACKLOG)
    async with setup.frames(ALL) as frames:
        await rows_of(frames)
        setup.clock.advance(3_600 * S)
        with pytest.raises(TailEnded, match=r"^reached tail max duration limit$"):
            await asyncio.wait_for(anext(frames), 30)


async def test_busy_tail_also_ends_after_the_maximum_duration(executor):
    """A busy tail never waits for entries, so a wait timeout cannot end it."""
    setup = Setup(executor, BACKLOG)
    async with setup.frames(ALL) as frames:
        await rows_of(frames)
        setup.clock.advance(3_600 * S)
        setup.feed.send(BACKLOG)
        with pytest.raises(TailEnded, match="max duration"):
            await asyncio.wait_for(anext(frames), 30)


async def test_tail_of_a_metric_query_opens_and_then_ends_with_an_error(executor):
    setup = Setup(executor, BACKLOG)
    async with setup.frames(f"rate({ALL}[1m])") as frames:
        with pytest.raises(TailEnded, match=r"^only log selector is supported$"):
            await anext(frames)


async def test_invalid_request_is_rejected_before_the_tail_opens(executor):
    setup = Setup(executor, BACKLOG, query_entries_max=10)

    with pytest.raises(QueryInvalid):
        await setup.check("t", TailQuery("{", NOW, 1))
    with pytest.raises(RequestRejected, match="11 > 10"):
        await setup.check("t", TailQuery(ALL, NOW, 11))


async def test_concurrent_tails_are_limited_per_tenant(executor):
    setup = Setup(executor, BACKLOG, tail_requests_max=1)
    request = TailQuery(ALL, NOW, 1)

    async with setup.tails.opened("t", request):
        assert setup.registry.get_sample_value("loki_querier_tail_active") == 1
        with pytest.raises(
            RequestRejected,
            match=r"^max concurrent tail requests limit exceeded,"
            r" count > limit \(2 > 1\)$",
        ):
            await setup.check("t", request)
        await setup.check("other", request)

    await setup.check("t", request)
    assert setup.registry.get_sample_value("loki_querier_tail_active") == 0


@contextlib.asynccontextmanager
async def begun(setup, *queries):
    """Open a tail for each query, and read its backlog."""
    async with contextlib.AsyncExitStack() as stack:
        tails = [await stack.enter_async_context(setup.frames(q)) for q in queries]
        for frames in tails:
            await rows_of(frames)
        yield tails


async def test_tails_share_a_subscription_and_the_run_of_a_pipeline(
    executor, monkeypatch
):
    runs, entries_of = [], TailEvaluator.entries_of
    monkeypatch.setattr(
        TailEvaluator, "entries_of", lambda *a: runs.append(len(a[1])) or entries_of(*a)
    )
    setup = Setup(executor, BACKLOG)
    queries = '{app="api"}', '{app="web"}', '{app="web"}', f'{ALL} |= "o"'

    async with begun(setup, *queries) as tails:
        setup.feed.send(entries((API, 1, "a"), (WEB, 2, "b"), (WEB, 3, "o")))
        lines = [[line for *_, line in await rows_of(frames)] for frames in tails]

    assert lines == [["a"], ["b", "o"], ["b", "o"], ["o"]]
    assert (runs, setup.feed.opened, setup.feed.closed) == ([3, 3], 1, 1)


async def test_selector_is_followed_until_its_last_tail_ends(executor):
    setup = Setup(executor, BACKLOG)

    async with begun(setup, '{app="api"}') as [staying]:
        async with begun(setup, '{app="api"}', '{app="web"}'):
            assert len(setup.feed.selectors) == 2
        setup.feed.send(entries((WEB, 1, "b"), (API, 2, "a")))

        assert await rows_of(staying) == [("api", 2, "a")]
        assert len(setup.feed.selectors) == 1


async def test_slow_reader_loses_only_its_own_entries(executor, monkeypatch):
    monkeypatch.setattr(hub, "QUEUE_BYTES_MAX", 1)
    setup = Setup(executor, BACKLOG)

    async with begun(setup, '{app="api"}', ALL) as [slow, quick]:
        for at in (1, 2):
            setup.feed.send(entries((API, at, "a"), (WEB, at, "b")))
            assert len(await rows_of(quick)) == 2
        frame = await anext(slow)

    assert frame.entries.timestamp_ns.tolist() == [NOW + S]
    assert [(d.labels, d.timestamp_ns) for d in frame.dropped] == [
        (API.pairs, NOW + 2 * S)
    ]


async def test_lines_of_other_tails_do_not_fill_a_slow_readers_queue(
    executor, monkeypatch
):
    monkeypatch.setattr(hub, "QUEUE_BYTES_MAX", 3 * hub.SMALL_BYTES_MAX)
    setup, line = Setup(executor, BACKLOG), "b" * (hub.SMALL_BYTES_MAX // 2)

    async with begun(setup, '{app="api"}', '{app="web"}') as [slow, quick]:
        for at in range(1, 11):
            setup.feed.send(entries((API, at, "a"), (WEB, at, line)))
            await rows_of(quick)

        assert len(await rows_of(slow)) == 10


async def test_restricted_tail_does_not_get_what_another_tail_may_see(executor):
    setup = Setup(executor, BACKLOG)
    only_web = {"t": (AnyOf((parse_selector('{app="web"}'),)),)}

    async with begun(setup, ALL) as [whole]:
        setup.tails = setup.tails.restricted_to(only_web)
        async with begun(setup, ALL) as [restricted]:
            setup.feed.send(entries((API, 1, "secret"), (WEB, 2, "public")))

            assert await rows_of(restricted) == [("web", 2, "public")]
            assert len(await rows_of(whole)) == 2


async def test_lost_feed_ends_all_tails_and_a_new_tail_subscribes_again(executor):
    setup = Setup(executor, BACKLOG)

    async with begun(setup, ALL, ALL) as [first, second]:
        setup.feed.queue.put_nowait(Unavailable("lost"))
        with pytest.raises(Unavailable, match="lost"):
            await anext(first)
        async with begun(setup, ALL) as [new]:
            with pytest.raises(Unavailable, match="lost"):
                await anext(second)
            setup.feed.send(entries((API, 1, "a")))

            assert await rows_of(new) == [("api", 1, "a")]
