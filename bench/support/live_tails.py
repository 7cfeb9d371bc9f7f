"""Follow the agents of `live.py` with tails, and measure how late their lines are."""

import asyncio
import contextlib
import itertools
import re
import statistics
import time
from collections.abc import AsyncIterator, Sequence
from urllib.parse import urlencode

from websockets.asyncio.client import ClientConnection, connect

from bench.support.stores import Store

LAST_LINES_S = 1.0
"""The wait for the lines of the last pushes."""

_TIMESTAMP = re.compile(rb'\["(\d{19})",')


@contextlib.asynccontextmanager
async def tailing(
    nodes: Sequence[Store], queries: Sequence[tuple[str, str]]
) -> AsyncIterator[dict[str, float]]:
    """Open a tail for each tenant and query; the dict is filled on exit.

    The lines of the first tail must have the time of their push as their timestamp.
    """
    lines, delays_ms, figures = [0] * len(queries), [], {}

    async def read(number: int, socket: ClientConnection) -> None:
        while True:
            times = _TIMESTAMP.findall(await socket.recv(decode=False))
            lines[number] += len(times)
            if not number:
                delays_ms.extend((time.time_ns() - int(t)) / 1e6 for t in times)

    async with contextlib.AsyncExitStack() as stack:
        tasks = []
        for node, (tenant, query) in zip(itertools.cycle(nodes), queries):
            params = urlencode({"query": query, "start": time.time_ns(), "limit": 1})
            url = f"{node.url.replace('http', 'ws', 1)}/loki/api/v1/tail?{params}"
            opening = connect(
                url,
                additional_headers={"X-Scope-OrgID": tenant},
                compression=None,  # as in Loki
                proxy=None,
            )
            socket = await stack.enter_async_context(opening)
            tasks.append(asyncio.create_task(read(len(tasks), socket)))
            stack.callback(tasks[-1].cancel)
        await asyncio.sleep(LAST_LINES_S)
        yield figures
        await asyncio.sleep(LAST_LINES_S)
        for task in filter(asyncio.Task.done, tasks):
            task.result()  # the store has ended a tail
    figures["tailed_lines"] = sum(lines)
    figures["silent_tails"] = lines.count(0)
    figures["line_delay_ms"] = statistics.median(delays_ms or [0.0])
    figures["line_delay_max_ms"] = max(delays_ms, default=0.0)
