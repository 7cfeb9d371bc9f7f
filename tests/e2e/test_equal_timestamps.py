"""A stream's lines with equal timestamps keep their order in flushes and merges."""

import random
import time

import pytest
from harness import NS_PER_S, Api, Server

DAY_NS = 86_400 * NS_PER_S
SETTINGS = {
    "compactor.compaction_interval": "0s",
    "ingester.hot_tier_size": "0B",
    "ingester.unordered_writes_window": "0s",
}
FLUSHES = 12


@pytest.fixture(scope="module")
def server():
    with Server(SETTINGS | {"auth_enabled": "true"}) as server:
        server.start()
        yield server


def check_order(api, lines, end_ns):
    for direction, wanted in (("forward", lines), ("backward", lines[::-1])):
        for limit in (len(lines), 3):
            [stream] = api.query_range(
                '{app="a"}', start=0, end=end_ns, limit=limit, direction=direction
            ).data()["result"]
            assert [line for _, line in stream["values"]] == wanted[:limit], direction
    for function, step in (("first", 0), ("last", len(lines) - 1)):
        query = f'{function}_over_time({{app="a"}} | logfmt | unwrap n [9d]) by (app)'
        assert api.total(query) == step, function


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.nightly) for n in (1, 2, 3))]
)
def test_order_is_stable_when_flushes_split_entries_of_one_second(server, seed):
    """Timestamps are whole seconds. Flushes differ in size, and one spans midnight."""
    rng, lines = random.Random(seed), []
    at_ns = time.time_ns() // DAY_NS * DAY_NS - DAY_NS - 4 * NS_PER_S
    with Api(server.port, f"tenant{seed}") as api:
        for number in range(FLUSHES):
            pairs = []
            for second in range(rng.choice([1, 1, 2, 3])):
                at_ns += bool(second) * NS_PER_S
                for _ in range(rng.choice([2, 2, 300])):
                    lines.append(f"n={len(lines)} noise={rng.getrandbits(256):x}")
                    pairs.append((at_ns, lines[-1]))
            assert api.push([({"app": "a"}, pairs)]).status == 204
            check_order(api, lines, at_ns + 1)
            api.flush()
            check_order(api, lines, at_ns + 1)
            if number % 3 == 2:
                assert api.request("POST", "/compactor/run").status == 200
                check_order(api, lines, at_ns + 1)

        api.request("POST", "/compactor/run", params={"closed": "true"})

        check_order(api, lines, at_ns + 1)
