"""Long work of one tenant waits for new requests of others, and ends with its own."""

import threading
import time
from contextvars import copy_context
from types import SimpleNamespace

import pytest

from loki_py.errors import ClientGone
from loki_py.model.pieces import next_piece
from loki_py.runtime import turns as module
from loki_py.runtime.turns import NEW_S, REST_S_MAX, Asker, Background, Turns


def work(cpu_s):
    until_s = time.thread_time() + cpu_s
    while time.thread_time() < until_s:
        pass


@pytest.fixture
def turns():
    """Return turns in which "busy" has used more than all others."""
    made = Turns()
    made.count("")
    work(0.02)
    made.count("busy")
    return made


def rested_s(turns, tenant):
    begin_s = time.monotonic()
    turns.rest(tenant)
    return time.monotonic() - begin_s


def test_a_busy_tenant_rests_for_a_new_request_of_another(turns):
    with Asker("quiet", turns):
        assert rested_s(turns, "busy") >= REST_S_MAX
        assert rested_s(turns, "quiet") < REST_S_MAX


def test_rest_ends_with_the_request(turns):
    asker = Asker("quiet", turns)
    with asker:
        threading.Timer(REST_S_MAX / 10, turns.end, (asker,)).start()

        assert rested_s(turns, "busy") < REST_S_MAX


@pytest.mark.parametrize("tenant", ["busy", ""])
def test_nobody_rests_for_its_own_tenant_or_for_none(turns, tenant):
    with Asker(tenant, turns):
        assert rested_s(turns, "busy") < REST_S_MAX


def test_nobody_rests_for_a_tenant_that_used_as_much(turns):
    work(0.02)
    turns.count("other")

    with Asker("other", turns):
        assert rested_s(turns, "busy") < REST_S_MAX


def test_work_ends_when_nobody_waits_any_more(turns):
    next_piece()  # Nobody asked for it.
    with Asker("quiet", turns):
        next_piece()
        of_a_thread = copy_context()

    with pytest.raises(ClientGone):
        of_a_thread.run(next_piece)
    next_piece()  # Nobody asked for what comes later.


def test_background_work_rests_until_a_request_has_ended(turns):
    began_s = time.monotonic()
    with Asker("busy", turns) as asker:
        threading.Timer(NEW_S / 5, turns.end, (asker,)).start()

        Background(lambda: False, turns).run(next_piece)

        assert time.monotonic() - began_s >= NEW_S / 5


@pytest.mark.parametrize(("is_urgent", "rested_s"), [(False, 10 + NEW_S), (True, 0)])
def test_background_work_rests_no_longer_than_it_works(
    is_urgent, rested_s, monkeypatch
):
    """With requests that never cease, and 10 s of work."""
    passed = []
    monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: sum(passed)))
    background = Background(
        lambda: is_urgent, SimpleNamespace(rest_for_all=passed.append)
    )

    background.next_piece()
    for _ in range(1000):
        passed.append(0.01)
        background.next_piece()

    assert sum(passed) == pytest.approx(10 + rested_s)


async def test_the_event_loop_never_rests(turns, monkeypatch):
    monkeypatch.setattr(module, "REST_S_MAX", 5)
    monkeypatch.setattr(module, "NEW_S", 5)
    with Asker("quiet", turns):
        assert rested_s(turns, "busy") < 4
