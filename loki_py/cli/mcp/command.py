"""The command `mcp`."""

from typing import Annotated

from loki_py.base.system.extras import require_extra
from loki_py.cli.connection import Connection
from loki_py.cli.options import option


def mcp(
    *,
    ui_url: Annotated[
        str, option("Address of the web UI in links. Default: --addr.")
    ] = "",
    connection: Connection,
) -> None:
    """Serve read-only tools to an assistant: MCP on standard input and output."""
    require_extra("mcp", "mcp", needed_by="loki-py mcp")
    from loki_py.cli.mcp.server import serve  # noqa: PLC0415  # needs the extra

    serve(connection.client(retries_max=1), ui_url)
