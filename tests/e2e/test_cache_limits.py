"""`server.cache_scale` reaches the caches of every process."""

import pytest
from e2e.harness import Server

from bench.support.soak_checks import cache_mib_of
from bench.support.stores import request


def limits_of(settings):
    with Server(settings) as server:
        server.start()
        text = request(f"{server.url}/metrics").decode()
    return cache_mib_of("loki_py_cache_limit_bytes", text)


@pytest.mark.nightly
@pytest.mark.parametrize("workers", [0, 1])
def test_scale_multiplies_every_limit(workers):
    default = limits_of({"server.workers": workers})

    scaled = limits_of({"server.workers": workers, "server.cache_scale": 0.25})

    assert default["index"] == 512 * (1 + workers)
    assert default["results"] == 128 * (1 + workers)
    assert scaled == pytest.approx({k: mib / 4 for k, mib in default.items()}, abs=0.1)
