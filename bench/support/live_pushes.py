"""Send the pushes of `live.py`, and keep track of what the store has acknowledged."""

import asyncio
import collections
import contextlib
import itertools
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np

from bench.support.connections import Connection, Request, StatusError
from bench.support.stores import Store

REFUSALS = (429, 503)
"""The statuses with which an overloaded store should respond."""


class Sent(NamedTuple):
    seconds: float
    error: StatusError | None


@contextlib.contextmanager
def connections_to(nodes: Sequence[Store], count: int) -> Iterator[list[Connection]]:
    """Yield connections that are spread evenly over the members."""
    chosen = itertools.islice(itertools.cycle(nodes), count)
    with contextlib.ExitStack() as stack:
        closing = (contextlib.closing(Connection(node.url)) for node in chosen)
        yield [*map(stack.enter_context, closing)]


def summary_of(sent: Sequence[Sent], *, may_refuse: bool = False) -> dict[str, object]:
    """Return the counts and latencies of pushes, and the first error as `problem`."""
    errors = [each.error for each in sent if each.error]
    failures = [error for error in errors if error.status not in REFUSALS]
    seconds = [each.seconds for each in sent]
    median_s, p99_s, p999_s = np.quantile(seconds, (0.5, 0.99, 0.999))
    return {
        "pushes": len(sent) - len(errors),
        "refused": len(errors) - len(failures),
        "failed": len(failures),
        "push_ms": median_s * 1e3,
        "push_p99_ms": p99_s * 1e3,
        "push_p999_ms": p999_s * 1e3,
        "problem": str(next(iter(failures if may_refuse else errors), "")),
    }


class Pusher:
    """Pushes to the members of one store, without retries.

    Attributes:
        sent, acknowledged: lines by tenant. A failed push may be stored all the same.
    """

    def __init__(self, nodes: Sequence[Store]) -> None:
        self._nodes = nodes
        self.sent: collections.Counter[str] = collections.Counter()
        self.acknowledged: collections.Counter[str] = collections.Counter()

    async def push_all(self, pushes: Iterable[Request], clients: int) -> list[Sent]:
        """Send pushes as fast as the store responds."""
        pushes = iter(pushes)

        async def client(connection: Connection) -> list[Sent]:
            return [await self._push(connection, p, time.monotonic()) for p in pushes]

        with connections_to(self._nodes, clients) as connections:
            return [*itertools.chain(*await asyncio.gather(*map(client, connections)))]

    async def push_paced(
        self,
        push_of: Callable[[int], Request],
        *,
        count: int,
        per_s: float,
        agents: int,
        seed: int,
    ) -> list[Sent]:
        """Send pushes at a fixed rate; a latency counts from when the push was due."""
        begin_s, sent = time.monotonic(), []
        # Agents are not synchronized, so some of their pushes come close together.
        offsets = np.random.default_rng(seed).uniform(0, min(agents, count), agents)

        async def agent(number: int, connection: Connection) -> None:
            for each in range(number, count, agents):
                due_s = begin_s + (each - number + offsets[number]) / per_s
                push = push_of(each)
                await asyncio.sleep(due_s - time.monotonic())
                sent.append(await self._push(connection, push, due_s))

        with connections_to(self._nodes, agents) as connections:
            await asyncio.gather(*itertools.starmap(agent, enumerate(connections)))
        return sent

    async def _push(self, connection: Connection, push: Request, due_s: float) -> Sent:
        self.sent[push.tenant] += push.lines
        try:
            await connection.send(push)
        except StatusError as error:
            return Sent(time.monotonic() - due_s, error)
        self.acknowledged[push.tenant] += push.lines
        return Sent(time.monotonic() - due_s, None)
