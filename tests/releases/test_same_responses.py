"""The last release and this program respond alike, except for listed corrections."""

import os
import time
from contextlib import contextmanager

import pytest
from e2e.harness import Api
from fakes.releases import prefix_of
from releases.differences import CORRECTIONS, ORACLE
from releases.mixture import transcript
from simulation.entries import HOUR_NS

from bench.support.server import UNLIMITED, Server
from launcher.cluster import LocalCluster

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1_800)]

FORMS = "alone", "workers", "cluster"
SETTINGS = UNLIMITED | {
    "auth_enabled": "true",
    "limits_config.max_entries_limit_per_query": "5000",
    "ingester.hot_tier_size": "0B",
}


@pytest.fixture(scope="module")
def oracle(tmp_path_factory):
    return prefix_of(ORACLE, tmp_path_factory.mktemp("oracle"))


@contextmanager
def members_of(form, prefix, folder):
    """Yield a store's members; a cluster has three replicas and a querier."""
    if form == "cluster":
        cluster = LocalCluster(folder, 4, settings=SETTINGS)
        members = [*cluster.members.values()]
        members[-1].settings["target"] = "querier"
        for member in members:
            member.prefix = *member.prefix, *prefix
        with cluster:
            yield members
        return
    workers = {"server.workers": "2"} if form == "workers" else {}
    with Server(SETTINGS | workers) as server:
        server.prefix = prefix
        server.start()
        yield [server]


@pytest.mark.parametrize("form", FORMS)
def test_mixture_gets_the_responses_of_the_oracle(form, oracle, tmp_path):
    seed = int(os.environ.get("LOKI_PY_SEED", "0")) + FORMS.index(form)
    now_ns = time.time_ns() - HOUR_NS // 2

    with members_of(form, oracle, tmp_path / "old") as members:
        old = transcript(members, seed, now_ns)
    with members_of(form, (), tmp_path / "new") as members:
        new = transcript(members, seed, now_ns)

    differing = []
    for (name, asked, before), (_, _, found) in zip(old, new, strict=True):
        expected = CORRECTIONS[name].right if name in CORRECTIONS else before
        if found != expected:
            differing.append(name)
        if not found == expected == before:
            print(f"{name} {asked}\n  oracle: {before}\n  now:    {found}")  # noqa: T201
    assert differing == []
    assert all(found[0] == 0 for name, _, found in new if name == "command")


def test_oracle_reads_the_packs_of_this_program(oracle):
    start_ns = time.time_ns() - HOUR_NS // 2
    entries = [(start_ns + n, f"status={n % 4}") for n in range(1_000)]
    query = 'sum(count_over_time({app="a"} | logfmt | status=1 [1h]))'
    with Server(SETTINGS) as server:
        server.start()
        with Api(server.port, "t") as api:
            api.push([({"app": "a"}, entries)])
            api.flush()
        found = []

        for prefix in ((), oracle):
            server.prefix = prefix
            server.restart()
            with Api(server.port, "t") as api:
                data = api.get("/loki/api/v1/query", query=query).data()
            found.append(data["result"][0]["value"][1])

    assert found == ["250", "250"]
