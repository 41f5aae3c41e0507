"""A run of a check returns why it failed, and does not raise."""

import asyncio
import errno
import socket
import threading

import pytest

from coordinator.checks.probes import NOTE_SIZE_MAX, Forbidden, NotRun, Unreached, one_line
from coordinator.net.outbound.resolver import Address
from tests.support.clocks import freeze
from tests.support.loopback import need_addresses
from tests.unit.checks.probing import probe, prober
from tests.unit.checks.stage import target


async def test_tcp() -> None:
    async with prober() as made, target() as aim:
        assert await probe(made, aim.port, kind="tcp") is None
        await aim.shut()
        refused = f"127.0.0.1:{aim.port}: Connection refused"
        assert await probe(made, aim.port, kind="tcp") == refused
        assert "no address" in str(await probe(made, 1, kind="tcp", host="nobody.invalid"))
        assert aim.asked == 1


@pytest.mark.parametrize("kind", ["http", "grpc"])
async def test_a_silent_target_times_out(kind: str) -> None:
    async with prober() as made, target(silent=True) as aim:
        wrong = await probe(made, aim.port, kind=kind, timeout_ms=50)
        assert wrong == "no answer within 0.05 s" and aim.asked == 1


@pytest.mark.parametrize("silent", [True, False], ids=["hangs", "closes"])
@pytest.mark.parametrize(
    "check",
    [
        {"kind": "http"},
        {"kind": "http", "method": "POST"},
        {"kind": "http", "tls": True},
        {"kind": "http", "tls": True, "server_name": "localhost"},
        {"kind": "tcp", "tls": True},
    ],
    ids=str,
)
async def test_other_members_repeat_only_a_probe_that_did_not_connect(check, silent) -> None:
    async with prober() as made, target(silent) as aim:
        wrong = await probe(made, aim.port, timeout_ms=50, **check)
        assert wrong and not isinstance(wrong, Unreached)
        await aim.shut()
        assert isinstance(await probe(made, aim.port, **check), Unreached)


async def test_all_addresses_of_a_host_are_tried(monkeypatch: pytest.MonkeyPatch) -> None:
    need_addresses("127.0.0.2")

    def look_up(host: str, port: int) -> list[Address]:
        places = [(socket.AF_INET, "127.0.0.2"), (socket.AF_INET, "127.0.0.1")]
        return [Address(family, host, port) for family, host in places]

    monkeypatch.setattr("coordinator_common.names.look_up", look_up)
    async with prober() as made, target() as aim:
        assert await probe(made, aim.port, kind="tcp", host="two.example") is None
        await aim.shut()
        wrong = await probe(made, aim.port, kind="tcp", host="two.example")
        assert wrong is not None and wrong.startswith("127.0.0.1:")


@pytest.mark.parametrize("kind", ["tcp", "http", "grpc"])
async def test_only_allowed_networks_are_connected_to(kind: str) -> None:
    async with prober(("10.0.0.0/8",)) as made, target() as aim:
        wrong = await probe(made, aim.port, kind=kind)
        assert (
            isinstance(wrong, Forbidden) and "outside of the networks" in wrong and aim.asked == 0
        )


@pytest.mark.parametrize("kind", ["tcp", "http"])
async def test_a_lack_of_resources_is_no_failure(
    monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    async with prober() as made, target() as aim:

        async def lack(*_: object, **__: object) -> None:
            raise OSError(errno.EMFILE, "too many")

        loop = asyncio.get_running_loop()
        monkeypatch.setattr(loop, "sock_connect", lack)
        with pytest.raises(NotRun, match="Too many open files"):
            await probe(made, aim.port, kind=kind)


async def test_a_timeout_while_the_node_hung_is_no_failure() -> None:
    async with prober() as made, target(silent=True) as aim:
        running = asyncio.create_task(probe(made, aim.port, kind="http", timeout_ms=50))
        while not aim.asked:
            await asyncio.sleep(0)
        freeze(0.6)
        with pytest.raises(NotRun, match="this node hung"):
            await running


async def test_a_name_that_was_not_looked_up_is_no_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    answer = threading.Event()

    def look_up(host: str, port: int) -> list[Address]:
        answer.wait(10)
        raise socket.gaierror(socket.EAI_AGAIN, "no name server answers")

    monkeypatch.setattr("coordinator_common.names.look_up", look_up)
    monkeypatch.setattr("coordinator_common.names.LOOKUPS_MAX", 1)
    async with prober() as made:
        with pytest.raises(NotRun, match="the lookup timed out"):
            await probe(made, 80, kind="tcp", host="slow.example", timeout_ms=20)
        with pytest.raises(NotRun, match="too many other look-ups"):
            await probe(made, 80, kind="tcp", host="fast.example", timeout_ms=20)
        answer.set()
        assert "no address" in str(await probe(made, 80, kind="tcp", host="fast.example"))


async def test_an_unexpected_exception_is_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_: object) -> None:
        raise RuntimeError("x" * 1000)

    monkeypatch.setattr("coordinator.checks.probes.probe_tcp", fail)
    async with prober() as made:
        wrong = await probe(made, 1, kind="tcp")
        assert wrong is not None and wrong.startswith("the check could not be run")
        assert len(wrong) == NOTE_SIZE_MAX


def test_notes_are_one_printable_line() -> None:
    assert one_line("a\r\n  b\x00\udc80c ü") == "a b??c ü"
    assert len(one_line("x" * 1000)) == NOTE_SIZE_MAX
