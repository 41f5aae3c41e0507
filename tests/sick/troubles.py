"""The troubles that tests inflict on a node. Each lasts for the block of its context manager `strike`."""

import asyncio
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from functools import partial

from coordinator.tools.localcluster import launch
from tests.faults.fleet import Fleet


@dataclass(frozen=True)
class Trouble:
    strike: Callable[[Fleet, int], AbstractAsyncContextManager[None]]
    cause: str
    """The cause that the doctor should report, or an empty string if nothing is wrong afterwards."""
    ends_sessions: bool = True
    """Whether the sessions of the node's clients end, so that others get their locks."""
    leaderless: bool = False
    """Whether the node sees no leader, and so can't know that the other members continue without it."""
    hears: bool = False
    """Whether the node may still learn from the next leader that it is behind, and then stop serving its last state."""


@asynccontextmanager
async def disk(trouble: str, fleet: Fleet, number: int) -> AsyncIterator[None]:
    with fleet.sick_disk(number, trouble):
        yield


@asynccontextmanager
async def cut_off(
    fleet: Fleet, number: int, *, deaf: bool = True, mute: bool = True
) -> AsyncIterator[None]:
    others = [other for other in fleet.numbers if other != number]
    fleet.links.stall([(other, number) for other in others] * deaf)
    fleet.links.stall([(number, other) for other in others] * mute)
    try:
        yield
    finally:
        fleet.links.heal()


@asynccontextmanager
async def starved(fleet: Fleet, number: int) -> AsyncIterator[None]:
    starving = asyncio.create_task(fleet.starve(number))
    try:
        yield
    finally:
        starving.cancel()
        await asyncio.wait([starving])


@asynccontextmanager
async def restored(fleet: Fleet, number: int) -> AsyncIterator[None]:
    """Restores all nodes from the file `backup` in the fleet's folder."""

    async def restore(number: int) -> None:
        node = fleet.nodes[number - 1]
        shutil.rmtree(node.data_dir)
        wanted = ("--name=", "--data-dir=", "--cluster=", "--cluster-token=", "--peer-address=")
        command = await asyncio.create_subprocess_exec(
            *launch.server_command(),
            "restore",
            fleet.folder / "backup",
            *(each for each in fleet.arguments(number) if each.startswith(wanted)),
            stdout=asyncio.subprocess.DEVNULL,
        )
        assert await command.wait() == 0

    await fleet.kill(*fleet.numbers)
    await asyncio.gather(*map(restore, fleet.numbers))
    await fleet.start()
    await fleet.wait_leader()
    yield


TROUBLES = {
    "disk-hangs": Trouble(partial(disk, "hangs"), "hangs"),
    "disk-slow": Trouble(partial(disk, "slow"), "is slow", ends_sessions=False),
    "disk-low": Trouble(partial(disk, "low"), "nearly full"),
    "cut-off": Trouble(cut_off, "cut off", leaderless=True),
    "deaf": Trouble(partial(cut_off, mute=False), "cut off", leaderless=True),
    "mute": Trouble(partial(cut_off, deaf=False), "cut off", leaderless=True, hears=True),
    "starved": Trouble(starved, "too little CPU time", ends_sessions=False),
    "restored": Trouble(restored, ""),
}
