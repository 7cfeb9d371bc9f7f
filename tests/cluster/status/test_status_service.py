"""One member collects the status of ingesters, and of processes that relay theirs."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
from fakes.rings import NS_PER_S, instance, ring_of

from loki_py.base.runtime.clock import ManualClock
from loki_py.cluster.proofs.reports import Misconfiguration, misconfigurations
from loki_py.cluster.protocols import InstanceLost
from loki_py.cluster.status.calls import RELAYED_MAX, StatusCalls
from loki_py.cluster.status.members import members_of
from loki_py.cluster.status.relay import StatusRelay
from loki_py.cluster.status.ring_status import ClusterStatus
from loki_py.cluster.status.service import StatusService
from loki_py.cluster.status.surveys import Surveys
from loki_py.cluster.transport.dispatch import checked_request
from loki_py.holders.affected import Affected
from loki_py.model.process_status import ProcessStatus
from loki_py.model.refusals import Refusal, RefusedSender
from loki_py.ring.desc import InstanceState, Report
from loki_py.wire.messages import StatusRequest, decode_message, encode_message

READS = {"calls": 4}


class Process:
    def __init__(self, key, clock):
        self.key, self.problems, self.refusals, self.released = key, {}, (), []
        self.calls = StatusCalls(self, clock)
        self.methods = self.calls.methods()

    def status(self):
        return ProcessStatus(self.key, "all", self.problems, refusals=self.refusals)

    def release_streams(self, tenant, *, idle_ns):
        self.released.append((tenant, idle_ns))
        return len(self.key)

    def tenants(self):
        return ["shared", f"of-{self.key}"]


class World:
    """The ingesters a, b and c, and the reader r; `a` is asked."""

    def __init__(self):
        self.clock, self.down, self.called = ManualClock(), set(), []
        self.ingesters = {
            name: replace(
                instance(name, tokens=[(n + 1) << 30]), reads=READS, disk_id=name
            )
            for n, name in enumerate("abc")
        }
        self.others = [replace(instance("r~1"), reads=READS)]
        self.processes = {k: Process(k, self.clock) for k in [*"abc", "r~1"]}
        self.cluster = {}
        self.clock.advance(60 * NS_PER_S)
        own = self.processes["a"]
        shared = Surveys("a", self.clock), self.members, self.cluster_status, self.ask
        self.service = StatusService(own, own.calls, self.members()[0], None, *shared)

    def members(self):
        rings = ring_of(*self.ingesters.values()), ring_of(*self.others)
        return members_of(*rings, heartbeat_ns_max=1, now_ns=self.clock.now_ns())

    def cluster_status(self):
        domains = {name: name for name in self.ingesters}
        given = {"etcd": "e:1", "replication_factor": 3, "domains": domains}
        return ClusterStatus(**given | self.cluster)

    async def ask(self, desc, method, request, kind, _seconds_max):
        self.called.append(name := desc.instance_id)
        if name in self.down:
            raise InstanceLost(name, "timed out")
        handler = self.processes[name].methods[method]
        response = await handler(*checked_request(encode_message(request), method))
        return decode_message(response, kind)[0]

    async def relay(self):
        writable = lambda: [*self.ingesters.values()]  # noqa: E731
        relay = StatusRelay(self.processes["r~1"], writable, self.ask)
        await relay.start()
        await asyncio.sleep(0.01)
        await relay.stop()

    async def problems(self):
        found = (await self.service.overview()).problems
        return [(each.kind, each.message) for each in found]

    async def states(self):
        return {m.name: m.state for m in (await self.service.overview()).members}


@pytest.fixture
async def world():
    world = World()
    await world.relay()
    return world


async def test_healthy_cluster_has_no_problems(world):
    overview = await world.service.overview()

    assert (overview.healthy, overview.problems) == (True, [])
    assert await world.states() == dict.fromkeys("abcr", "ready")
    assert sum(each.share or 0 for each in overview.members) == pytest.approx(1)


async def test_equal_problems_of_several_members_are_one_and_unknown_kinds_none(world):
    for key in ("b", "r~1"):
        world.processes[key].problems = {"bucket_fails": "down", "of_tomorrow": "?"}
    world.processes["c"].problems = {"flush_fails": "x"}
    world.processes["a"].problems = {"flush_fails": "y"}
    await world.relay()

    assert await world.problems() == [
        ("bucket_fails", "The object store cannot be read on b, r: down."),
        ("flush_fails", "Flushes fail on a, c: for example, a: y."),
    ]


async def test_ingesters_that_do_not_respond_are_named_with_the_effect(world):
    world.down = {"b"}
    one = await world.problems()
    world.down = {"b", "c"}
    [(_, two)] = await world.problems()

    assert one == [
        ("ingesters_missing", "No response from b: timed out. Queries are complete.")
    ]
    assert two.startswith("No response from b, c: timed out. Too few replicas")
    assert (await world.states())["b"] == "no response"


@pytest.mark.parametrize(
    ("known", "kind"),
    [
        ({"missing": ("b",)}, "ingesters_missing"),
        (
            {"misconfigurations": (Misconfiguration("address", "b", "x"),)},
            "misconfiguration",
        ),
    ],
)
async def test_absence_with_a_known_cause_is_one_problem(world, known, kind):
    world.down, world.cluster = {"b"}, known

    assert [each for each, _ in await world.problems()] == [kind]


async def test_known_cause_of_an_absence_says_whose_queries_fail(world):
    async def affected(_silent):
        return Affected(("b",), is_everyone=True)

    world.down = {"b"}
    world.cluster = {"misconfigurations": (Misconfiguration("address", "b", "x"),)}
    world.service = replace(
        world.service, of_tenants=SimpleNamespace(affected=affected)
    )

    [(_, message)] = await world.problems()

    assert "x. All queries fail" in message


async def test_reader_is_silent_once_its_relayed_status_has_expired(world):
    world.clock.advance(15 * NS_PER_S)
    assert await world.problems() == []

    world.clock.advance(1)

    [(kind, message)] = await world.problems()
    assert (kind, message.partition(":")[0]) == ("member_silent", "No response from r")


@pytest.mark.parametrize(("age_s", "state"), [(1, "starting"), (60, "unknown")])
async def test_reader_is_not_blamed_while_all_ingesters_are_new(world, age_s, state):
    started_ns = world.clock.now_ns() - age_s * NS_PER_S
    world.others = [replace(world.others[0], started_ns=started_ns)]
    for name in "abc":
        world.processes[name] = Process(name, world.clock)
    world.service = replace(world.service, calls=world.processes["a"].calls)

    assert (await world.problems(), (await world.states())["r"]) == ([], state)


async def test_starting_ingester_is_not_called(world):
    world.ingesters["b"] = replace(world.ingesters["b"], state=InstanceState.PENDING)
    world.called.clear()

    assert await world.problems() == [("member_not_ready", "Not ready: b is starting.")]
    assert len(world.called) == 1


async def test_too_few_zones_are_a_problem(world):
    world.cluster = {"zone_aware": True, "domains": {"a": "x", "b": "x", "c": "y"}}

    [(kind, message)] = await world.problems()

    assert kind == "too_few_ingesters"
    assert "3 replicas need 3 zones, and the ring has 2" in message


def refusal(tenant, count, at_ns, address):
    sender = RefusedSender(address, "", "{}", at_ns)
    return Refusal(tenant, "rate_limited", count, 1, at_ns, at_ns, (sender,))


async def test_refusals_are_summed_once_per_process_and_only_for_the_tenant(world):
    world.processes["a"].refusals = refusal("t", 1, 5, "x"), refusal("other", 2, 9, "x")
    world.processes["b"].refusals = refusal("t", 10, 7, "y"), refusal("", 0, 8, "y")
    world.processes["r~1"].refusals = (refusal("t", 100, 6, "z"),)
    await world.relay()
    world.down = {"c"}

    [own], warnings = await world.service.refusals("t")
    every, _ = await world.service.refusals(None)

    assert (own.entries_count, own.pushes_count) == (111, 3)
    assert (own.first_ns, own.last_ns) == (5, 7)
    assert [each.address for each in own.senders] == ["y", "z", "x"]
    assert warnings == ["no response from c; refusals there are left out"]
    assert [each.tenant for each in every] == ["other", "", "t"]


async def test_streams_are_released_on_every_ingester_that_responds(world):
    world.down = {"c"}

    count, warnings = await world.service.release_streams("t", idle_ns=5)

    assert [world.processes[name].released for name in "abc"] == [[("t", 5)]] * 2 + [[]]
    assert (count, warnings) == (1, ["no response from c; streams there still count"])


async def test_relayed_statuses_are_bounded(world):
    own = world.processes["a"]
    for number in range(RELAYED_MAX + 5):
        await own.methods["RelayStatus"](ProcessStatus(str(number), "read"), b"")

    assert len(own.calls.response_to(StatusRequest()).relayed) == RELAYED_MAX


@pytest.mark.parametrize(
    ("age_s", "refusal", "state"),
    [(1, "", "starting"), (60, "", None), (60, "wrong store", "not ready")],
)
async def test_ingester_outside_the_ring_is_listed_unless_it_may_have_left(
    world, age_s, refusal, state
):
    started_ns = world.clock.now_ns() - age_s * NS_PER_S
    fields = {"disk_id": "D", "report": Report(store_refusal=refusal)}
    world.others.append(replace(instance("d~1"), started_ns=started_ns, **fields))

    assert (await world.states()).get("d") == state


async def test_part_is_unknown_instead_of_unused_if_a_member_is_silent(world):
    async def compaction():
        parts = (await world.service.overview()).parts
        return {each.name: each.state for each in parts}["compaction"]

    assert await compaction() == "unused"
    world.down = {"b"}
    assert await compaction() == "unknown"


async def test_last_compactor_is_named_when_it_has_stopped(world):
    world.cluster = {"lacks_compactor": True, "last_compactors": ("k",)}

    [problem] = (await world.service.overview()).problems

    assert (problem.kind, problem.members) == ("no_compactor", ("k",))


@pytest.mark.parametrize(("heartbeat_ns", "count"), [(9, 0), (11, 1)])
def test_two_ingesters_of_one_name_are_reported_unless_one_is_a_restart(
    heartbeat_ns, count
):
    old = replace(
        instance("a~1"), disk_id="D", report=Report(), heartbeat_ns=heartbeat_ns
    )
    new = replace(old, instance_id="a~2", address="b:1", started_ns=10)

    found = misconfigurations([old, new], {})

    assert [(each.kind, each.subject) for each in found] == [("name", "a")] * count


async def test_tenants_are_those_of_all_ingesters_that_respond(world):
    world.down.add("b")

    assert await world.service.tenants() == {"shared", "of-a", "of-c"}
