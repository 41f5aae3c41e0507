"""Answers ZooKeeper's four-letter commands, such as `ruok`, in the formats that monitoring tools parse."""

import asyncio
import contextlib
import os
import resource
import time
from collections.abc import Callable, Iterable

from coordinator import __version__
from coordinator.consensus.interface import Role
from coordinator.errors import RequestError
from coordinator.gateways.zookeeper import membership
from coordinator.gateways.zookeeper.connection import Connection
from coordinator.gateways.zookeeper.protocol import COMPATIBLE_VERSION, Op
from coordinator.gateways.zookeeper.service import Service
from coordinator.metrics.measures import Histogram
from coordinator.naming import split_address
from coordinator.plugins.interface import Caller
from coordinator_common.addresses import join_port

# Tools expect a build date. There is none, so the date is a placeholder.
VERSION = f"{COMPATIBLE_VERSION}-coordinator-{__version__}, built on 01/01/1970 00:00 UTC"
NOT_SERVING = "This ZooKeeper instance is not currently serving requests\n"
SLOW_FSYNC_S = 1.0
"""ZooKeeper's default for `fsync.warningthresholdms`."""

_OP_NAMES = {op.value: op.name.replace("_", "")[:4] for op in Op}


def answer(service: Service, word: str, caller: Caller) -> str:
    """Answers a four-letter command. Only callers with the role `root` see the addresses and sessions of clients."""
    try:
        root = caller.node.rights.root
    except RequestError:
        return ""
    if word not in _WORDS or (word == "cons" and not root):
        return f"{word} is not executed because it is not in the whitelist.\n"
    if word in ("srvr", "stat", "mntr") and service.node.freshness.problem:
        return NOT_SERVING
    return _stat(service, listed=root) if word == "stat" else _WORDS[word](service)


def _lines(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in lines)


def _mode(service: Service) -> str:
    role = service.node.consensus_status.role
    if role is Role.LEADER:
        return "leader" if len(service.node.members()) > 1 else "standalone"
    return "observer" if role is Role.LEARNER else "follower"


def _unanswered(service: Service) -> int:
    return sum(connection.unanswered for connection in service.connections)


def _figures(service: Service) -> str:
    traffic, state = service.traffic(), service.node.state
    return _lines(
        [
            "Latency min/avg/max: {}/{}/{}".format(*traffic.latency_ms),
            f"Received: {traffic.received}",
            f"Sent: {traffic.sent}",
            f"Connections: {len(service.connections)}",
            f"Outstanding: {_unanswered(service)}",
            f"Zxid: {state.revision:#x}",
            f"Mode: {_mode(service)}",
            f"Node count: {state.znodes.total}",
        ]
    )


def _srvr(service: Service) -> str:
    return f"Zookeeper version: {VERSION}\n{_figures(service)}"


def _stat(service: Service, *, listed: bool = False) -> str:
    clients = _lines(_client(each, brief=True) for each in service.connections if listed)
    return f"Zookeeper version: {VERSION}\nClients:\n{clients}\n{_figures(service)}"


def _cons(service: Service) -> str:
    # Leave out connections without a session, such as the connection that sent `cons`. Their lines would lack the
    # session's fields, which makes some parsers fail.
    listed = (each for each in service.connections if each.client.session)
    return _lines(_client(each, brief=False) for each in listed) + "\n"


def _client(connection: Connection, *, brief: bool) -> str:
    client, traffic = connection.client, connection.traffic
    figures = f"queued={connection.unanswered},recved={traffic.received},sent={traffic.sent}"
    if not brief:
        offset_s = time.time() - asyncio.get_running_loop().time()
        least, mean, most = traffic.latency_ms
        figures += (
            f",sid={client.session:#x},lop={_OP_NAMES.get(connection.last_op, 'NA')}"
            f",est={(connection.connected_at + offset_s) * 1000:.0f},to={client.timeout_s * 1000:.0f}"
            f",lcxid={max(connection.last_xid, 0):#x},lzxid={connection.zxid:#x}"
            f",lresp={(connection.answered_at + offset_s) * 1000:.0f},llat={traffic.wait_s_last * 1000:.0f}"
            f",minlat={least},avglat={mean:.0f},maxlat={most}"
        )
    address = join_port(client.caller.peer, client.caller.port)
    return f" /{address}[{int(bool(client.session))}]({figures})"


