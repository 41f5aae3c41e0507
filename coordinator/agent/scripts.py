"""Runs the commands of script checks and of watches."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Mapping, Sequence

OUTPUT_SIZE_BYTES_MAX = 4096


class _Script(asyncio.SubprocessProtocol):
    def __init__(self) -> None:
        self.output = b""
        self.exited = asyncio.Event()
        self.done = asyncio.Event()

    def pipe_data_received(self, fd: int, data: bytes | str) -> None:
        assert isinstance(data, bytes)
        self.output = (self.output + data)[-OUTPUT_SIZE_BYTES_MAX:]

    def process_exited(self) -> None:
        self.exited.set()

    def connection_lost(self, exc: Exception | None) -> None:
        self.done.set()


async def run(
    command: Sequence[str], given: bytes = b"", variables: Mapping[str, str] = {}
) -> tuple[int | None, str]:
    """Runs a command, and returns its exit code and the end of its output. The code is None if it can't start.

    If this coroutine is cancelled, the command's whole process group is killed.
    """
    environment = {name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"}
    try:
        process, script = await asyncio.get_running_loop().subprocess_exec(
            _Script,
            *command,
            stderr=asyncio.subprocess.STDOUT,
            env={**environment, **variables},
            start_new_session=True,
        )
    except (OSError, ValueError) as error:
        return None, str(error)
    try:
        pipe = process.get_pipe_transport(0)
        assert isinstance(pipe, asyncio.WriteTransport)
        pipe.write(given)
        pipe.close()
        await script.done.wait()
    except asyncio.CancelledError:
        with contextlib.suppress(OSError):
            os.killpg(process.get_pid(), signal.SIGKILL)
            await script.exited.wait()
        raise
    finally:
        with contextlib.suppress(OSError):
            process.close()
    return process.get_returncode(), script.output.decode(errors="replace")
