"""Tell the health check of a container whether the process is ready.

The check gets none of the server's arguments, and has no client certificate. So it
cannot rely on `/ready`, and reads the same fact from a socket at a known address.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager

from loki_py.base.runtime.lifecycle import ReadinessCheck
from loki_py.base.runtime.logs import logger_of
from loki_py.base.system.image import READY, health_address, image_folders

_log = logger_of("server")


@asynccontextmanager
async def health_socket(reason_not_ready: ReadinessCheck) -> AsyncIterator[None]:
    """In the image, respond to `loki-py health` while the block runs."""

    def respond(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        reason = reason_not_ready()
        writer.write(reason.encode() if reason else READY)
        writer.close()

    with ExitStack() as stack:
        if image_folders():
            try:
                server = await asyncio.start_unix_server(respond, health_address())
                stack.callback(server.close)
            except OSError as error:  # such as a second server in the container
                _log.warning("no socket for the health check", reason=str(error))
        yield
