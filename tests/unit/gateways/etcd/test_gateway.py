"""The names of etcd's services."""

from tests.unit.gateways.etcd.conftest import Etcd


async def test_services_have_the_names_that_clients_call(etcd: Etcd) -> None:
    names = [service.name for service in etcd.services]
    assert {"etcdserverpb.KV", "etcdserverpb.Watch", "etcdserverpb.Lease"} <= set(names)
    assert len(names) == len(set(names))
    assert not any(service.described for service in etcd.services)
