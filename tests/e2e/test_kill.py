"""After kill -9, every acknowledged line is present once, byte for byte."""

import random
import socket
import time

import pytest
from fakes.rigs.busy_server import BUSY, everything
from fakes.waiting import until
from harness import Ledger, Server, Writers

ROUNDS = 6
ROUNDS_NIGHTLY = 100
ACKED_MIN = 5_000
"""The number of lines that must be acknowledged before each interrupted flush."""

WORKERS = BUSY | {"server.workers": "2"}


def kill_rounds(settings, rounds, *, seed):
    rng = random.Random(seed)
    start_ns = time.time_ns()
    ledger = Ledger()
    with Server(settings) as server:
        server.start()
        for number in range(rounds):
            writers = Writers(server.port, ledger, seed=f"{seed}/{number}").start()
            time.sleep(rng.uniform(0.02, 1.0))
            server.kill()
            writers.join()

            server.start()

            ledger.check(everything(server, start_ns))
    assert ledger.acked


def test_killed_store_has_every_acknowledged_line_once():
    """With the default settings, the lines are recovered from the write-ahead log."""
    kill_rounds({}, ROUNDS // 2, seed=1)


def test_store_killed_while_sealing_and_flushing_keeps_every_line():
    kill_rounds(BUSY, ROUNDS // 2, seed=2)


@pytest.mark.nightly
def test_store_with_workers_keeps_every_line_when_it_is_killed():
    kill_rounds(WORKERS, ROUNDS // 2, seed=3)


@pytest.mark.nightly
@pytest.mark.parametrize(
    "settings", [{}, BUSY, WORKERS], ids=["log", "busy", "workers"]
)
def test_a_hundred_kills_lose_nothing(settings):
    kill_rounds(settings, ROUNDS_NIGHTLY // 2, seed=time.time_ns())


def test_kill_during_flush_loses_and_repeats_nothing(nightly):
    """The process dies mid-flush, which can leave a pack without an index file."""
    start_ns = time.time_ns()
    rng = random.Random(3)
    ledger = Ledger()
    with Server({"ingester.head_size": "256KB"}) as server:
        server.start()
        for number in range(8 if nightly else 2):
            acked_before = len(ledger.acked)
            writers = Writers(server.port, ledger, seed=number).start()
            until(lambda before=acked_before: len(ledger.acked) > before + ACKED_MIN)
            writers.join()

            flush_and_kill(server, after_s=rng.uniform(0.0, 0.1))
            server.start()

            ledger.check(everything(server, start_ns))
    assert ledger.acked


def flush_and_kill(server, *, after_s):
    """Send POST /flush and kill the server after `after_s`, ignoring the response."""
    with socket.create_connection(("127.0.0.1", server.port)) as connection:
        connection.sendall(
            b"POST /flush HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n"
        )
        time.sleep(after_s)
        server.kill()
