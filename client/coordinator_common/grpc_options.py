"""The options of gRPC connections to nodes."""

MESSAGE_SIZE_BYTES_MAX = 16 * 1024 * 1024

# With pings, a node that disappeared silently is noticed within seconds, also on idle connections. Each client has its
# own connections, so that it is not delayed by the back-off of another client.
CHANNEL_OPTIONS: tuple[tuple[str, int], ...] = (
    ("grpc.max_send_message_length", MESSAGE_SIZE_BYTES_MAX),
    ("grpc.max_receive_message_length", MESSAGE_SIZE_BYTES_MAX),
    ("grpc.keepalive_time_ms", 4_000),
    ("grpc.keepalive_timeout_ms", 3_000),
    # Current versions of gRPC wait a minute for the answer to a ping unless this is set, too.
    ("grpc.http2.ping_timeout_ms", 3_000),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
    # Use a fixed flow-control window, to limit how much a stream buffers for a slow reader. By default, grpcio lets the
    # window grow with the round-trip time.
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.lookahead_bytes", 4 * 1024 * 1024),
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 500),
    # In spite of its name, this is the timeout of one attempt to connect.
    ("grpc.min_reconnect_backoff_ms", 1_000),
    ("grpc.use_local_subchannel_pool", 1),
)

LEFT_CHANNELS_MAX = 4
"""How many old channels may stay open after reconnects, so their streams can finish. The oldest is closed first."""


def for_reconnect(
    options: tuple[tuple[str, int | str], ...], connect_s: float
) -> tuple[tuple[str, int | str], ...]:
    """Returns the options for a channel that replaces an earlier channel.

    The new channel has a connection timeout of `connect_s` seconds, and tries the addresses of a host name in random
    order.
    """
    changed: dict[str, int | str] = {
        "grpc.min_reconnect_backoff_ms": round(connect_s * 1000),
        "grpc.service_config": '{"loadBalancingConfig": [{"pick_first": {"shuffleAddressList": true}}]}',
    }
    return tuple((dict(options) | changed).items())
