"""Metrics under etcd's names."""

from prometheus_client import CollectorRegistry

from coordinator.gateways.etcd.metrics import EtcdCollector
from tests.unit.gateways.etcd.conftest import Etcd


async def test_metrics_of_a_node(etcd: Etcd) -> None:
    node = etcd.bus.nodes[0]
    registry = CollectorRegistry()
    registry.register(EtcdCollector(etcd.node, node.measures, etcd.gateway.handled))

    def value(name: str, **labels: str) -> float | None:
        return registry.get_sample_value(name, labels)

    assert value("etcd_server_has_leader") == 1 and value("etcd_server_is_leader") == 0
    applied = value("etcd_server_proposals_applied_total")
    await etcd.put(b"a")
    await etcd.refused(etcd.put(b""))
    etcd.bus.elect(None)
    assert value("etcd_server_has_leader") == 0
    assert value("etcd_debugging_mvcc_current_revision") == 2
    assert value("etcd_debugging_mvcc_keys_total") == 1
    assert value("etcd_server_proposals_applied_total") > applied
    put = {"grpc_type": "unary", "grpc_service": "etcdserverpb.KV", "grpc_method": "Put"}
    assert value("grpc_server_handled_total", grpc_code="OK", **put) == 1
    assert value("grpc_server_handled_total", grpc_code="InvalidArgument", **put) == 1
    changes = value("etcd_server_leader_changes_seen_total")
    etcd.bus.elect(1)
    assert value("etcd_server_leader_changes_seen_total") == changes + 1
