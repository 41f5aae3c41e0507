"""The node's metrics under Coordinator's own names, `coordinator_…`. The manual quotes their help texts."""

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.consensus.interface import Role
from coordinator.metrics.families import counter, gauge, histogram
from coordinator.metrics.measures import POSTPONEMENT_CAUSES, Measures
from coordinator.node.interface import AlarmKind, Node
from coordinator.version import BUILD
from coordinator_common.diagnosis.troubles import TROUBLES

PREFIX = "coordinator_"


class NodeCollector(Collector):
    """Reads the node's current values at each scrape."""

    def __init__(self, node: Node, measures: Measures) -> None:
        self._node = node
        self._measures = measures

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        node = self._node
        yield gauge(
            PREFIX + "info",
            "Identifies this node by the labels `member` (its name), `version` and `cluster` (the cluster's id). The "
            "value is always 1.",
            "member version cluster",
            {(node.member.name, BUILD, f"{node.state.cluster_id:x}"): 1},
        )
        yield from self._gauges()
        yield from self._counters()
        yield from self._histograms()
        yield from self._postponements()
        others = (each for each in node.members() if each.peer.id != node.member.id)
        yield gauge(
            PREFIX + "peer_connected",
            "Whether this member is connected to the member that the label `peer` names.",
            "peer",
            {each.peer.name: each.connected for each in others},
        )
        alarms = [alarm.kind for alarm in node.alarms()]
        yield gauge(
            PREFIX + "alarms",
            "Number of active alarms, by `kind`. An alarm reports a problem that an operator must resolve.",
            "kind",
            {kind.value: alarms.count(kind) for kind in AlarmKind},
        )
        yield gauge(
            PREFIX + "trouble",
            "Whether this member has the health problem that the label `cause` names, such as `disk-low`.",
            "cause",
            {cause: cause == node.trouble for cause in TROUBLES},
        )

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
                "Time since this member was last known to have applied everything that the cluster had committed.",
                node.freshness.age_s_min,
            ),
            (
                "stale",
                "Whether this member's data may be outdated. A stale member sends its clients to other members.",
                node.freshness.is_stale(),
            ),
            (
                "clock_offset_seconds",
                "How far this machine's clock is ahead of the cluster's time. The cluster's time is the median of "
                "the voters' clocks.",
                node.clock.offset_s,
            ),
            (
                "write_time_ahead_seconds",
                "How far the timestamps of new writes are ahead of the cluster's time, which is the median of the "
                "voters' clocks. Timestamps can be ahead if earlier writes were stamped by a clock that was set to a "
                "future time.",
                node.clock.stamps_ahead_s,
            ),
            ("is_leader", "Whether this member is the leader.", status.role is Role.LEADER),
            ("term", "Current Raft term.", status.term),
            (
                "committed_index",
                "Index of the newest committed entry of the Raft log.",
                status.commit_index,
            ),
            (
                "applied_index",
                "Index of the newest Raft log entry that this member has applied. A member that is behind returns "
                "old data for local reads, which it answers without asking the leader.",
                status.applied_index,
            ),
            (
                "journal_size_bytes",
                "Size of the journal, which stores the Raft log on disk.",
                status.journal_size_bytes,
            ),
            ("snapshot_size_bytes", "Size of the newest snapshot.", status.snapshot_size_bytes),
            ("revision", "Newest revision that this member has applied.", state.revision),
            (
                "compacted_revision",
                "Revision up to which the history of changes has been deleted.",
                state.compacted_revision,
            ),
            ("keys", "Number of keys.", state.key_count),
            (
                "state_size_bytes",
                "Size of the stored data, including the history of changes.",
                state.size_bytes,
            ),
            (
                "state_size_max_bytes",
                "Size limit of the stored data. Once it is reached, writes that add data are refused.",
                node.limits.state_size_bytes_max,
            ),
            (
                "history_size_bytes",
                "Size of the history of changes to keys.",
                state.history_size_bytes,
            ),
            (
                "archive_size_bytes",
                "Size of the archived earlier versions of configuration documents and feature flags.",
                state.archive_size_bytes,
            ),
            ("sessions", "Open sessions of the cluster.", state.session_count),
            ("watches", "Watches on this member.", node.watch_count),
            (
                "watches_behind",
                "Watches that lag behind the newest revision, and are catching up from history.",
                self._measures.watches_behind,
            ),
            (
                "channel_subscriptions",
                "Pub/sub subscriptions on this member, to channels or to patterns of channel names.",
                self._measures.subscriptions,
            ),
            (
                "proposals_open",
                "Writes that this member has proposed and that still await their outcome.",
                node.open_proposals,
            ),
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
        yield gauge(
            PREFIX + "sessions_postponed",
            "Sessions that the leader keeps past their expiry because of a problem in the cluster. Only the leader "
            "counts them. The label `cause` is `overload` (a member that handles the keep-alives is overloaded), "
            "`reconnects` (many disconnected clients get time to return), `silent_member` (a connected member does "
            "not answer), `leader_change` (a new leader has restarted the TTLs) or `outage` (the TTLs were restarted "
            "after the cluster was unavailable). If a member is overloaded or does not answer, `coordctl doctor` "
            "names it. Numbers above 250 are estimates.",
            "cause",
            {
                c: sum(each.sessions for each in found if each.cause == c)
                for c in POSTPONEMENT_CAUSES
            },
        )
        yield GaugeMetricFamily(
            PREFIX + "session_postponement_seconds",
            "How long the most overdue session has been kept beyond its TTL, or beyond the time that its disconnected "
            "client had for reconnecting. The leader may postpone the expiry of sessions, for example while a member "
            "is overloaded. Members other than the leader report 0.",
            value=max((each.delay_s for each in found), default=0.0),
        )

    def _counters(self) -> Iterator[Metric]:
        measures = self._measures
        for name, text, value in (
            (
                "leader_changes",
                "How often this member learned of a new leader. Many changes point to a slow disk, a bad network or "
                "too little CPU time.",
                self._node.leader_changes,
            ),
            (
                "snapshots_received",
                "Snapshots that this member received from a leader because this member was too far behind.",
                measures.snapshots_received,
            ),
            (
                "sessions_opened",
                "Sessions that were opened in the whole cluster.",
                measures.sessions_opened,
            ),
            (
                "sessions_ended",
                "Sessions in the whole cluster that were closed or expired.",
                measures.sessions_ended,
            ),
            (
                "watches_overflowed",
                "How often a watch's queue of changes overflowed because its client read too slowly.",
                measures.watches_overflowed,
            ),
            (
                "event_loop_stalls",
                "How often this member's event loop stalled for more than 100 ms. The member's log output names the "
                "cause.",
                measures.loop_stalls,
            ),
            (
                "channel_messages_published",
                "Messages that clients of this member published to pub/sub channels.",
                measures.messages_published,
            ),
            (
                "channel_messages_delivered",
                "Deliveries of pub/sub messages to subscribers that are connected to this member. A message counts "
                "once per subscriber.",
                measures.messages_delivered,
            ),
            (
                "channel_messages_dropped",
                "Pub/sub messages that were not forwarded to another member because that member was too slow.",
                measures.messages_dropped,
            ),
            (
                "channel_subscribers_cut_off",
                "Pub/sub subscribers that were disconnected because they read too slowly.",
                measures.subscribers_cut_off,
            ),
        ):
            yield CounterMetricFamily(PREFIX + name, text, value=value)
        for name, text, label, counts in (
            (
                "sessions_expired",
                "Sessions that this member ended as leader, by `cause`: `silent` (no keep-alive arrived within the "
                "TTL), `connection_lost` (the client disconnected and did not return in time) or `unattended` (no "
                "client was meant to keep the session alive, as for a key with a TTL or a lock delay).",
                "cause",
                measures.sessions_expired,
            ),
            (
                "proposals_failed",
                "Writes that this member proposed to Raft and that failed or timed out, by the `reason` of the "
                "error.",
                "reason",
                measures.proposals_failed,
            ),
            (
                "reads_failed",
                "Linearizable reads that failed because no majority confirmed the leader in time, by `reason`.",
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
                "Time to write changes of the journal (the Raft log) to disk, with fsync.",
                measures.journal_sync,
            ),
            ("snapshot_write_duration", "Time to write a snapshot.", measures.snapshot_write),
            (
                "proposal_duration",
                "Time from when this member proposes a write to Raft until it has applied the write. Opening or "
                "ending a session also counts as a write.",
                measures.proposal,
            ),
            (
                "read_duration",
                "How long linearizable reads wait until this member has confirmed that its data is up to date.",
                measures.read,
            ),
            (
                "event_loop_delay",
                "How late this member's event loop runs scheduled tasks. Such a delay slows all of the member's "
                "work. It is measured 20 times per second, or once per second while the member is idle.",
                measures.loop_delay,
            ),
        ):
            yield histogram(f"{PREFIX}{name}_seconds", text, measured)
