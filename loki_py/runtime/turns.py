"""Whose turn it is: long work of one tenant waits for new requests of others.

Threads that run Python share one lock. A request asks for it dozens of times, and each
time waits for every thread that wants it too: beside two busy threads it takes ten
times as long as alone. So work that is done in pieces stops between two of them while a
tenant that has used less has a new request. Cuts and flushes stop for any tenant.
"""

import asyncio
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import Token, copy_context
from dataclasses import dataclass, field
from typing import ParamSpec, Self, TypeVar

from loki_py.errors import ClientGone
from loki_py.model.pieces import Asks, asks

P = ParamSpec("P")
T = TypeVar("T")

NEW_S = 0.25
"""How long a request is new. Nobody rests for one that takes longer, because it reads
much, or waits for an object store."""

REST_S_MAX = 0.05
"""How long work rests between two pieces at most: it goes on, however many ask."""

TIMES_MORE = 2
"""Work rests for tenants that used less than its own tenant by this factor."""

FADE_S = 1.0
"""After so long, half of what a tenant used is forgotten."""

USED_S_MIN = 0.001
"""What is less than this is forgotten whole, and with it the tenant."""

BACKGROUND_REST = 1.0
"""Background work rests at most this many times as long as it works."""


class Turns:
    """What each tenant used lately, and whose requests are new; for any thread."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # taken directly, as `Condition` is slower
        self._changed = threading.Condition(self._lock)
        self._new: dict[Asker, float] = {}
        self._used_s: dict[str, float] = {}
        self._faded_s = time.monotonic()
        self._thread = threading.local()

    def begin(self, asker: "Asker") -> None:
        """Have others rest for a request while it is new."""
        with self._lock:
            self._new[asker] = time.monotonic() + NEW_S

    def end(self, asker: "Asker") -> None:
        """Have nobody rest for it any more."""
        with self._lock:
            if self._new.pop(asker, None) is not None:
                self._changed.notify_all()

    def rest(self, tenant: str) -> None:
        """Return when this thread may go on to work for a tenant."""
        if all(asker.tenant == tenant for asker in tuple(self._new)):
            return
        with suppress(RuntimeError):
            asyncio.get_running_loop()
            return  # the request that we would rest for needs this thread
        self.count(tenant)
        with self._lock:
            now_s = time.monotonic()
            until_s = now_s + REST_S_MAX
            while (new_s := self._new_until(tenant)) > now_s < until_s:
                self._changed.wait(min(until_s, new_s) - now_s)
                now_s = time.monotonic()

    def rest_for_all(self, seconds_max: float) -> None:
        """Return when no request is new, or after so long."""
        with self._lock:
            now_s = time.monotonic()
            until_s = now_s + seconds_max
            while (new_s := max(self._new.values(), default=0)) > now_s < until_s:
                self._changed.wait(min(until_s, new_s) - now_s)
                now_s = time.monotonic()

    def count(self, tenant: str) -> None:
        """Count what this thread has worked since it last counted."""
        now_s = time.thread_time()
        worked_s = now_s - getattr(self._thread, "counted_s", 0.0)
        self._thread.counted_s = now_s
        with self._lock:
            self._fade()
            self._used_s[tenant] = self._used_s.get(tenant, 0) + worked_s

    def _new_until(self, tenant: str) -> float:
        """Return until when a request of a tenant that used less is new; 0 for none."""
        most_s = self._used_s.get(tenant, 0) / TIMES_MORE
        return max(
            (
                until_s
                for asker, until_s in self._new.items()
                if asker.tenant != tenant and self._used_s.get(asker.tenant, 0) < most_s
            ),
            default=0,
        )

    def _fade(self) -> None:
        now_s = time.monotonic()
        if now_s - self._faded_s < FADE_S:
            return
        part = 0.5 ** ((now_s - self._faded_s) / FADE_S)
        self._faded_s = now_s
        self._used_s = {
            tenant: used_s * part
            for tenant, used_s in self._used_s.items()
            if used_s * part > USED_S_MIN
        }


TURNS = Turns()
"""One for the process, as there is one lock."""


@dataclass(slots=True, eq=False)
class Asker:
    """A request at work, in the block of its `with`; what is done there is for it.

    Attributes:
        tenant: whose it is; others rest for it once that is known.
        is_over: whether nobody waits any more: threads stop before the next piece.
    """

    tenant: str = ""
    turns: Turns = TURNS
    is_over: bool = False
    _before: "Token[Asks | None] | None" = field(default=None, init=False)

    def __enter__(self) -> Self:
        self._before = asks.set(self)
        if self.tenant:
            self.turns.begin(self)
        return self

    def __exit__(self, *_failure: object) -> None:
        self.is_over = True
        self.turns.end(self)
        assert self._before is not None
        asks.reset(self._before)

    def admit(self, tenant: str) -> None:
        """Take note whose request it is."""
        self.tenant = tenant
        self.turns.begin(self)

    def next_piece(self) -> None:
        """See `model.pieces.Asks`."""
        if self.is_over:
            raise ClientGone("nobody waits for the answer any more")
        self.turns.rest(self.tenant)


class Background:
    """Work that no client waits for; it rests while any tenant has a new request.

    Args:
        is_urgent: tells whether the work must not rest any more; for any thread.
    """

    tenant = ""

    def __init__(self, is_urgent: Callable[[], bool], turns: Turns = TURNS) -> None:
        self._is_urgent, self._turns = is_urgent, turns
        self._earned_s = NEW_S
        self._since_s = time.monotonic()

    def run(self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Do the work on this thread."""
        context = copy_context()
        context.run(asks.set, self)
        return context.run(work, *args, **kwargs)

    def next_piece(self) -> None:
        """See `model.pieces.Asks`."""
        now_s = time.monotonic()
        earned_s = self._earned_s + BACKGROUND_REST * (now_s - self._since_s)
        earned_s = min(earned_s, NEW_S)
        if not self._is_urgent():
            self._turns.rest_for_all(earned_s)
        self._since_s = time.monotonic()
        self._earned_s = earned_s - (self._since_s - now_s)
