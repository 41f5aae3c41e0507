"""Measures calls of etcd's API with one operation each, on etcd and Coordinator, with `grpc.aio`, h2load and grpc-go.

h2load (a C program of nghttp2) needs less CPU time than any Python client, so its results mainly depend on the
server. It does not know gRPC. So the number of its writes is compared with the state of the cluster afterwards.

h2load uses 4 connections. With "64 connections", each has one call at a time. With grpc-go, all callers share one
connection, and each call has a deadline. The echo is a call that does nothing.
"""

import asyncio
import re
import shutil
import sys
import tempfile
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path

from google.protobuf.wrappers_pb2 import BytesValue

from benchmarks.comparison.etcd_client import EtcdClient
from benchmarks.comparison.loops import VALUE, Step, closed_loop, gets, key_of, local_gets, puts
from benchmarks.comparison.report import Sample
from benchmarks.comparison.systems import System
from benchmarks.comparison.usage import cpu_s
from coordinator.gateways.etcd.pb import kv_pb2 as pb

H2LOAD = "h2load"
CONNECTIONS = 4
WARM_UP_S = 1.5
CONNECT_S, CONNECT_S_MAX = 0.4, 30.0
"""With more than `CONNECTIONS`, h2load runs so much longer for the handshakes. The time doubles until it suffices."""
_connect_s: dict[str, float] = {}
"""The time for handshakes that each endpoint has needed so far."""
END_S_MAX = 1.5
"""The time that h2load gets to end. It would call for ever on a connection whose handshake has outlasted the run."""
ECHO_SERVER = Path(__file__).parent / "echo_server.py"
GO_CALLERS = Path(__file__).parent / "go_callers.go"
ECHO_PATH = "coordinator.bench.Echo/Call"
PUT = "unary put, 64 callers, h2load"
PUT_CPU = "server CPU per unary put"
ECHO = "unary echo, 64 callers, h2load"
KEY = "/bench/0"
PREFIX_BYTES = 5
"""The size of the prefix that precedes every gRPC message."""
SLACK = 0.1
"""The allowed relative difference between the writes that h2load counts and the writes that were applied.

h2load sends some writes before and after the period that it counts.
"""

LOOPS: dict[str, tuple[int, Callable[[EtcdClient], Step]]] = {
    "unary put, 64 callers": (64, puts),
    "unary put, 256 callers": (256, puts),
    "unary linearizable get, 64 callers": (64, gets),
    "unary local get, 64 callers": (64, local_gets),
}
"""Number of callers and their operation, for each row that uses `grpc.aio`."""


_UNITS_S = {"us": 1e-6, "ms": 1e-3, "s": 1.0}


class SlowHandshakes(RuntimeError):
    """h2load's connections were not all open in time."""


@dataclass(frozen=True)
class Blast:
    """Calls that h2load or a Go program makes."""

    callers: int
    method: str
    request: bytes
    writes: bool = False
    connections: int = CONNECTIONS
    go: bool = False
    """Whether `GO_CALLERS` makes the calls, with its own requests and one connection."""


_PUT = pb.PutRequest(key=KEY.encode(), value=VALUE).SerializeToString()
_GET = pb.RangeRequest(key=KEY.encode()).SerializeToString()
_LOCAL_GET = pb.RangeRequest(key=KEY.encode(), serializable=True).SerializeToString()

BLASTS = {
    PUT: Blast(64, "Put", _PUT, writes=True),
    "unary put, 256 callers, h2load": Blast(256, "Put", _PUT, writes=True),
    "unary linearizable get, 64 callers, h2load": Blast(64, "Range", _GET),
    "unary local get, 64 callers, h2load": Blast(64, "Range", _LOCAL_GET),
    "unary put, 64 connections, h2load": Blast(64, "Put", _PUT, writes=True, connections=64),
    "unary linearizable get, 64 connections, h2load": Blast(64, "Range", _GET, connections=64),
    "unary put, 64 callers, grpc-go": Blast(64, "Put", _PUT, writes=True, go=True),
    "unary linearizable get, 64 callers, grpc-go": Blast(64, "Range", _GET, go=True),
}


