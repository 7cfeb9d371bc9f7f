"""Wait until something observable holds: `until` blocks, `eventually` is awaited."""

import asyncio
import inspect
import time
from collections.abc import Callable

WAIT_S_MAX = 120


def until(fact: Callable[[], object], failure="not so", *, seconds=WAIT_S_MAX):
    """Poll `fact` and return its first truthy result; fail after `seconds`."""
    deadline_s = time.monotonic() + seconds
    while not (found := fact()):
        assert time.monotonic() < deadline_s, f"{failure} after {seconds} s: {fact}"
        time.sleep(0.02)
    return found


async def eventually(fact: Callable[[], object], seconds=30):
    """Like `until`, while other tasks run; `fact` may return an awaitable."""
    async with asyncio.timeout(seconds):
        while True:
            found = fact()
            if inspect.isawaitable(found):
                found = await found
            if found:
                return found
            await asyncio.sleep(0.002)
