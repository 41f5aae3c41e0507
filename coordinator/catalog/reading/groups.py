"""Groups of instances, such as those of a service or on a machine, and the values that readers derive from them."""

from bisect import bisect_left, insort
from collections.abc import Awaitable, Callable, Mapping
from functools import cached_property
from operator import attrgetter
from typing import Any, Literal

from coordinator.catalog.instances import Instance

By = Literal["service", "node", "machine", "trouble"]
"""The attributes of `Instance` by which readers can get the catalog grouped."""

_PLACE = attrgetter("create_revision", "id", "service")
"""The order of registration. It depends only on the keys, so it is the same on all members."""


class Group(tuple[Instance, ...]):
    """Some instances in order of registration, with the values that were derived from them.

    The catalog makes a new group when one of the instances changes, so derived values need no invalidation. A group
    keeps one value for each function, which bounds their memory by the size of the catalog.
    """

    @cached_property
    def identity(self) -> object:
        """A value that stands for this group in a cache, without keeping its instances in memory."""
        return object()

    @cached_property
    def _derived(self) -> dict[object, tuple[object, Any]]:
        return {}

    def derived[*Ts, T](self, derive: Callable[[Group, *Ts], T], *inputs: *Ts) -> T:
        """Returns `derive(self, *inputs)`, which must depend on nothing else, and must not refer to this group."""
        known = self._derived.get(derive)
        if known is None or known[0] != inputs:
            known = self._derived[derive] = inputs, derive(self, *inputs)
        return known[1]

    async def awaited[*Ts, T](
        self, derive: Callable[[Group, *Ts], Awaitable[T]], *inputs: *Ts
    ) -> T:
        """Like `derived`, for work that lets other tasks run."""
        known = self._derived.get(derive)
        if known is None or known[0] != inputs:
            known = self._derived[derive] = inputs, await derive(self, *inputs)
        return known[1]

    def among(self, services: frozenset[str]) -> Group:
        """Returns the instances that belong to these services."""
        own = self.derived(values_of, "service")
        return self if own <= services else self.derived(_among, own & services)


def values_of(group: Group, attribute: str) -> frozenset[str]:
    """Returns the distinct values of an attribute."""
    return frozenset(map(attrgetter(attribute), group))


def _among(group: Group, services: frozenset[str]) -> Group:
    return Group(each for each in group if each.service in services)


NOBODY = Group()


class Groups[K: bytes | str]:
    """The instances, grouped by one of their attributes. An instance with an empty value is in no group."""

    def __init__(self, attribute: str) -> None:
        self._key_of: Callable[[Instance], K] = attrgetter(attribute)
        self.members: dict[K, list[Instance]] = {}
        self._groups: dict[K, Group] = {}
        self._changed: set[K] = set()
        """The keys of `members` whose group is missing or outdated. A change of a large group thus copies nothing."""
        self._sorted = True

    def replace(self, old: Instance | None, new: Instance | None) -> None:
        """Removes one instance and adds another. Both are optional."""
        before, after = old and self._key_of(old), new and self._key_of(new)
        if old and before:
            members, place = self.members[before], _PLACE(old)
            position = bisect_left(members, place, key=_PLACE) if len(members) > 1 else 0
            self._changed.add(before)
            if before in self._groups:
                self._groups[before] = NOBODY
            if new and before == after and place == _PLACE(new):
                members[position] = new
                return
            del members[position]
            if not members:
                del self.members[before]
                self._groups.pop(before, None)
                self._changed.remove(before)
        if new and after:
            insort(self.members.setdefault(after, []), new, key=_PLACE)
            self._changed.add(after)

    def get(self, key: K) -> Group:
        """Returns a group, which is the same object until one of its instances changes."""
        if key in self._changed:
            self._changed.remove(key)
            self._sorted &= key in self._groups
            self._groups[key] = Group(self.members[key])
        return self._groups.get(key, NOBODY)

    def all(self) -> Mapping[K, Group]:
        """Returns all groups in ascending order of key. The caller must copy them before it lets other tasks run."""
        for key in [*self._changed]:
            self.get(key)
        if not self._sorted:
            self._groups, self._sorted = {k: self._groups[k] for k in sorted(self._groups)}, True
        return self._groups
