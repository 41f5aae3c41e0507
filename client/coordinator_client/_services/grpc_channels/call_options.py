"""The options of one call."""

import time
from typing import Any

import grpc


class CallOptions:
    """The options that the program passes with one gRPC call. The timeout starts when this object is created."""

    def __init__(
        self,
        timeout: float | None = None,
        metadata: Any = None,
        credentials: grpc.CallCredentials | None = None,
        wait_for_ready: bool | None = None,
        compression: grpc.Compression | None = None,
    ) -> None:
        self.deadline_s = None if timeout is None else time.monotonic() + timeout
        self.metadata = metadata
        self.credentials = credentials
        self.wait_for_ready = wait_for_ready
        self.compression = compression

    def arguments(self) -> dict[str, Any]:
        """Returns the arguments for the real call, which is made on the gRPC channel to the chosen instance.

        `wait_for_ready` is always False, because the call has already waited until an instance was connected. If that
        connection is lost just now, the call should fail at once, so that another instance gets it.
        """
        remaining_s = None if self.deadline_s is None else self.deadline_s - time.monotonic()
        return {
            "timeout": remaining_s,
            "metadata": self.metadata,
            "credentials": self.credentials,
            "wait_for_ready": False,
            "compression": self.compression,
        }

    def key(self, name: str | None) -> str | bytes:
        """Returns the key for ConsistentHash: the value of the metadata entry `name`; empty if there is none."""
        for key, value in (self.metadata or ()) if name is not None else ():
            if key == name:
                return value if isinstance(value, bytes) else str(value)
        return b""
