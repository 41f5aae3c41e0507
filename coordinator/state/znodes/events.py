"""The events that ZooKeeper's watches get for a revision.

A *step* (`ZnodeStep`) is one creation, deletion or data change of a znode. Usually the steps can be derived from the
changes of keys: there is one step for each changed key, provided that the znode's parent has the open ACL, which allows
everyone everything. In all other cases the record of the revision lists its steps explicitly (`ZnodeBatch`).
"""

import enum
from collections.abc import Iterable
from typing import NamedTuple, Protocol

from coordinator.state.model import Acl, Event, ZnodeStep


class EventType(enum.IntEnum):
    """The type of a watch event. The numbers match ZooKeeper's protocol."""

    CREATED = 1
    DELETED = 2
    DATA_CHANGED = 3
    CHILDREN_CHANGED = 4


class ZnodeEvent(NamedTuple):
    """A watch event. A watcher receives it only if `acl` allows that watcher to read the znode."""

    type: EventType
    path: bytes
    acl: tuple[Acl, ...]


class Changes(Protocol):
    """The changes of one revision. Changes of keys that are not znodes may be left out."""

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
