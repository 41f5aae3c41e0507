"""Runs `traffic.py`, a program that detects whether any operation of a client fails."""

import asyncio
import json
import os
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

from tests.faults import traffic

TIMEOUT_S = 30.0


@asynccontextmanager
async def client_program(
    name: str,
    endpoints: Sequence[str],
    failures: list[str],
    environment: Mapping[str, str] = os.environ,
    *,
    inside: Sequence[str] = (),
    source: Path | None = None,
    python: str = sys.executable,
) -> AsyncIterator[None]:
    """Runs the program during the block, and then appends its failures to `failures`.

    `inside` is a command prefix that makes the program run in a network namespace. If `source` is given, the program
    must have imported the client library of the source tree in that folder.
    """
    program = await asyncio.create_subprocess_exec(
        *(*inside, python, "-P", traffic.__file__, name, ",".join(endpoints)),
        env=environment,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    assert program.stdin is not None and program.stdout is not None
    try:
        async with asyncio.timeout(TIMEOUT_S):
            assert await program.stdout.readline() == b"begun\n"
        yield
        program.stdin.close()
        async with asyncio.timeout(2 * TIMEOUT_S):
            report = json.loads(await program.stdout.readline())
        print(f"{name}: {report['writes']} writes, {report['reads']} reads", flush=True)
        failures += [f"{name}: {failure}" for failure in report["failures"]]
        assert report["writes"] and report["reads"]
        if source is not None:
            assert Path(report["library"]).is_relative_to(source / "client"), report["library"]
    finally:
        if program.returncode is None:
            program.kill()
        await program.wait()
