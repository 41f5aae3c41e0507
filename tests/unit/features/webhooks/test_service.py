"""The gRPC API for webhooks checks the same rights and writes the same audit entries as the HTTP API."""

import grpc
import pytest

from coordinator.audit.entries import CHANGE
from coordinator_client._model import webhooks
from coordinator_client.pb import webhook_pb2 as pb
from tests.unit.access.conftest import ACCOUNTS, running


async def test_users_reach_only_their_own(tmp_path, target):
    async with running(ACCOUNTS, tmp_path) as gated:

        async def call(user, name, request):
            reply = {"List": pb.ListWebhooksResponse}.get(name, pb.WebhookResponse)
            method = f"coordinator.v1.Webhooks/{name}"
            return await gated.raw(gated.metadata(user), method, request, reply)

        async def refusal(*arguments):
            with pytest.raises(grpc.aio.AioRpcError) as refused:
                await call(*arguments)
            return refused.value.code().name

        wanted = pb.CreateWebhookRequest(url=target.url(), prefix=b"/a/")
        assert await refusal("bob", "Create", wanted) == "PERMISSION_DENIED"
        everything = pb.CreateWebhookRequest(url=target.url())
        assert await refusal("ann", "Create", everything) == "PERMISSION_DENIED"
        created = await call("ann", "Create", wanted)
        found = webhooks.webhook_of(created.webhook, created.secret)
        assert (found.owner, found.prefix, found.key) == ("ann", b"/a/", None)
        assert found.secret and found.secret not in repr(found)

        for name in ("Get", "Change", "Test", "Delete"):
            request = getattr(pb, f"{name}WebhookRequest")(id=found.id)
            assert await refusal("bob", name, request) == "NOT_FOUND"
            assert await refusal("", name, request) == "UNAUTHENTICATED"
        for user, count in (("ann", 1), ("bob", 0), ("root", 1)):
            listed = await call(user, "List", pb.ListWebhooksRequest())
            assert len(listed.webhooks) == count and found.secret not in str(listed)
        (event,) = (each for each in await gated.audited(user="ann") if each.kind == CHANGE)
        assert (event.action, event.client) == ("create webhook", "127.0.0.1")
        assert not target.bodies
