"""Steps of flags, TTL znodes and archived versions, and the check that the cluster ends none of their waits early."""

import asyncio
import contextlib
import json
from types import SimpleNamespace

from coordinator.access.user_node import UserNode
from coordinator.errors import RequestError
from coordinator.features.flags.reader import FlagReader
from coordinator.features.flags.rollouts import RolloutRunner
from coordinator.state.commands import Command, CreateZnode, MountZnodes, Put, Write, WriteZnodes
from coordinator.state.model import SYSTEM, Acl, Batch
from tests.simulation.client import Caller, Unanswered, Unreached
from tests.simulation.hosts import Hosts
from tests.simulation.oracle import ObservedNode
from tests.simulation.writers import REQUEST_S, propose

FLAG, ZNODE, DOCUMENT = b"/flags/timed", b"/zk/timed", b"/config/timed/a"
ROUNDS = 4
"""So few that the document never loses a version for its size."""


class Timers:
    """A step and a TTL last as long as the archive keeps a version."""

    def __init__(self, hosts: Hosts) -> None:
        self._hosts = hosts
        self._wait_ms = hosts.profile.timing.archive_age_ms_min
        self._written_at: dict[int, float] = {}
        self._archived: set[int] = set()
        self.waited: list[tuple[str, float]] = []
        """What has happened, and after how many seconds."""

    def enable(self) -> None:
        """Has processes take steps from their next start on, and observes the log."""
        self._hosts.on_start = _take_steps
        self._hosts.oracle.on_entry = self._observe

    def commands(self, number: int) -> list[Command]:
        """Returns writes that begin a wait of each kind."""
        rollout = {"variant": "on", "steps": [{"percent": 100, "after_s": self._wait_ms / 1000}]}
        flag = json.dumps({"variants": {"on": True}, "rollout": rollout}).encode()
        acl = (Acl(31, "world", "anyone"),)
        return [
            MountZnodes(b"/zk"),
            WriteZnodes((CreateZnode(b"/timed%d" % number, b"", acl, 5, self._wait_ms),)),
            Write(Put(b"%s%d" % (FLAG, number), flag)),
            *[Write(Put(DOCUMENT, b""))] * (1 if number else 4),
        ]

    async def run(self, caller: Caller) -> None:
        """Begins waits now and then."""
        for number in range(ROUNDS):
            await caller.pause(1.0)
            for command in self.commands(number):
                with contextlib.suppress(Unreached, Unanswered, RequestError):
                    await caller.call(lambda node, each=command: propose(node, each), REQUEST_S)

    def _observe(self, batches: list[Batch]) -> None:
        now, ended = self._hosts.loop.now, []
        for batch in batches:
            self._written_at[batch.revision] = now
            for event in batch.events:
                if event.prev is not None and event.key.startswith((FLAG, ZNODE)):
                    ended.append(("TTL" if event.kv is None else "step", event.prev.mod_revision))
        versions = self._hosts.oracle.machine.archive.versions.get(DOCUMENT) or ()
        before, self._archived = self._archived, {each.end_revision for each in versions}
        ended += [("trimming", revision) for revision in sorted(before - self._archived)]
        self.waited += [(what, now - self._written_at[revision]) for what, revision in ended]

    def check(self) -> list[str]:
        """Checks that no wait was too short, unless monotonic clocks have jumped."""
        profile = self._hosts.profile
        least_s = 0 if profile.jumps else self._wait_ms / 1000 * (1 - profile.drift)
        return [
            f"a {what} came after {waited_s:.3f} s instead of {self._wait_ms / 1000} s"
            for what, waited_s in self.waited
            if waited_s < least_s
        ]


def _take_steps(node: ObservedNode) -> None:
    """No rollout has a gate, so there is no catalog to follow."""
    runner = RolloutRunner(UserNode(node, SYSTEM), SimpleNamespace(ready=True), FlagReader(node))
    for work in runner._follow_flags, runner._act:
        asyncio.get_running_loop().create_task(work())
