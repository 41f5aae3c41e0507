"""The gRPC service `coordinator.v1.Webhooks`, which manages webhooks through `WebhookManager`."""

from functools import partial

import msgspec

from coordinator.access.user_node import UserNode
from coordinator.api import render
from coordinator.audit.entries import host_of
from coordinator.features.webhooks.definitions import Sent
from coordinator.features.webhooks.management import Client, Report, WebhookManager
from coordinator.net.rpc import Call, Service, Unary, deadline_of
from coordinator.plugins.interface import Host
from coordinator_client.pb import webhook_pb2 as pb


class WebhookService:
    """Implements the service's gRPC methods with the rights of one user."""

    def __init__(self, host: Host, manager: WebhookManager, node: UserNode) -> None:
        self._host = host
        self._manager = manager
        self._node = node

    def service(self) -> Service:
        """Returns the service for a gRPC server."""
        return Service(
            "coordinator.v1.Webhooks",
            (
                Unary("Create", pb.CreateWebhookRequest, pb.WebhookResponse, self._create),
                Unary("List", pb.ListWebhooksRequest, pb.ListWebhooksResponse, self._list),
                Unary("Get", pb.GetWebhookRequest, pb.WebhookResponse, self._get),
                Unary("Change", pb.ChangeWebhookRequest, pb.WebhookResponse, self._change),
                Unary("Test", pb.TestWebhookRequest, pb.TestWebhookResponse, self._test),
                Unary("Delete", pb.DeleteWebhookRequest, pb.DeleteWebhookResponse, self._delete),
            ),
        )

    def _client(self, call: Call) -> Client:
        node = self._node
        deadline_s = partial(deadline_of, call, node.timing)
        return Client(
            node,
            host_of(call.peer),
            deadline_s,
            lambda: node.read(local=False, min_revision=0, deadline=deadline_s()),
            partial(self._host.require_user, call),
        )

    def _response(self, report: Report, secret: str = "") -> pb.WebhookResponse:
        header = render.header(self._node)
        return pb.WebhookResponse(header=header, webhook=_webhook(report), secret=secret)

    async def _create(self, call: Call, request: pb.CreateWebhookRequest) -> pb.WebhookResponse:
        report = await self._manager.create(
            self._client(call),
            request.url,
            request.prefix if request.HasField("prefix") else None,
            request.key if request.HasField("key") else None,
            request.service if request.HasField("service") else None,
            request.start_revision or None,
            "start_revision",
        )
        return self._response(report, report.webhook.definition.secret)

    async def _list(self, call: Call, request: pb.ListWebhooksRequest) -> pb.ListWebhooksResponse:
        found = map(_webhook, await self._manager.list_all(self._client(call)))
        return pb.ListWebhooksResponse(header=render.header(self._node), webhooks=found)

    async def _get(self, call: Call, request: pb.GetWebhookRequest) -> pb.WebhookResponse:
        return self._response(await self._manager.show(self._client(call), request.id))

    async def _change(self, call: Call, request: pb.ChangeWebhookRequest) -> pb.WebhookResponse:
        paused = request.paused if request.HasField("paused") else None
        url = request.url if request.HasField("url") else None
        report = await self._manager.change(self._client(call), request.id, paused, url)
        return self._response(report)

    async def _test(self, call: Call, request: pb.TestWebhookRequest) -> pb.TestWebhookResponse:
        client = self._client(call)
        deadline_s = None if call.deadline is None else client.deadline_s()
        sent = await self._manager.test(client, request.id, deadline_s)
        return pb.TestWebhookResponse(header=render.header(self._node), delivery=_delivery(sent))

    async def _delete(
        self, call: Call, request: pb.DeleteWebhookRequest
    ) -> pb.DeleteWebhookResponse:
        revision = await self._manager.delete(self._client(call), request.id)
        return pb.DeleteWebhookResponse(header=render.header(self._node, revision))


def _webhook(report: Report) -> pb.Webhook:
    definition, progress = report.webhook.definition, report.progress
    return pb.Webhook(
        id=report.webhook.id,
        url=definition.url,
        prefix=definition.prefix,
        key=definition.key,
        service=definition.service,
        owner=report.webhook.owner,
        state=report.state,
        gone=definition.gone,
        revision=progress.revision,
        behind=report.behind,
        error=progress.error,
        failing_since_ms=progress.failing_since_ms,
        retry_ms=report.retry_ms,
        deliveries=map(_delivery, progress.deliveries),
    )


def _delivery(sent: Sent) -> pb.WebhookDelivery:
    return pb.WebhookDelivery(**msgspec.structs.asdict(sent))
