"""Names and channel options that both ends of a call use."""

CALLS_VERSION = 6
"""The version of this protocol, which a ring entry advertises."""

SERVICE = f"loki_py.v{CALLS_VERSION}.Ingester"
"""A process cannot serve the calls of another version, because their name differs."""

CALL_STREAM = "Calls"
"""The method that carries the calls of other methods; see `call_streams`."""

HEALTH_SERVICE = "grpc.health.v1.Health"
ERROR_KEY = "loki-py-error-bin"
"""The key of the trailing metadata that holds a `Rejection`, as JSON."""

CALLEE_KEY = "loki-py-callee"
"""The metadata key for the callee's identity, as the caller found it in the ring."""

MEMBER_KEY = "loki-py-member"
"""The metadata key for `member_proof_of`; sent if tokens are on."""

PROBE_KEY = "loki-py-probe"
"""The metadata key for the address that a probe was sent to."""

PLACEMENT_KEY = "loki-py-placement"
"""The metadata key for the `Placement` of a push, as JSON."""

RING_KEY = "loki-py-ring"
"""The metadata key for the version of the holder keys that a read relies on; see
`holders.stamps`."""

KEEPALIVE_MS = 10_000
KEEPALIVE_TIMEOUT_MS = 5_000
RECONNECT_MS_MIN = 100
RECONNECT_MS_MAX = 2_000
CONNECT_MS_MAX = 5_000
"""The timeout of one connection attempt. It is generous because a peer that just
started is busy, and after a timeout every call fails until the next attempt."""

FRAME_BYTES_MAX = 4 << 20
"""HTTP/2's frame size; with the default of 16 KiB, framing costs more than the data."""

WINDOW_BYTES = 4 << 20
"""HTTP/2's flow control window for each call.

By default gRPC adapts it with pings. On a connection with a few messages a second that
adds a ping and its acknowledgement to nearly every message.
"""

METADATA_OPTION = "grpc.max_metadata_size", 64 << 10
"""For ports that clients use. gRPC's default of 8 KiB refuses large tokens at
random."""

type Options = list[tuple[str, int | str]]


def method_of(name: str) -> str:
    return f"/{SERVICE}/{name}"


def host_port(host: str, port: int) -> str:
    """Return an address, with brackets around IPv6; an empty host is every address."""
    bare = host.strip("[]") or "::"
    return f"[{bare}]:{port}" if ":" in bare else f"{bare}:{port}"


def _shared_options(message_bytes_max: int) -> Options:
    return [
        ("grpc.max_send_message_length", message_bytes_max),
        ("grpc.max_receive_message_length", message_bytes_max),
        ("grpc.keepalive_permit_without_calls", 1),
        ("grpc.http2.bdp_probe", 0),
        ("grpc.http2.lookahead_bytes", WINDOW_BYTES),
        ("grpc.http2.max_frame_size", FRAME_BYTES_MAX),
    ]


def client_options(message_bytes_max: int) -> Options:
    """Return the options of a channel: it notices dead peers and reconnects."""
    return [
        *_shared_options(message_bytes_max),
        ("grpc.keepalive_time_ms", KEEPALIVE_MS),
        ("grpc.keepalive_timeout_ms", KEEPALIVE_TIMEOUT_MS),
        # Newer gRPC releases use this option instead, with a default of one minute.
        ("grpc.http2.ping_timeout_ms", KEEPALIVE_TIMEOUT_MS),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.initial_reconnect_backoff_ms", RECONNECT_MS_MIN),
        # Despite its name, this option is also the timeout of one connection attempt.
        ("grpc.min_reconnect_backoff_ms", CONNECT_MS_MAX),
        ("grpc.max_reconnect_backoff_ms", RECONNECT_MS_MAX),
        # An instance that reuses a former instance's address needs a new connection.
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.enable_http_proxy", 0),
    ]


def server_options(message_bytes_max: int) -> Options:
    """Return the options of a server: it allows pings and does not share its port."""
    return [
        *_shared_options(message_bytes_max),
        ("grpc.so_reuseport", 0),
        METADATA_OPTION,
        ("grpc.http2.min_recv_ping_interval_without_data_ms", KEEPALIVE_MS // 2),
        ("grpc.http2.max_ping_strikes", 0),
    ]