def _mntr(service: Service) -> str:
    node, traffic = service.node, service.traffic()
    least, mean, most = traffic.latency_ms
    members, syncs = node.members(), service.measures.journal_sync
    figures: dict[str, object] = {
        "version": VERSION,
        "server_state": _mode(service),
        "avg_latency": mean,
        "max_latency": most,
        "min_latency": least,
        "packets_received": traffic.received,
        "packets_sent": traffic.sent,
        "num_alive_connections": len(service.connections),
        "outstanding_requests": _unanswered(service),
        "znode_count": node.state.znodes.total,
        "watch_count": service.watches.count,
        "ephemerals_count": node.state.znodes.ephemeral_count,
        "approximate_data_size": node.state.size_bytes - node.state.history_size_bytes,
        "global_sessions": node.state.session_count,
        "uptime": round(node.uptime_s * 1000),
        "quorum_size": sum(member.peer.voter for member in members),
        "connection_drop_count": service.disconnects.total(),
        "fsync_threshold_exceed_count": syncs.count_above(SLOW_FSYNC_S),
        **_durations("fsynctime", syncs),
        **_durations("snapshottime", service.measures.snapshot_write),
        **_descriptors(),
    }
    if figures["server_state"] == "leader":
        others = [member.peer for member in members if member.connected and not member.leader]
        figures["learners"] = figures["followers"] = len(others)
        figures["pending_syncs"] = sum(each.syncs for each in service.connections)
        for name, size in zip(("last", "min", "max"), service.measures.entry_sizes, strict=True):
            figures[f"{name}_proposal_size"] = size or -1
        figures["synced_followers"] = sum(peer.voter for peer in others)
        figures["synced_observers"] = sum(not peer.voter for peer in others)
    return _lines(f"zk_{name}\t{value}" for name, value in figures.items())


def _durations(name: str, durations: Histogram) -> dict[str, object]:
    count, sum_ms = durations.count, durations.sum_s * 1000
    mean_ms = round(sum_ms / max(count, 1), 4)
    return {f"avg_{name}": mean_ms, f"cnt_{name}": count, f"sum_{name}": round(sum_ms)}


def _descriptors() -> dict[str, object]:
    most, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    found: dict[str, object] = {"max_file_descriptor_count": most}
    with contextlib.suppress(OSError):
        found["open_file_descriptor_count"] = len(os.listdir("/dev/fd"))
    return found


def _envi(service: Service) -> str:
    return f"Environment:\nzookeeper.version={VERSION}\ncoordinator.version={__version__}\n"


def _conf(service: Service) -> str:
    settings, sessions, own = service.settings, service.sessions, service.node.member.id
    ids = {own, *(member.peer.id for member in service.node.members())}
    values = {
        "clientPort": split_address(settings.zookeeper_address)[1],
        "tickTime": sessions.timeout_ms_min // 2,
        "maxClientCnxns": settings.zookeeper_connections_max,
        "minSessionTimeout": sessions.timeout_ms_min,
        "maxSessionTimeout": sessions.timeout_ms_max,
        "serverId": membership.server_ids(ids)[own],
    }
    members = membership.configuration(service.node).decode()
    listed = f"membership: \n{members}" if members else ""
    return _lines(f"{name}={value}" for name, value in values.items()) + listed


def _wchs(service: Service) -> str:
    watching = sum(any(each.client.watched) for each in service.connections)
    watches = service.watches
    return f"{watching} connections watching {watches.path_count} paths\nTotal watches:{watches.count}\n"


_WORDS: dict[str, Callable[[Service], str]] = {
    "ruok": lambda service: "imok",
    "isro": lambda service: "ro" if service.node.freshness.problem else "rw",
    "srvr": _srvr,
    "stat": _stat,
    "cons": _cons,
    "mntr": _mntr,
    "envi": _envi,
    "conf": _conf,
    "wchs": _wchs,
}
