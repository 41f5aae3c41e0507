"""Only new members get the cluster's key, and they must authenticate if authentication is enabled."""

import grpc
import pytest

from coordinator.audit.entries import DENIED, Event
from coordinator.errors import RequestError
from coordinator.state.commands import DisableAuth
from coordinator_client.pb import cluster_pb2
from tests.unit.access.conftest import Gated, code_of

ADD, JOIN = "coordinator.v1.Cluster/MemberAdd", "coordinator.v1.Cluster/Join"


async def add(gated: Gated, name: str) -> str:
    """Adds a member; returns its secret."""
    request = cluster_pb2.MemberAddRequest(name=name, peer_address=f"{name}:1")
    added: cluster_pb2.MemberAddResponse = await gated.call("root", ADD, request)
    return added.join_secret


async def test_a_node_needs_the_secret_of_its_member(gated: Gated) -> None:
    gated.node.cluster_key = 77
    secret, other = [await add(gated, name) for name in ("n8", "n9")]
    for user, wrong in (("", ""), ("", other), ("ann", ""), ("", secret[:-1]), ("", "é")):
        with pytest.raises(grpc.aio.AioRpcError) as error:
            await gated.call(user, JOIN, cluster_pb2.JoinRequest(name="n8", join_secret=wrong))
        assert code_of(error) is grpc.StatusCode.UNAUTHENTICATED
        assert "--join-secret" in str(error.value.details())
    joined = await gated.call("", JOIN, cluster_pb2.JoinRequest(name="n8", join_secret=secret))
    assert joined.cluster_key == 77
    refused = {event for event in await gated.audited() if event.kind == DENIED}
    assert refused == {
        Event(
            kind=DENIED,
            user=user,
            client="127.0.0.1",
            action="join",
            details=(("member", "n8"),),
            result="JOIN_SECRET_REQUIRED",
        )
        for user in ("", "ann")
    }


@pytest.mark.ci
async def test_a_certificate_that_names_the_member_is_sufficient(gated: Gated) -> None:
    await add(gated, "n9")
    (joining,) = [m.peer for m in gated.node.members() if m.peer.name == "n9"]
    node = gated.access.node_of("")
    named = {"subjectAltName": (("URI", "coordinator://member/n9"),)}
    assert node.admit(joining, "", named) == gated.node.cluster_key
    for other in ({"subject": ((("commonName", "n9"),),)}, {"subjectAltName": (("DNS", "n9"),)}):
        with pytest.raises(RequestError):
            node.admit(joining, "", other)


async def test_nothing_is_needed_without_authentication(gated: Gated) -> None:
    """Nodes of releases without users have no secret to send."""
    await gated.change(DisableAuth())
    request = cluster_pb2.MemberAddRequest(name="n9", peer_address="n9:1")
    assert not (await gated.raw((), ADD, request, cluster_pb2.MemberAddResponse)).join_secret
    asked = cluster_pb2.JoinRequest(name="n9")
    joined = await gated.raw((), JOIN, asked, cluster_pb2.JoinResponse)
    assert joined.cluster_key == gated.node.cluster_key
