"""Runs in the guest: executes each script that arrives on the virtual serial port, and answers with its result."""

import contextlib
import json
import os
import signal
import subprocess
import tempfile

PORT = "/dev/virtio-ports/agent"


def run(script: str, timeout_s: float) -> tuple[int, str, str]:
    with tempfile.TemporaryFile("w+") as output, tempfile.TemporaryFile("w+") as errors:
        process = subprocess.Popen(
            ["bash", "-euo", "pipefail", "-c", script],
            cwd="/root",
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=errors,
            start_new_session=True,
        )
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(timeout_s)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        output.seek(0)
        errors.seek(0)
        return process.wait(), output.read(), errors.read()


def main() -> None:
    port = os.open(PORT, os.O_RDWR)
    with open(port) as requests, open(port, "w", closefd=False) as replies:
        print("ready", file=replies, flush=True)
        for line in requests:
            print(json.dumps(run(*json.loads(line))), file=replies, flush=True)


if __name__ == "__main__":
    main()
