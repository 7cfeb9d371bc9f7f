"""End an upload once it is silent, however long it takes while it moves. Blocking.

obstore reports no progress, and its read timeout includes the time to send a request.
So the progress is taken from the kernel's queues of the process's connections. They do
not say which upload they belong to: one that hangs ends once the others have.
"""

import asyncio
from collections.abc import Awaitable, Callable

from loki_py.base.system.linux import unsent_bytes

CHECKS = 4
"""The queues are compared this often within the time that an upload may be silent."""

QUEUE_BYTES_MIN = 16 << 10
"""A shorter queue is not that of an upload on a slow line."""


def run_upload[T](start: Callable[[], Awaitable[T]], silence_s: float) -> T:
    """Run an upload; where the system shows no queues, wait until it ends by itself.

    Raises: TimeoutError; any error of the upload.
    """
    return asyncio.run(_watched(start, silence_s))


async def _watched[T](start: Callable[[], Awaitable[T]], silence_s: float) -> T:
    upload = asyncio.ensure_future(start())
    before: dict[str, int] | None = {}
    silent_checks = 0
    while silent_checks < CHECKS:
        if (await asyncio.wait([upload], timeout=silence_s / CHECKS))[0]:
            return upload.result()
        queues = _long_queues()
        silent_checks = 0 if queues is None or queues != before else silent_checks + 1
        before = queues
    upload.cancel()
    raise TimeoutError(f"timed out after {silence_s:g} s without progress")


def _long_queues() -> dict[str, int] | None:
    if (queues := unsent_bytes()) is None:
        return None
    return {name: size for name, size in queues.items() if size >= QUEUE_BYTES_MIN}
