"""Maps between the permissions of a role and purposes (permission presets such as `--locks`; see `purposes.py`).

`coordctl` and the nodes use this module to find the purposes that a role has, and the permissions to grant or revoke
for a purpose. Only permissions for one key or for a prefix can be parts of a purpose. Functions raise InvalidArgument
if a name is invalid.
"""

import contextlib
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from coordinator_client.errors import InvalidArgument
from coordinator_common.purposes import (
    CONFIG,
    PURPOSES,
    READ,
    READ_WRITE,
    WRITE,
    Keys,
    Layout,
    Purpose,
    both,
)

CONFIGURATION = b"/config/"
"""The usual prefix of configuration keys. Only permissions below it are recognised as the `--config` preset."""

Held = Mapping[Keys, str]
"""A role's permissions, as a map from each key range to the access that is granted (read, write or both)."""


class Covered(NamedTuple):
    """A purpose (permission preset) for which a role has all the permissions."""

    purpose: Purpose
    name: str
    parts: Held


def recognise(held: Held, layout: Layout) -> Iterator[Covered | None]:
    """Yields each purpose whose permissions are all included in `held`.

    It also yields None each time that it tries a permission against a purpose and finds no match. At each None, the
    caller can pause a long search and run other tasks.
    """
    left = dict(held)
    for purpose in PURPOSES:
        lacking = set[str]()
        for keys in list(left):
            if keys in left and (purpose is not CONFIG or keys.key.startswith(CONFIGURATION)):
                found = _with_part(purpose, keys, held, layout, lacking)
                for part, access in found.parts.items() if found else ():
                    if left.get(part) == access:
                        del left[part]
                yield found


def _with_part(
    purpose: Purpose, keys: Keys, held: Held, layout: Layout, lacking: set[str]
) -> Covered | None:
    """`lacking` collects the names for which the role does not have the purpose, so that each is tried only once."""
    for name in purpose.names_in(keys, layout):
        if name not in lacking:
            with contextlib.suppress(InvalidArgument):
                parts = purpose.grants(name, layout)
                if any(held.get(part) != each for part, each in _added_to(held, parts).items()):
                    lacking.add(name)
                elif parts.get(keys) == held[keys]:
                    return Covered(purpose, name, parts)
    return None


def _added_to(held: Held, parts: Held) -> dict[Keys, str]:
    """Returns the permissions in `parts`, each combined with the access that the role already has to its keys."""
    return {keys: both(held.get(keys, access), access) for keys, access in parts.items()}


def left_after(held: str, revoked: str) -> str:
    """Returns the access (read or write) that is left of `held` when `revoked` is taken from it; empty if none is."""
    if both(held, revoked) == revoked:
        return ""
    return WRITE if revoked == READ else READ


def require_plain_revocation(held: str, revoked: str) -> None:
    """Refuses to take `read` from `read-write`. That is often typed to mean both, and would leave the greater right."""
    if (held, revoked) == (READ_WRITE, READ):
        raise InvalidArgument(
            "the role may also write these keys, and would keep that right: revoke read-write to take both, and then "
            "grant write if it is to stay"
        )


def shared_keys(purpose: Purpose, layout: Layout) -> set[Keys]:
    """Returns the key ranges of a purpose that don't depend on its argument, such as the name of a service."""
    return {part.keys("", layout) for part in purpose.parts if part.shared and purpose.metavar}


def revocable(held: Held, parts: Held, shared: set[Keys], layout: Layout) -> Iterator[Keys | None]:
    """Yields the key ranges to revoke when a purpose is taken from a role.

    `held` are the role's permissions, and `parts` are the permissions that the purpose grants. Ranges that the role
    lacks are skipped. So are ranges in `shared` (see `shared_keys`) that the role still needs for another purpose.

    Nothing is revoked if the role has some of the purpose's unshared ranges, but none with the access that the purpose
    grants. Such permissions must have been granted separately.

    It also yields None now and then, which lets a node pause a long search and run other tasks.
    """
    own = [keys for keys in parts if keys in held and keys not in shared]
    if own and all(held[keys] != parts[keys] for keys in own):
        return
    yield from own
    spare = {keys for keys in shared if keys in held and held[keys] == parts.get(keys)}
    rest = {keys: access for keys, access in held.items() if keys not in parts or keys in shared}
    for found in recognise(rest, layout) if spare else ():
        if found is not None and len(found.parts) > 1:
            spare -= found.parts.keys()
        yield None
    yield from sorted(spare)
