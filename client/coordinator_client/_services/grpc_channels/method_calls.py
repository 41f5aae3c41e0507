"""The base class of the multi-callables (gRPC's objects for calling one method) of both balanced channels."""

from typing import Any

from coordinator_client._services.grpc_channels.subchannels import Pick


class MethodCalls[ChannelT]:
    """Makes the calls of one gRPC method. Takes the same arguments as `grpc.Channel.unary_unary` and its siblings."""

    KIND = ""
    """The name of the channel method that creates this kind of multi-callable, such as `unary_unary`."""

    def __init__(
        self,
        channel: ChannelT,
        method: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool = False,
    ) -> None:
        self._channel = channel
        self._method = (method, request_serializer, response_deserializer)

    def _invocation(self, pick: Pick) -> Any:
        """Returns this method's multi-callable on the channel to the picked instance, and creates it on first use."""
        invocations = pick.subchannel.invocations
        invocation = invocations.get(self)
        if invocation is None:
            invocation = invocations[self] = self._create(pick.subchannel.channel)
        return invocation

    def _create(self, channel: Any) -> Any:
        return getattr(channel, self.KIND)(*self._method)
