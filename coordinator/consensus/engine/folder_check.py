"""Ignores a member whose data folder is not the one that it had before; see `consensus.folder_ids`.

Such a member has forgotten its votes and its log. Each data folder has a random id, which its member sends as the first
message of each connection. Members of earlier releases send no id, and are accepted without this check.
"""

import logging
from collections.abc import Callable, Sequence
from functools import partial

from coordinator.consensus.codec import (
    FolderRefusal,
    Message,
    Payload,
    Send,
    folder_notice,
    read_folder_notice,
)
from coordinator.consensus.engine.durability import Durability
from coordinator.consensus.folder_ids import FolderIds

_log = logging.getLogger(__name__)


class FolderCheck:
    """Decides from the sender's folder id whether a message is handled, delayed or dropped."""

    def __init__(
        self,
        ids: FolderIds,
        durability: Durability,
        send: Send,
        deliver: Callable[[int, Sequence[Message]], None],
        name_of: Callable[[int], str],
    ) -> None:
        """`deliver` is called with a member and its delayed messages, once that member's folder id is on disk."""
        self._ids = ids
        self._durability = durability
        self._send = send
        self._deliver = deliver
        self._name_of = name_of
        self._unsaved: set[int] = set()
        """The members whose folder id has been received, but is not on disk yet."""
        self._waiting: dict[int, list[Message]] = {}
        """The delayed messages of the members in `_unsaved`.

        The lists stay short, because a member only sends a limited number of messages without getting a reply.
        """
        self._refused: set[int] = set()

    def note_connection(self, member: int, connected: bool) -> None:
        """Called before anything else is sent or received over a new connection, and when it is lost.

        The folder id is sent without a check for failure, because the send buffer of a new connection always has room
        for it.
        """
        self._waiting.pop(member, None)
        self._refused.discard(member)
        if connected:
            self._send(member, folder_notice(self._ids.own))

    def admits(self, member: int, message: Message) -> bool:
        """Whether a message may be handled now. If not, it is dropped, or delivered later."""
        if type(message) is Payload and (folder := read_folder_notice(message)) is not None:
            self._handle_notice(member, folder)
            return False
        if member in self._refused:
            return False
        waiting = self._waiting.get(member)
        if waiting is None:
            return True
        waiting.append(message)
        return False

    def _handle_notice(self, member: int, folder: int) -> None:
        known = self._ids.members.get(member)
        if known is None:
            # Store the id first. Votes and acknowledgements may only count if this member will still know the sender's
            # folder after a restart.
            self._ids.members[member] = folder
            self._unsaved.add(member)
            write = partial(self._ids.write, self._ids.encode())
            self._durability.write_file(write, partial(self._note_saved, member))
        elif known != folder:
            _log.warning(
                "member %s has lost its data: its data folder is not the one that it had before",
                self._name_of(member),
            )
            self._refused.add(member)
            self._send(member, FolderRefusal())
            return
        if member in self._unsaved:
            self._waiting[member] = []

    def _note_saved(self, member: int) -> None:
        self._unsaved.discard(member)
        self._deliver(member, self._waiting.pop(member, ()))
