"""Collects facts from all members, from which the problems of a cluster are diagnosed. This works without a leader."""

import asyncio
import time

import msgspec

from coordinator.metrics.measures import Measures
from coordinator.node.health.polls import MemberPolls
from coordinator.node.interface import MemberStatus, Node
from coordinator.node.serving.clone import is_clone
from coordinator.state.model import VERSION
from coordinator.version import BUILD
from coordinator_common.diagnosis.client_certificates import to_report
from coordinator_common.diagnosis.facts import (
    Backups,
    Examination,
    ExaminedMember,
    RaisedAlarm,
    Vitals,
)


def vitals_of(node: Node, measures: Measures, waiting_share: float, *, hold_format: bool) -> Vitals:
    """Returns a member's vitals: the facts that it reports about its own health."""
    return Vitals(
        version=BUILD,
        format=node.state.version,
        format_max=VERSION,
        format_held=hold_format and node.state.version < VERSION,
        time_s=time.time(),
        stamps_ahead_s=node.clock.stamps_ahead_s,
        uptime_s=node.uptime_s,
        connected=tuple(each.peer.id for each in node.members() if each.connected),
        sync_s=measures.journal_sync.recent_p90_s,
        disk_free_bytes=node.disk_free_bytes,
        disk_free_bytes_min=node.limits.disk_free_bytes_min,
        certificates=tuple(measures.certificates()),
        backups=msgspec.convert(measures.backups, Backups | None, from_attributes=True),
        postponements=tuple(measures.postponements()),
        large_ranges=tuple(measures.large_ranges()),
        skipped_keys=tuple(measures.skipped_keys()),
        staleness_s=node.freshness.age_s,
        trouble=node.trouble,
        waiting_share=waiting_share,
        settings=dict(measures.settings),
        revocations_revision=measures.revocations_revision(),
        listens_elsewhere=measures.listens_elsewhere(),
        lookup_fault=measures.lookup_fault(),
        dns_refusal=measures.dns_refusal(),
        memory_limit_bytes=measures.memory_limit_bytes(),
        tight_limits=tuple(measures.tight_limits()),
    )


def reported_vitals(node: Node, measures: Measures) -> Vitals:
    """Returns the vitals with the certificates of clients, which take too long to list for every status request."""
    certificates = to_report(measures.client_certificates())
    return msgspec.structs.replace(node.vitals(), client_certificates=certificates)


async def examine(
    node: Node, measures: Measures, progress: MemberPolls, timeout_s: float
) -> Examination:
    """Asks all members for their vitals; see `Node.examine`."""
    # Each member's lag is measured against the commit index from before the members are asked, so that writes that are
    # committed meanwhile don't count as lag.
    commit_index = node.consensus_status.commit_index
    applied: list[int] = []

    async def ask(member: MemberStatus) -> ExaminedMember:
        peer = member.peer
        found = ExaminedMember(
            id=peer.id,
            name=peer.name,
            voter=peer.voter,
            client_address=member.client_address,
            peer_address=peer.address,
        )
        if peer.id == node.member.id and measures.probe_lookups:
            await measures.probe_lookups(timeout_s)
        asked_s = time.time()
        reply = await progress.ask_for_vitals(peer.id, timeout_s)
        if reply is None or reply.vitals is None:
            return found
        applied.append(reply.applied_index)
        found.lag = max(0, commit_index - reply.applied_index)
        found.vitals = reply.vitals
        found.clock_error_s = abs(time.time() - asked_s) / 2
        found.clock_offset_s = reply.vitals.time_s - asked_s - found.clock_error_s
        return found

    members = await asyncio.gather(*map(ask, node.members()))
    for each in members:
        if each.id == node.member.id:
            each.lag = max(0, max(applied) - node.consensus_status.applied_index)
    names = {each.id: each.name for each in members}
    return Examination(
        node=node.member.name,
        leader=names.get(node.consensus_status.leader or 0, ""),
        members=tuple(members),
        alarms=tuple(
            RaisedAlarm(
                kind=each.kind.value, member=names.get(each.member, ""), message=each.message
            )
            for each in node.alarms()
        ),
        state_size_bytes=node.state.size_bytes,
        state_size_bytes_max=node.limits.state_size_bytes_max,
        clone=is_clone(node.state),
        stuck_webhooks=tuple(measures.stuck_webhooks()),
    )
