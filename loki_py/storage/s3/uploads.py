"""Connections for uploads to S3, on which a timeout means silence. Does I/O.

boto3's own allow only the time to connect for each block that is sent. They also let
the kernel take megabytes at once, and on a slow line the time for the response ends
before those have left.
"""

import socket
from typing import Any

from botocore.httpsession import URLLib3Session
from botocore.utils import get_environ_proxies

from loki_py.base.system.linux import options_to_limit_unsent
from loki_py.base.time_units import NS_PER_S
from loki_py.config.storage_schema import S3Config
from loki_py.storage.s3.aws_clients import authorities_of

UNSENT_BYTES_MAX = 32 << 10
"""What the kernel takes beyond the bytes that are on their way."""


class UploadSender:
    """Sends the signed uploads of a client; `send` handles its `before-send` event."""

    def __init__(self, config: S3Config, client: Any) -> None:
        http = config.http
        silence_s = http.silence_ns_max / NS_PER_S
        proxies = client.meta.config.proxies
        if proxies is None:
            proxies = get_environ_proxies(client.meta.endpoint_url)
        self._session = URLLib3Session(
            verify=authorities_of(http) or False,
            proxies=proxies,
            timeout=(max(silence_s, http.connect_ns_max / NS_PER_S), silence_s),
            max_pool_connections=http.connections_max,
            socket_options=[
                (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
                *options_to_limit_unsent(UNSENT_BYTES_MAX),
                (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
            ],
        )

    def send(self, request: Any, **_: object) -> Any:
        return self._session.send(request)

    def close(self) -> None:
        self._session.close()
