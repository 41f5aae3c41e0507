"""Lets ZooKeeper's clients list the cluster's members in `/zookeeper/config`, and change them with `reconfig`."""

import re
import zlib
from collections.abc import Iterable, Mapping

from coordinator.access.user_node import UserNode
from coordinator.consensus.interface import AddLearner, MemberChange, Move, Peer, Promote, Remove
from coordinator.errors import RequestError
from coordinator.gateways.zookeeper.protocol import Error, Refusal
from coordinator.gateways.zookeeper.requests import Reconfig
from coordinator.naming import split_address

LIST_SIZE_BYTES_MAX = 16 << 10
SERVER_ID_MAX = (1 << 31) - 1

_SERVER = re.compile(
    r"server\.(\d{1,19})=(\[[^\]]+\]:\d+|[^:]+:\d+):\d+(?::(participant|observer))?(?:;.*)?",
    re.ASCII,
)
_ERRORS = {
    "QUORUM_AT_RISK": Error.NEW_CONFIG_NO_QUORUM,
    "LEARNER_BEHIND": Error.NEW_CONFIG_NO_QUORUM,
    "CHANGE_UNDER_WAY": Error.RECONFIG_IN_PROGRESS,
}


def configuration(node: UserNode) -> bytes:
    """Returns the data of `/zookeeper/config`, which is empty on a single server.

    The election port is 0, because members have no such port. Client addresses are left out. Otherwise, Curator would
    replace its configured connection string with them.
    """
    servers = _servers(node)
    return b"" if servers.count(b"\n") < 2 else servers + b"version=%x" % zlib.crc32(servers)


def server_ids(ids: Iterable[int]) -> dict[int, int]:
    """Maps each member id to a unique 31-bit number, because tools such as Solr can't parse larger ids.

    An id that fits stays as it is.
    """
    found: dict[int, int] = {}
    for id in sorted(ids):
        number = (id - 1) % SERVER_ID_MAX + 1
        while number in found.values():
            number = number % SERVER_ID_MAX + 1
        found[id] = number
    return found


def _servers(node: UserNode) -> bytes:
    peers = [member.peer for member in node.members()]
    numbers = server_ids(peer.id for peer in peers)
    lines = [
        f"server.{numbers[peer.id]}={peer.address}:0:{'participant' if peer.voter else 'observer'}\n"
        for peer in peers
    ]
    return "".join(lines).encode()


async def reconfigure(node: UserNode, request: Reconfig) -> None:
    """Changes the members as requested. Only one change at a time is allowed. Raises Refusal and RequestError."""
    node.require_root()
    deadline = node.timing.deadline()
    await node.read(local=False, min_revision=0, deadline=deadline)
    if request.version not in (-1, zlib.crc32(_servers(node))):
        raise Refusal(Error.BAD_VERSION)
    changes = _changes({member.peer.id: member.peer for member in node.members()}, request)
    if len(changes) > 1:
        raise Refusal(Error.BAD_ARGUMENTS)
    try:
        for change in changes:
            await node.change_members(change, force=False, deadline=deadline)
    except RequestError as error:
        if error.reason in _ERRORS:
            raise Refusal(_ERRORS[error.reason]) from None
        raise
    await node.read(local=False, min_revision=0, deadline=deadline)


def _changes(peers: Mapping[int, Peer], request: Reconfig) -> list[MemberChange]:
    if bool(request.members) == bool(request.joining or request.leaving):
        raise Refusal(Error.BAD_ARGUMENTS)
    # A request may name a member by its number from `server_ids`, or by its full id.
    known = {number: id for id, number in server_ids(peers).items()}
    wanted = [_peer(item, known) for item in _items(request.members or request.joining)]
    if request.members:
        leaving = peers.keys() - {peer.id for peer in wanted}
    else:
        ids = _items(request.leaving)
        if not all(re.fullmatch(r"[0-9]{1,19}", id) for id in ids):
            raise Refusal(Error.BAD_ARGUMENTS)
        leaving = peers.keys() & {known.get(id, id) for id in map(int, ids)}
    changes: list[MemberChange] = [Remove(id) for id in sorted(leaving)]
    for peer in wanted:
        now = peers.get(peer.id)
        # Refuse to add a member as a voter, because it must catch up first. Also refuse to demote a voter.
        if peer.voter if now is None else now.voter and not peer.voter:
            raise Refusal(Error.BAD_ARGUMENTS)
        if now is None:
            changes.append(AddLearner(peer.id, peer.name, peer.address))
            continue
        if now.address != peer.address:
            changes.append(Move(peer.id, peer.address))
        if peer.voter and not now.voter:
            changes.append(Promote(peer.id))
    return changes


def _items(text: bytes) -> list[str]:
    if len(text) > LIST_SIZE_BYTES_MAX:
        raise Refusal(Error.BAD_ARGUMENTS)
    return [item.strip() for item in text.decode(errors="replace").split(",") if item.strip()]


def _peer(item: str, known: Mapping[int, int]) -> Peer:
    found = _SERVER.fullmatch(item)
    if found is None or not 0 < (id := int(found[1])) < 1 << 63:
        raise Refusal(Error.BAD_ARGUMENTS)
    try:
        split_address(found[2])
    except ValueError:
        raise Refusal(Error.BAD_ARGUMENTS) from None
    return Peer(known.get(id, id), f"server{id}", found[2], voter=found[3] != "observer")