def unary_rows() -> dict[str, str]:
    """Returns the unit of every row that can be measured on this machine."""
    rows = dict.fromkeys(LOOPS, "ops/s")
    rows |= {
        row: "ops/s" for row, blast in BLASTS.items() if shutil.which("go" if blast.go else H2LOAD)
    }
    if shutil.which(H2LOAD):
        rows |= {PUT_CPU: "us", ECHO: "ops/s"}
    return rows


async def run_unary(
    system: System, seconds: float, rows: list[str], *, warm: bool = False
) -> dict[str, Sample]:
    """Measures calls of etcd's API, sent to the leader. `warm` says that this was done on the cluster before."""
    await (await system.connect()).close()
    endpoint = system.etcd_endpoints[await system.find_leader()]
    client = EtcdClient(endpoint, system.user)
    try:
        await client.prepare([key_of(caller) for caller in range(1 if warm else 256)], VALUE)
        if not warm:
            await closed_loop(system, 64, WARM_UP_S, puts(client))
        found = {
            row: await measure_row(system, client, endpoint, row, seconds)
            for row in rows
            if row in LOOPS or row in BLASTS
        }
        if PUT in found:
            found[PUT_CPU] = Sample(found[PUT].cpu_us or 0.0)
        return found
    finally:
        await client.close()


async def measure_row(
    system: System, client: EtcdClient, endpoint: str, row: str, seconds: float
) -> Sample:
    """Measures a row of `LOOPS` or `BLASTS` on the member at `endpoint`, to which `client` is connected."""
    if row in LOOPS:
        callers, make = LOOPS[row]
        return await closed_loop(system, callers, seconds, make(client))
    count = partial(client.read_write_count, KEY)
    return await blast_once(system, count, endpoint, BLASTS[row], seconds, system.user.token)


async def blast_once(
    system: System,
    read_write_count: Callable[[], Awaitable[int]],
    endpoint: str,
    blast: Blast,
    seconds: float,
    token: str = "",
) -> Sample:
    """Measures calls of one method. Raises RuntimeError if a call fails.

    `read_write_count` returns the number of writes to `KEY`. `token` is the user's token, or empty for calls without a
    login.
    """
    while True:
        connect_s = _connect_s.get(endpoint, CONNECT_S)
        try:
            return await _blast(
                system, read_write_count, endpoint, blast, seconds, token, connect_s
            )
        except SlowHandshakes as error:
            if connect_s > CONNECT_S_MAX / 2:
                raise
            _connect_s[endpoint] = 2 * connect_s
            print(f"    {system.name}: {error}, so this turn is repeated", flush=True)


async def _blast(
    system: System,
    read_write_count: Callable[[], Awaitable[int]],
    endpoint: str,
    blast: Blast,
    seconds: float,
    token: str,
    connect_s: float,
) -> Sample:
    program = await asyncio.to_thread(_go_program) if blast.go else None
    before_count = await read_write_count()
    before = cpu_s(system.processes)
    path = f"etcdserverpb.KV/{blast.method}"
    scheme = "https" if system.user.tls else "http"
    if program is None:
        url = f"{scheme}://{endpoint}/{path}"
        done, length = await blast_with(
            url, blast.request, blast.callers, seconds, token, blast.connections, connect_s
        )
    else:
        done, length = await _call_from_go(program, system, endpoint, blast, seconds, token)
    cpu = cpu_s(system.processes) - before
    if blast.writes:
        written = await read_write_count() - before_count
        if abs(written - done) > SLACK * done + blast.callers:
            raise RuntimeError(f"the client made {done} puts, but {written} were applied")
    return Sample(done / length, cpu_us=cpu / done * 1e6)


@cache
def _go_program() -> str:
    """Builds `GO_CALLERS`, and returns the path of the program."""
    from tests.clients.packages import (
        go,
    )  # It imports pytest, which the client processes don't need.

    return go(GO_CALLERS)


