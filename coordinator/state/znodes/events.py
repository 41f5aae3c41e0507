"""The events that ZooKeeper's watches get for a revision.

Usually they follow from the changes of keys, one step for each, below a parent with the open ACL. Otherwise the batch
names its steps (`ZnodeBatch`).
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from typing import NamedTuple, Protocol

from coordinator.state.model import Acl, Event, ZnodeStep


class EventType(enum.IntEnum):
    """The numbers are those of ZooKeeper's protocol."""

    CREATED = 1
    DELETED = 2
    DATA_CHANGED = 3
    CHILDREN_CHANGED = 4


class ZnodeEvent(NamedTuple):
    """An event, for watchers whom the ACL allows to read the znode."""

    type: EventType
    path: bytes
    acl: tuple[Acl, ...]


class Changes(Protocol):
    """A revision, or at least its changes of znodes."""

    @property
    def events(self) -> tuple[Event, ...]: ...

    @property
    def znode_steps(self) -> tuple[ZnodeStep, ...] | None: ...


def usual_steps(events: Iterable[Event]) -> list[ZnodeStep]:
    """Returns the steps that follow from changes of the keys of znodes."""
    steps = []
    for event in events:
        kv = event.kv
        if kv is None:
            kv, type = event.prev, EventType.DELETED
        else:
            type = EventType.CREATED if event.prev is None else EventType.DATA_CHANGED
        acl = () if kv is None or kv.znode is None else kv.znode.acl
        steps.append(ZnodeStep(type, event.key, acl))
    return steps
