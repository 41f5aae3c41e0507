"""The node's metrics under Coordinator's own names, `coordinator_…`. Their help texts become the manual's reference."""

from __future__ import annotations

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.consensus.interface import Role
from coordinator.metrics.families import counter, histogram
from coordinator.metrics.measures import POSTPONEMENT_CAUSES, Measures
from coordinator.node.interface import AlarmKind, Node
from coordinator.version import BUILD
from coordinator_common.diagnosis.troubles import TROUBLES

PREFIX = "coordinator_"


class NodeCollector(Collector):
    """Reads the figures of a node at each request."""

    def __init__(self, node: Node, measures: Measures) -> None:
        self._node = node
        self._measures = measures

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        yield self._info()
        yield from self._gauges()
        yield from self._counters()
        yield from self._histograms()
        yield from self._postponements()
        yield self._peers()
        yield self._alarms()
        yield self._troubles()

    def _info(self) -> Metric:
        info = GaugeMetricFamily(
            PREFIX + "info",
            "Always 1; the labels are `member`, `version` and `cluster`.",
            labels=["member", "version", "cluster"],
        )
        cluster = f"{self._node.state.cluster_id:x}"
        info.add_metric([self._node.member.name, BUILD, cluster], 1)
        return info

    def _gauges(self) -> Iterator[Metric]:
        node, state, status = self._node, self._node.state, self._node.consensus_status
        for name, text, value in (
            (
                "has_leader",
                "Whether this member knows a leader. Without one, writes and linearizable reads fail here.",
                status.leader is not None,
            ),
            (
                "staleness_seconds",
                "How long ago this member last had applied everything that the cluster had committed.",
                node.freshness.age_s_min,
            ),
            (
                "stale",
                "Whether this member is not current, and therefore sends its clients to others.",
                node.freshness.is_stale(),
            ),
            (
                "clock_offset_seconds",
                "How far this machine's clock is ahead of the cluster's time, the median of the voters' clocks.",
                node.clock.offset_s,
            ),
            (
                "write_time_ahead_seconds",
                "How far the time that writes get is ahead of the cluster's time, after a clock was ahead.",
                node.clock.stamps_ahead_s,
            ),
            ("is_leader", "Whether this member is the leader.", status.role is Role.LEADER),
            ("term", "Term of Raft.", status.term),
            ("committed_index", "Newest entry that is committed.", status.commit_index),
            (
                "applied_index",
                "Newest entry that is applied here. A member that is behind serves old data to local reads.",
                status.applied_index,
            ),
            ("journal_size_bytes", "Size of the journal.", status.journal_size_bytes),
            ("snapshot_size_bytes", "Size of the newest snapshot.", status.snapshot_size_bytes),
            ("revision", "Newest revision.", state.revision),
            ("compacted_revision", "History up to it is deleted.", state.compacted_revision),
            ("keys", "Number of keys.", state.key_count),
            ("state_size_bytes", "Size of the state, with history.", state.size_bytes),
            (
                "state_size_max_bytes",
                "Size of the state from which on writes that add data are refused.",
                node.limits.state_size_bytes_max,
            ),
            ("history_size_bytes", "Size of history.", state.history_size_bytes),
            (
                "archive_size_bytes",
                "Size of the earlier versions of documents and flags.",
                state.archive_size_bytes,
            ),
            ("sessions", "Open sessions of the cluster.", state.session_count),
            ("watches", "Watches on this member.", node.watch_count),
            (
                "watches_behind",
                "Watches that read history to catch up.",
                self._measures.watches_behind,
            ),
            (
                "channel_subscriptions",
                "Subscriptions to channels and patterns on this member.",
                self._measures.subscriptions,
            ),
            ("proposals_open", "Proposals without an outcome so far.", node.open_proposals),
        ):
            yield GaugeMetricFamily(PREFIX + name, text, value=float(value))
        if node.disk_free_bytes is not None:
            yield GaugeMetricFamily(
                PREFIX + "disk_free_bytes",
                "Free space on the disk of the data folder.",
                value=float(node.disk_free_bytes),
            )

    def _postponements(self) -> Iterator[Metric]:
        found = self._measures.postponements()
        sessions = GaugeMetricFamily(
            PREFIX + "sessions_postponed",
            "Sessions whose expiry this member postpones as leader, by `cause`: `overload`, `reconnects`, "
            "`silent_member`, `leader_change` or `outage`. `coordctl doctor` names the member.",
            labels=["cause"],
        )
        for cause in POSTPONEMENT_CAUSES:
            sessions.add_metric(
                [cause], sum(each.sessions for each in found if each.cause == cause)
            )
        yield sessions
        yield GaugeMetricFamily(
            PREFIX + "session_postponement_seconds",
            "How long the most overdue of these sessions is past its TTL or disconnect grace.",
            value=max((each.delay_s for each in found), default=0.0),
        )

    def _counters(self) -> Iterator[Metric]:
        measures = self._measures
        for name, text, value in (
            (
                "leader_changes",
                "How often this member learned of a leader. Many changes point to a slow disk, a bad network or too "
                "little CPU time.",
                self._node.leader_changes,
            ),
            (
                "snapshots_received",
                "Snapshots that this member needed from a leader, as it was too far behind.",
                measures.snapshots_received,
            ),
            ("sessions_opened", "Sessions that were opened.", measures.sessions_opened),
            ("sessions_ended", "Sessions that were closed or expired.", measures.sessions_ended),
            (
                "watches_overflowed",
                "How often a watch fell too far behind, because its client reads slowly.",
                measures.watches_overflowed,
            ),
            (
                "event_loop_stalls",
                "How often all work of this member was delayed by more than 100 ms. The log names the cause.",
                measures.loop_stalls,
            ),
            (
                "channel_messages_published",
                "Messages that clients of this member published to channels.",
                measures.messages_published,
            ),
            (
                "channel_messages_delivered",
                "How often a message was delivered to a subscriber of this member.",
                measures.messages_delivered,
            ),
            (
                "channel_messages_dropped",
                "Messages that another member missed, as it was too slow.",
                measures.messages_dropped,
            ),
            (
                "channel_subscribers_cut_off",
                "Subscribers of channels that read too slowly.",
                measures.subscribers_cut_off,
            ),
        ):
            yield CounterMetricFamily(PREFIX + name, text, value=value)
        for name, text, label, counts in (
            (
                "sessions_expired",
                "Sessions that this member ended as leader, by `cause`: `silent` or `connection_lost`.",
                "cause",
                measures.sessions_expired,
            ),
            (
                "proposals_failed",
                "Proposals that were refused, lost or not answered in time, by the `reason` of the error.",
                "reason",
                measures.proposals_failed,
            ),
            (
                "reads_failed",
                "Linearizable reads that no majority confirmed in time, by `reason`.",
                "reason",
                measures.reads_failed,
            ),
        ):
            yield counter(PREFIX + name, text, label, counts)

    def _histograms(self) -> Iterator[Metric]:
        measures = self._measures
        for name, text, measured in (
            (
                "journal_sync_duration",
                "Time to write changes of the journal to disk, with fsync.",
                measures.journal_sync,
            ),
            ("snapshot_write_duration", "Time to write a snapshot.", measures.snapshot_write),
            (
                "proposal_duration",
                "Time from a proposal of this member until it is applied here. Each write is a proposal, and so are "
                "the beginning and the end of a session.",
                measures.proposal,
            ),
            (
                "read_duration",
                "How long linearizable reads wait until this member may answer them.",
                measures.read,
            ),
            (
                "event_loop_delay",
                "How long all work of this member is delayed, measured 20 times per second; while it is idle, once.",
                measures.loop_delay,
            ),
        ):
            yield histogram(f"{PREFIX}{name}_seconds", text, measured)

    def _peers(self) -> Metric:
        peers = GaugeMetricFamily(
            PREFIX + "peer_connected",
            "Whether there is a connection to the member in the label `peer`.",
            labels=["peer"],
        )
        for member in self._node.members():
            if member.peer.id != self._node.member.id:
                peers.add_metric([member.peer.name], float(member.connected))
        return peers

    def _troubles(self) -> Metric:
        troubles = GaugeMetricFamily(
            PREFIX + "trouble",
            "Whether this member has the trouble (health condition) in the label `cause`.",
            labels=["cause"],
        )
        current = self._node.trouble
        for cause in TROUBLES:
            troubles.add_metric([cause], float(cause == current))
        return troubles

    def _alarms(self) -> Metric:
        alarms = GaugeMetricFamily(
            PREFIX + "alarms", "Problems that need an operator, by `kind`.", labels=["kind"]
        )
        current = [alarm.kind for alarm in self._node.alarms()]
        for kind in AlarmKind:
            alarms.add_metric([kind.value], current.count(kind))
        return alarms
