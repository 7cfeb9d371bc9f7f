"""Requests that fail or are cancelled leave no frames to the garbage collector."""

import json
import os
import signal
import socket
import time
from contextlib import contextmanager
from urllib.parse import urlencode

import pytest
from e2e.harness import Api, Server
from fakes.waiting import until
from websockets.sync.client import connect

from bench.support.server import settled_cpu_s_of, workers_of
from launcher.cluster import LocalCluster

PROBE = """
import gc, json, os, pathlib, signal, types

def report(*_):
    gc.set_debug(gc.DEBUG_SAVEALL)
    gc.collect()
    codes = [each.f_code for each in gc.garbage if type(each) is types.FrameType]
    names = {code.co_qualname for code in codes if "/loki_py/" in code.co_filename}
    large = {"EntryBatch", "LeafRun", "Planner", "RangeEvaluator"}
    names |= {type(each).__name__ for each in gc.garbage} & large
    gc.set_debug(0)
    gc.garbage.clear()
    gc.collect()
    path = pathlib.Path(__file__).with_name("report")
    path.write_text(json.dumps(sorted(names)))
    path.rename(path.with_suffix(".json"))

gc.enable = gc.disable
signal.signal(signal.SIGUSR1, report)
"""

ALL = '{app="a"}'
BROKEN = f"sum(sum_over_time({ALL} | logfmt | unwrap took [1m]))"
SLOW = ALL + " | line_format `{{ __line__ | repeat 50 | title | len }}` |= `none`"


@contextmanager
def members_of(form, folder):
    """Yield the members of a store; requests go to the first."""
    (folder / "sitecustomize.py").write_text(PROBE)
    prefix = "env", f"PYTHONPATH={folder}"
    settings = {"auth_enabled": "false", "limits_config.max_query_series": "9"}
    if form == "cluster":
        cluster = LocalCluster(folder, 2, settings=settings)
        members = [*cluster.members.values()]
        members[0].settings["target"] = "distributor,querier"
        for member in members:
            member.prefix = *member.prefix, *prefix
        with cluster:
            yield members
        return
    with Server(settings | {"server.workers": int(form == "worker")}) as server:
        server.prefix = prefix
        server.start()
        yield [server]


@pytest.fixture(
    scope="module",
    params=[
        "alone",
        pytest.param("worker", marks=pytest.mark.nightly),
        pytest.param("cluster", marks=pytest.mark.nightly),
    ],
)
def store(request, tmp_path_factory):
    folder, first_ns = tmp_path_factory.mktemp("probed"), time.time_ns() - 600 * 10**9
    lines = [(first_ns + n, f"n={n} took={n % 99 or 'slow'}") for n in range(20_000)]
    with members_of(request.param, folder) as members, Api(members[-1].port) as api:
        for pod in "abc":
            api.flush()
            assert api.push([({"app": "a", "pod": pod}, lines)]).status == 204
        yield members, folder


def garbage_of(members, folder):
    """Return our functions and batches in reference cycles, since the last call."""
    found, path = [], folder / "report.json"
    for member in members:
        settled_cpu_s_of(member.pid)
        for pid in (member.pid, *workers_of(member.pid)):
            os.kill(pid, signal.SIGUSR1)
            until(path.exists)
            found += json.loads(path.read_text())
            path.unlink()
    return found


def fail_queries(server):
    many = f"count_over_time({ALL} | logfmt [1m])"
    with Api(server.port) as api:
        for query in (BROKEN, f"{BROKEN} / sum(rate({ALL}[1m]))", many, "{"):
            assert api.query_range(query).status == 400


def abandon_queries(server):
    for query in (SLOW, f"rate({SLOW}[1m]) / rate({SLOW}[2m])"):
        target = f"/loki/api/v1/query_range?{urlencode({'query': query})}"
        with socket.create_connection(("127.0.0.1", server.port)) as client:
            client.sendall(f"GET {target} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
            time.sleep(0.2)


def leave_tail(server):
    target = f"/loki/api/v1/tail?{urlencode({'query': ALL, 'limit': 1})}"
    with connect(f"ws://127.0.0.1:{server.port}{target}") as tail:
        tail.recv(timeout=60)
        with Api(server.port) as api:
            api.push([({"app": "a"}, [(time.time_ns(), "took=1")])])
        tail.recv(timeout=60)


def fail_pushes(server):
    with Api(server.port) as api:
        for count in (1, 5_000):
            for time_ns in ("never", 2 * time.time_ns()):
                streams = [({"app": "b"}, [(time_ns, "x" * 100)] * count)]
                assert api.push(streams).status == 400


@pytest.mark.parametrize(
    "act", [fail_queries, abandon_queries, leave_tail, fail_pushes]
)
def test_request_leaves_no_cycle(store, act):
    members, folder = store
    act(members[0])  # its first run loads modules
    garbage_of(members, folder)

    act(members[0])

    found = garbage_of(members, folder)
    assert not found, " ".join(found)