async def _call_from_go(
    program: str, system: System, endpoint: str, blast: Blast, seconds: float, token: str
) -> tuple[int, int]:
    """Like `blast_with`, with the program of `GO_CALLERS`."""
    length = max(1, round(seconds))
    words = [
        program,
        f"-endpoint={endpoint}",
        f"-token={token}",
        f"-key={KEY}",
        f"-callers={blast.callers}",
        f"-for={length}s",
    ]
    if blast.writes:
        words.append(f"-put={len(VALUE)}")
    if system.user.tls:
        words.append(f"-ca={system.user.tls.ca_file}")
    child = await asyncio.create_subprocess_exec(
        *words, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    told = (await child.communicate())[0].decode()
    if child.returncode:
        raise RuntimeError(f"calls of the Go program failed:\n{told}")
    return int(told), length


async def blast_with(
    url: str,
    request: bytes,
    callers: int,
    seconds: float,
    token: str = "",
    connections: int = CONNECTIONS,
    connect_s: float = CONNECT_S,
) -> tuple[int, float]:
    """Runs h2load; returns the number of calls and their time at the steady rate. Raises RuntimeError if one fails."""
    length_s: float = max(1, round(seconds))
    lead_s = connect_s if connections > CONNECTIONS else 0
    with tempfile.TemporaryDirectory() as folder:
        body, log = Path(folder) / "request", Path(folder) / "log"
        body.write_bytes(b"\0" + len(request).to_bytes(4, "big") + request)
        words = [
            *(H2LOAD, "-t", "1", "-c", str(connections)),
            *("-m", str(callers // connections), "-D", f"{(length_s + lead_s) * 1e3:.0f}ms"),
            *([f"--log-file={log}"] if lead_s else ()),
            *("-d", str(body), "-H", "content-type: application/grpc", "-H", "te: trailers"),
            *(("-H", f"token: {token}") if token else ()),
            url,
        ]
        child = await asyncio.create_subprocess_exec(
            *words, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
        )
        try:
            async with asyncio.timeout(length_s + lead_s + END_S_MAX):
                told = (await child.communicate())[0].decode()
        except TimeoutError:
            child.kill()
            await child.wait()
            raise SlowHandshakes("h2load did not end") from None
        calls = log.read_text().splitlines() if log.exists() else []
    done = _figure(r"(\d+) succeeded", told)
    if lead_s and done == 0 and not _figure(r"(\d+) failed", told):
        raise SlowHandshakes("no call was answered")
    if done == 0 or _figure(r"(\d+) failed", told) or _figure(r"(\d+) errored", told):
        raise RuntimeError(f"calls of h2load failed:\n{told}")
    # h2load counts a gRPC error as a success, but the response of an error contains no message.
    if _figure(r"\((\d+)\) data", told) < done * PREFIX_BYTES:
        raise RuntimeError(f"some responses contain no message:\n{told}")
    return done, done / _steady_rate(calls, told, length_s, lead_s) if lead_s else length_s


def _steady_rate(calls: list[str], told: str, length_s: float, lead_s: float) -> float:
    """Returns the calls per second after the last handshake, from h2load's log and output."""
    found = re.search(r"time for connect: +\S+ +([\d.]+)(\w+)", told)
    assert found, told
    connected_s = float(found[1]) * _UNITS_S[found[2]]
    # Each line begins with the time at which the call was sent, in microseconds.
    sent_s = sorted(int(line.split()[0]) / 1e6 for line in calls)
    steady_s = min(lead_s + length_s - connected_s, sent_s[-1] - sent_s[0])
    if steady_s < length_s / 2:
        raise SlowHandshakes(f"the last handshake took {connected_s:.1f} s")
    return sum(time_s > sent_s[-1] - steady_s for time_s in sent_s) / steady_s


def _figure(pattern: str, told: str) -> int:
    found = re.search(pattern, told)
    if found is None:
        raise RuntimeError(f"unexpected output of h2load:\n{told}")
    return int(found[1])


async def measure_echo(host: str, seconds: float) -> Sample:
    """Measures a gRPC server alone, with 64 callers of a method that does nothing."""
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, str(ECHO_SERVER), host),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    assert child.stdin is not None and child.stdout is not None
    try:
        port = int(await child.stdout.readline())
        request = BytesValue(value=VALUE).SerializeToString()
        url = f"http://127.0.0.1:{port}/{ECHO_PATH}"
        await blast_with(url, request, 64, 1)
        before = cpu_s([child.pid])
        done, length = await blast_with(url, request, 64, seconds)
        return Sample(done / length, cpu_us=(cpu_s([child.pid]) - before) / done * 1e6)
    finally:
        child.stdin.close()
        await child.wait()
