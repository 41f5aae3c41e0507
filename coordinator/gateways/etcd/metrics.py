"""Exports the node's metrics under etcd's names, so that dashboards for etcd work.

An etcd metric is omitted if this server has no equivalent.
"""

from collections.abc import Iterator, Mapping

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from coordinator.consensus.interface import Role
from coordinator.gateways.etcd.ranges import compacted_revision
from coordinator.gateways.etcd.versions import ETCD_VERSION
from coordinator.metrics.families import histogram
from coordinator.metrics.measures import Measures
from coordinator.node.interface import Node

Handled = Mapping[tuple[str, str, str, str], int]


class EtcdCollector(Collector):
    """Reads the node's current values at each scrape."""

    def __init__(self, node: Node, measures: Measures, handled: Handled) -> None:
        """`handled` has the number of finished calls, by gRPC call type (such as unary), service, method and status."""
        self._node = node
        self._measures = measures
        self._handled = handled

    def collect(self) -> Iterator[Metric]:
        """Yields all metrics."""
        node, state, status = self._node, self._node.state, self._node.consensus_status
        for name, text, value in (
            ("server_has_leader", "Whether this member knows a leader.", status.leader is not None),
            ("server_is_leader", "Whether this member is the leader.", status.role is Role.LEADER),
            (
                "server_is_learner",
                "Whether this member is a learner.",
                status.role is Role.LEARNER,
            ),
            (
                "server_quota_backend_bytes",
                "Maximum size of the stored data, as set by state_size_bytes_max.",
                node.limits.state_size_bytes_max,
            ),
            ("mvcc_db_total_size_in_bytes", "Size of the stored data.", state.size_bytes),
            (
                "mvcc_db_total_size_in_use_in_bytes",
                "Size of the stored data; always equal to etcd_mvcc_db_total_size_in_bytes.",
                state.size_bytes,
            ),
            ("debugging_mvcc_keys_total", "Number of keys.", state.key_count),
            ("debugging_mvcc_watcher_total", "Number of watches on this member.", node.watch_count),
            (
                "debugging_mvcc_current_revision",
                "Newest revision that this member has applied.",
                state.revision,
            ),
            (
                "debugging_mvcc_compact_revision",
                "Revision up to which history is compacted.",
                compacted_revision(node),
            ),
            (
                "debugging_lease_total",
                "Number of sessions, which etcd calls leases.",
                state.session_count,
            ),
            (
                "debugging_mvcc_slow_watcher_total",
                "Number of watches that lag behind the newest revision.",
                self._measures.watches_behind,
            ),
            (
                "server_proposals_pending",
                "Number of writes that this member has proposed and that still await their outcome.",
                node.open_proposals,
            ),
        ):
            yield GaugeMetricFamily(f"etcd_{name}", text, value=float(value))
        yield CounterMetricFamily(
            "etcd_server_proposals_committed",
            "Number of committed entries of the Raft log.",
            value=status.commit_index,
        )
        yield CounterMetricFamily(
            "etcd_server_proposals_applied",
            "Number of entries of the Raft log that this member has applied.",
            value=status.applied_index,
        )
        yield CounterMetricFamily(
            "etcd_server_leader_changes_seen",
            "Number of changes of the leader that this member has seen.",
            value=node.leader_changes,
        )
        yield CounterMetricFamily(
            "etcd_server_proposals_failed",
            "Number of writes that this member has proposed and that failed.",
            value=self._measures.proposals_failed.total(),
        )
        yield histogram(
            "etcd_disk_wal_fsync_duration_seconds",
            "Time taken to write to the journal (the write-ahead log), including the fsync.",
            self._measures.journal_sync,
        )
        handled = CounterMetricFamily(
            "grpc_server_handled",
            "Number of finished calls of etcd's API.",
            labels=["grpc_type", "grpc_service", "grpc_method", "grpc_code"],
        )
        for labels, count in sorted(self._handled.items()):
            handled.add_metric(labels, count)
        yield handled
        version = GaugeMetricFamily(
            "etcd_server_version",
            "The label `server_version` has the version of etcd whose API this member serves. The value is always 1.",
            labels=["server_version"],
        )
        version.add_metric([ETCD_VERSION], 1)
        yield version
