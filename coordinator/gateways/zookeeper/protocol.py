"""The operation codes, error codes and other constants of ZooKeeper's client protocol."""

import enum

from coordinator.limit_log import Excess

COMPATIBLE_VERSION = "3.9.0"
"""The release of ZooKeeper whose protocol is served; clients choose features by it."""

EVENT_XID = -1
"""The xid that marks a watch event. A reply has the xid (sequence number) of its request in the same field."""
PASSWORD_SIZE_BYTES = 16
IMPORT_SCHEME = "coordinator-import"
"""The scheme that `import-zookeeper` sends in an `addauth` request, to ask for the right to bypass all ACLs."""
RESTORED_TIME_MS_MAX = (1 << 62) - 1
RESTORE_EXTRA_BYTES = 4096
"""The number of bytes by which a super user's request may exceed the size limit.

This lets an import restore a znode of the largest size together with its ACL, versions and times.
"""


class Op(enum.IntEnum):
    """The kinds of requests."""

    CLOSE_SESSION = -11
    CREATE = 1
    DELETE = 2
    EXISTS = 3
    GET_DATA = 4
    SET_DATA = 5
    GET_ACL = 6
    SET_ACL = 7
    GET_CHILDREN = 8
    SYNC = 9
    PING = 11
    GET_CHILDREN2 = 12
    CHECK = 13
    MULTI = 14
    CREATE2 = 15
    RECONFIG = 16
    CHECK_WATCHES = 17
    REMOVE_WATCHES = 18
    CREATE_CONTAINER = 19
    CREATE_TTL = 21
    MULTI_READ = 22
    AUTH = 100
    SET_WATCHES = 101
    SASL = 102
    GET_EPHEMERALS = 103
    GET_ALL_CHILDREN_NUMBER = 104
    SET_WATCHES2 = 105
    ADD_WATCH = 106
    WHO_AM_I = 107
    # These requests are Coordinator's extensions, for `import-zookeeper`.
    RESTORE = 20_001
    LIMITS = 20_002


class Error(enum.IntEnum):
    """The error codes that a reply can carry."""

    OK = 0
    SYSTEM_ERROR = -1
    RUNTIME_INCONSISTENCY = -2
    MARSHALLING_ERROR = -5
    UNIMPLEMENTED = -6
    BAD_ARGUMENTS = -8
    NEW_CONFIG_NO_QUORUM = -13
    RECONFIG_IN_PROGRESS = -14
    NO_NODE = -101
    NO_AUTH = -102
    BAD_VERSION = -103
    NO_CHILDREN_FOR_EPHEMERALS = -108
    NODE_EXISTS = -110
    NOT_EMPTY = -111
    SESSION_EXPIRED = -112
    INVALID_ACL = -114
    AUTH_FAILED = -115
    SESSION_MOVED = -118
    NOT_READ_ONLY = -119
    NO_WATCHER = -121
    RECONFIG_DISABLED = -123
    QUOTA_EXCEEDED = -125


class ProtocolError(Exception):
    """A client has sent bytes that violate the protocol."""


class FrameTooLarge(ProtocolError):
    """The length prefix of a client's frame exceeds the size limit."""

    def __init__(self, size: int) -> None:
        super().__init__(f"a frame has the length {size}")
        self.size = size


class Refusal(Exception):
    """Raised to answer a request with one of ZooKeeper's error codes."""

    def __init__(self, code: int, excess: Excess | None = None) -> None:
        """`excess` describes the exceeded limit, if a limit is the reason for the refusal."""
        self.code = code
        self.excess = excess
