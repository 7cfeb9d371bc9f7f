"""A graceful stop: nothing is lost, and the next start has nothing to repair."""

import socket
import subprocess
import sys
import time

import pytest
from fakes.waiting import until
from harness import Api, Ledger, Server, Writers

SELECT = '{test="writers"}'
ACKED_MIN = 1_000
"""The number of lines that must be acknowledged before the store is stopped."""


def test_stop_under_load_loses_nothing():
    start_ns = time.time_ns()
    with Server() as server:
        server.start()
        ledger = Ledger()
        writers = Writers(server.port, ledger).start()
        until(lambda: len(ledger.acked) > ACKED_MIN)

        code = server.stop()
        writers.join()
        server.start()

        assert code == 0
        with Api(server.port) as api:
            found = api.lines(SELECT, start_ns=start_ns, end_ns=time.time_ns() + 1)
        ledger.check(found)


def test_start_after_a_graceful_stop_replays_no_wal_entries():
    with Server() as server:
        server.start()
        with Api(server.port) as api:
            assert api.push([({"a": "b"}, [(time.time_ns(), "x")])]).status == 204
        server.stop()

        server.start()

        with Api(server.port) as api:
            assert api.total('sum(count_over_time({a="b"}[1h]))') == 1
            assert api.metric("loki_ingester_wal_recovered_entries_total") == 0


@pytest.fixture
def silent():
    """Yield the address of a server that accepts connections and never responds."""
    with socket.create_server(("127.0.0.1", 0), backlog=100) as listening:
        yield f"127.0.0.1:{listening.getsockname()[1]}"


def test_shutdown_does_not_keep_retrying_an_unresponsive_bucket(silent):
    s3 = {
        "bucketnames": "logs",
        "endpoint": f"http://{silent}",
        "access_key_id": "key",
        "secret_access_key": "secret",
        "s3forcepathstyle": "true",
        "http_config.response_header_timeout": "1s",
        "backoff_config.max_retries": "1000",
    }
    with Server({f"common.storage.s3.{key}": s3[key] for key in s3}) as server:
        server.start()
        with Api(server.port) as api:
            assert api.push([({"a": "b"}, [(time.time_ns(), "x")])]).status == 204

        assert server.stop() == 0
        assert "takes too long" not in server.log_tail()


HANGING = """
import threading
from loki_py.app import stop_deadline
stop_deadline.STOP_S_MAX = 0.1
progress = iter([True, True, True, False])

def is_progressing():
    print("asked", flush=True)
    return next(progress)

stop_deadline.StopDeadline(is_progressing, lambda: "ingester").start()
threading.Thread(target=threading.Event().wait).start()
"""


def test_hanging_shutdown_is_aborted_once_it_stops_making_progress():
    done = subprocess.run(
        [sys.executable, "-c", HANGING], capture_output=True, text=True, timeout=60
    )

    assert (done.returncode, done.stdout.count("asked\n")) == (1, 4)
    assert "waiting_for=ingester" in done.stdout
