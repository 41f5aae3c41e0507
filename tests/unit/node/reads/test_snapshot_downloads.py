"""Snapshot downloads and exports: their number is limited, and each reports its revision."""

import asyncio
import errno
import os
from collections.abc import Callable, Iterator
from functools import partial
from typing import IO

import pytest

from coordinator.errors import RequestError
from coordinator.settings.core import Limits
from coordinator.state.commands import Put, Write
from coordinator.state.frozen_state import FrozenState
from tests.support.bus import Bus


async def test_each_download_has_its_revision_and_is_closed() -> None:
    async with Bus("ab") as bus:
        node = bus.nodes[1]
        deadline = asyncio.get_running_loop().time() + 5
        for expected in (2, 3):
            await node.propose(Write(Put(b"k", b"")), deadline)
            async with node.save() as save:
                assert save.revision == expected
                assert save.file.index == node.consensus_status.applied_index
        assert [one.closed for one in bus.members[1].snapshots] == [True, True]


async def test_the_number_of_concurrent_downloads_is_limited() -> None:
    async with Bus("ab", Limits(snapshot_saves_max=1)) as bus:
        node = bus.nodes[1]
        async with node.save():
            with pytest.raises(RequestError) as raised:
                async with node.save():
                    pass
            assert raised.value.reason == "LIMIT_EXCEEDED"
        async with node.save() as save:
            assert save.revision == 1


async def test_an_export_is_consistent() -> None:
    async with Bus("a") as bus:
        node = bus.nodes[0]
        deadline = asyncio.get_running_loop().time() + 5
        await node.propose(Write(Put(b"a", b"1")), deadline)

        def steps(state: FrozenState, file: IO[bytes]) -> Iterator[Callable[[], object]]:
            for keys in state.keys_now():
                yield partial(file.write, b"".join(kv.value for kv in keys))

        async with node.export() as export:
            await node.propose(Write(Put(b"a", b"2")), deadline)
            assert await export.write(steps) == 1
            assert await export.read(10) == b"1" and await export.read(10) == b""


@pytest.mark.parametrize("free", [0, 1 << 50])
async def test_a_full_disk_refuses_exports(free: int) -> None:
    def full(state: FrozenState, file: IO[bytes]) -> Iterator[Callable[[], object]]:
        yield write

    def write() -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    bus = Bus("a")
    bus.disk_free_bytes[1] = free
    async with bus:
        with pytest.raises(RequestError) as caught:
            async with bus.nodes[0].export() as export:
                await export.write(full)
        assert caught.value.reason == "NO_SNAPSHOT"
