"""Under `ulimit -v` the server works, or says why it does not start."""

import time

import pytest
from harness import Api, Server

from loki_py.app import machine
from loki_py.base.system.resources import usable_cores


def limited(size_bytes):
    server = Server()
    server.prefix = ("sh", "-c", f'ulimit -v {size_bytes >> 10} && exec "$@"', "sh")
    return server


@pytest.mark.nightly
def test_smallest_accepted_address_space_suffices_to_push_query_and_merge():
    stacks = machine.STACK_BYTES_PER_CORE * usable_cores()
    query = 'sum(count_over_time({a="b"} | json | n >= 10 [1h]))'
    with limited(machine.CODE_BYTES + stacks + machine.DATA_BYTES_MIN) as server:
        server.start()
        with Api(server.port) as api:
            for count in (20, 20_000):  # forces the compute kernels' memory to grow
                now_ns = time.time_ns()
                entries = [(now_ns + n, f'{{"n":{n}}}') for n in range(count)]
                assert api.push([({"a": "b"}, entries)]).status == 204
                api.flush()

            assert api.request("POST", "/compactor/run?closed=true").status == 200
            assert api.total(query) == 20_000


def test_too_small_address_space_fails_startup_and_names_the_required_size():
    needs = r"ulimit -v .* is 921600 KiB, but the server needs \d+ KiB"
    with limited(900 << 20) as server, pytest.raises(RuntimeError, match=needs):
        server.start()
