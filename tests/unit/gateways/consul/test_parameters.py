"""Parameters, headers and fields are honoured or refused."""

import pytest

NODE = {"Node": "a", "Address": "127.0.0.2"}
GRPC = {"GRPC": "127.0.0.1:{port}", "Interval": "9s", "GRPCUseTLS": True, "TLSSkipVerify": True}


async def test_nothing_is_done_for_another_namespace_partition_or_peer(consul):
    refused = "ns=shop ns=* ns=&ns=a partition=a peer=a sameness-group=a segment=a datacenter=a"
    for query in refused.split():
        assert (await consul.put(f"kv/a?{query}", b"1")).status >= 400, query
    for header in "X_Consul_Namespace", "X_Consul_Partition":
        assert (await consul.put("kv/a", b"1", **{header: "shop"})).status == 400
    assert (await consul.get("kv/a?ns=*")).status == 404
    accepted = "kv/a?ns=default&partition=&peer=&datacenter=dc1"
    assert (await consul.put(accepted, b"1", X_Consul_Partition="default")).json is True


@pytest.mark.parametrize(
    ("path", "body", "said"),
    [
        ("txn", [{"KV": {"Verb": "set", "Key": "a", "Namespace": "shop"}}], "namespaces"),
        ("session/create", {"Partition": "shop"}, "partitions"),
        ("agent/service/register", {"Name": "a", "Namespace": "shop"}, "namespaces"),
        ("agent/service/register", {"Name": "a", "SocketPath": "a.sock"}, "SocketPath"),
        ("agent/service/register", {"Name": "a", "Connect": {"Native": True}}, "mesh"),
        ("agent/service/register", {"Name": "a", "Check": GRPC}, "always verifies"),
        ("catalog/register", NODE | {"PeerName": "b"}, "peers"),
        ("catalog/deregister", {"Node": "a", "Namespace": "shop"}, "namespaces"),
    ],
)
async def test_fields_are_refused(consul, path, body, said):
    if "Check" in body:
        body = body | {"Check": GRPC | {"GRPC": GRPC["GRPC"].format(port=consul.port)}}
    reply = await consul.put(path, body)
    assert reply.status in (400, 501) and said in reply.text


async def test_the_default_namespace_is_ours(consul):
    service = {"Name": "a", "Namespace": "default", "Meta": {"namespace": "shop"}}
    assert (await consul.put("agent/service/register", service)).status == 200


async def test_members_are_filtered_by_their_tags(consul):
    assert len((await consul.get("agent/members?filter=role==consul")).json) == 2
    assert (await consul.get("agent/members?filter=role==node")).json == []


async def test_max_stale_limits_the_age_of_an_answer(consul, monkeypatch):
    monkeypatch.setattr(type(consul.node.freshness), "age_s_min", 5.0)
    for query, age_ms in ("max_stale=6s", "5000"), ("stale&max_stale=4s", "0"), ("stale", "5000"):
        assert (await consul.get(f"kv/a?{query}")).headers["X-Consul-LastContact"] == age_ms
    for query in "max_stale=x", "max_stale=1s&consistent":
        assert (await consul.get(f"kv/a?{query}")).status == 400
