"""The schedule by which tails move their entries.

Most of the cost of a few entries is per call. So each step takes all that has arrived
since its last turn; after a pause it goes on at once. All tenants share the schedule,
and therefore the messages between two processes.
"""

import asyncio

TICK_S = 0.125

FIRST_REPLICA_S, OTHER_REPLICAS_S, TAILS_S = 0.0, 0.01, 0.03
"""When in a tick each step has its turn; it usually finds the previous step done."""

_EARLY_S = 0.002
"""A timer may fire this much too early, which must not count as a turn to come."""


async def next_turn(offset_s: float, every: int = 1) -> None:
    now_s, period_s = asyncio.get_running_loop().time(), every * TICK_S
    await asyncio.sleep(period_s - (now_s - offset_s + _EARLY_S) % period_s + _EARLY_S)
