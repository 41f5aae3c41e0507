"""Tracks the sub-channels (one per instance) of a balanced channel, and picks one for each call.

A balanced channel spreads gRPC calls over the instances of a service. A sub-channel is the real gRPC channel to one of
these instances.

This module does no input or output. It is not thread-safe: the blocking channel holds its own lock while it uses the
module.
"""

import time
from collections.abc import Callable, Sequence
from typing import Any
from weakref import WeakKeyDictionary

import grpc

from coordinator_client._process import forks
from coordinator_client._process.outage_log import Outage
from coordinator_client._services.balancing import (
    Balancer,
    Call,
    Ejection,
    Policy,
    describe,
    random_rank,
)
from coordinator_client._services.grpc_channels.outcomes import verdict
from coordinator_client._services.grpc_channels.view import target_of
from coordinator_client._services.instances import Instance
from coordinator_client._services.service_table import accepting, usable
from coordinator_client.errors import NoInstance

READY = grpc.ChannelConnectivity.READY
TRANSIENT_FAILURE = grpc.ChannelConnectivity.TRANSIENT_FAILURE
BACK_OFF_S = 1.0
"""The pause between gRPC's attempts to connect. It need not grow, as the registry delists instances that stay down."""
RETRY_S = BACK_OFF_S / 4
"""How often, on average, calls may have a sub-channel replaced; see `SubchannelTable.retry`."""
OPTIONS = (
    ("grpc.max_reconnect_backoff_ms", round(1000 * BACK_OFF_S)),
    # Otherwise, a new sub-channel would share the connection, and so the back-off, of the one that it replaces.
    ("grpc.use_local_subchannel_pool", 1),
)
"""The default options of a sub-channel. They follow the program's options, as gRPC uses the first of the same name."""


class Subchannel:
    """The connection to one instance."""

    def __init__(self, instance: Instance, target: str, now: float) -> None:
        self.instance = instance
        """The instance, as it was last passed to `SubchannelTable.update`."""
        self.target = target
        self.state = grpc.ChannelConnectivity.IDLE
        self.failed = False
        """Whether the last attempt to connect failed."""
        self.outage = Outage()
        self.connecting_since = now
        self.refused = False
        """Whether connecting failed within `BACK_OFF_S`, so that a call can afford to wait for another attempt."""
        self.outdated = False
        """Whether `SubchannelTable.update` is to replace the sub-channel, which is how gRPC's back-off is ended."""
        self.losses = 0
        """How often the connection was lost."""
        self.outstanding = 0
        """The number of calls under way."""
        self.retired = False
        """Whether the sub-channel gets no new calls, because it was replaced, or its instance is gone or not usable."""
        self.channel: Any = None
        """The real channel, a grpc.Channel or a grpc.aio.Channel."""
        self.invocations: WeakKeyDictionary[Any, Any] = WeakKeyDictionary()
        """The real channel's multi-callables (gRPC's objects for calling one method).

        Each is keyed by the corresponding multi-callable of the balanced channel.
        """

    @property
    def pending(self) -> bool:
        """Whether the sub-channel is still connecting: it is not ready, and its last attempt has not failed."""
        return not self.failed and self.state is not READY

    def yields_to(self, instance: Instance) -> bool:
        """Returns whether a new sub-channel should try to connect at once, given the instance as it is listed now."""
        # A server that has asked for a new connection may still be finishing calls on the old one.
        unused = self.state is not READY and not self.outstanding
        return unused and (self.outdated or _news(instance) != _news(self.instance))


class Pick:
    """The assignment of one call to a sub-channel."""

    def __init__(self, subchannel: Subchannel, call: Call) -> None:
        self.subchannel = subchannel
        self.call = call
        self.losses = subchannel.losses
        self.finished = False

    def judge(self, code: grpc.StatusCode | None, details: str | None) -> bool | None:
        """Notes the status with which the call has ended, and returns its `verdict`."""
        self.call._cause = "" if code is None else code.name
        return verdict(code, details)

    @property
    def lost(self) -> bool:
        """Whether the connection that the call used is known to be lost."""
        return self.subchannel.losses != self.losses or self.subchannel.state is not READY


class SubchannelTable:
    """The sub-channels of the instances that can get calls, and a balancer for the connected ones."""

    def __init__(
        self,
        service: str,
        *,
        policy: Policy | None = None,
        tag: str | None = None,
        zone: str | None = None,
        ejection: Ejection | None = Ejection(),  # noqa: B008  # frozen
        port: str | None = None,
        clock: Callable[[], float] = time.monotonic,
        hint: Callable[[], str] = str,
    ) -> None:
        """`hint` returns the end of the message that no instance may get calls."""
        self._service = service
        self._hint = hint
        self._accepts = accepting(tag, zone)
        self._port = port
        self._clock = clock
        self._retry_at = clock()
        self._seen: Sequence[Instance] | None = None
        self._active: dict[str, Subchannel] = {}
        self._ready: tuple[Instance, ...] | None = None
        self._balancer = Balancer(self._list_ready, policy, ejection=ejection, clock=clock)

    def restart_in_child(self) -> None:
        """Abandons the parent's sub-channels in a forked child, which then opens its own; see `forks`."""
        forks.abandon(self._active)
        self._seen, self._active, self._ready = None, {}, None

    @property
    def subchannels(self) -> tuple[Subchannel, ...]:
        """The sub-channels that are not retired."""
        return tuple(self._active.values())

    @property
    def pending(self) -> bool:
        """Whether any sub-channel is still connecting. Calls then wait for it, as on any gRPC channel."""
        return any(subchannel.pending for subchannel in self._active.values())

    @property
    def state(self) -> grpc.ChannelConnectivity:
        """The state of the balanced channel."""
        if any(subchannel.state is READY for subchannel in self._active.values()):
            return READY
        return grpc.ChannelConnectivity.CONNECTING if self.pending else TRANSIENT_FAILURE

    @property
    def unavailable_reason(self) -> str:
        """Why no call can be made, as a sentence."""
        if not self._active:
            which = "" if self._port is None else f" with a TCP port {self._port}"
            return f"no instance of {self._service}{which} may get calls{self._hint()}"
        targets = ", ".join(subchannel.target for subchannel in self._active.values())
        return f"no instance of {self._service} can be reached at {targets}"

    def update(self, instances: Sequence[Instance]) -> tuple[list[Subchannel], list[Subchannel]]:
        """Sets the instances. Returns the new sub-channels, which the caller must open, and the newly retired ones."""
        if instances is self._seen:
            return [], []
        self._seen = instances
        before, self._active, self._ready = self._active, {}, None
        added = []
        for instance in usable(filter(self._accepts, instances)):
            target = target_of(instance, self._port)
            if target is None:
                continue
            subchannel = before.get(instance.id)
            if subchannel is None or subchannel.target != target or subchannel.yields_to(instance):
                subchannel = Subchannel(instance, target, self._clock())
                added.append(subchannel)
                if instance.id in before:
                    subchannel.outage = before[instance.id].outage
            subchannel.instance = instance
            self._active[instance.id] = subchannel
        retired = [
            subchannel
            for id, subchannel in before.items()
            if self._active.get(id) is not subchannel
        ]
        for subchannel in retired:
            subchannel.retired = True
            if subchannel.instance.id not in self._active:
                news = f"{describe(subchannel.instance)} is no longer among the usable instances"
                subchannel.outage.end(self._clock(), news)
        # The first connection gets all calls until the next one is ready, which for a forked job may be all its calls.
        return sorted(added, key=lambda each: random_rank(each.instance)), retired

    def retry(self) -> bool:
        """Has the next `update` replace the refused sub-channels; returns whether there are any.

        A call does this once before it fails, as a server may have returned without any news from the registry.
        """
        if self._clock() < self._retry_at:
            return False
        refused = [each for each in self._active.values() if each.refused and not each.outstanding]
        for subchannel in refused:
            subchannel.outdated, self._seen = True, None
        self._retry_at = self._clock() + RETRY_S * len(refused)
        return bool(refused)

    def note_state(self, subchannel: Subchannel, state: grpc.ChannelConnectivity) -> None:
        """Called when the state of a sub-channel has changed."""
        if subchannel.state is READY and state is not READY:
            subchannel.losses += 1
            subchannel.connecting_since = self._clock()
        if READY in (subchannel.state, state):
            self._ready = None
        subchannel.state = state
        name = describe(subchannel.instance)
        if state is READY:
            subchannel.failed = subchannel.refused = False
            subchannel.outage.end(self._clock(), f"{name} is connected again")
        elif state is TRANSIENT_FAILURE and not subchannel.failed:
            why = f"gRPC can't connect to {subchannel.target}"
            subchannel.outage.note(self._clock(), f"{name} gets no calls", why)
            subchannel.failed = True
            subchannel.refused = self._clock() - subchannel.connecting_since < BACK_OFF_S

    def pick(self, key: str | bytes = b"") -> Pick | None:
        """Assigns a call to a connected sub-channel; None if there is none. The caller must call `finish`."""
        try:
            call = self._balancer.pick(key)
        except NoInstance:
            return None
        subchannel = self._active[call.instance.id]
        subchannel.outstanding += 1
        return Pick(subchannel, call)

    def finish(self, pick: Pick, ok: bool | None) -> bool:
        """Ends a call; see `Call.done` for `ok`. Returns whether its sub-channel is retired and can be closed."""
        if pick.finished:
            return False
        pick.finished = True
        pick.call.done(ok)
        pick.subchannel.outstanding -= 1
        return pick.subchannel.retired and not pick.subchannel.outstanding

    def _list_ready(self) -> tuple[Instance, ...]:
        """Returns the connected instances. The result is the same object while nothing changes, as `Balancer` needs."""
        if self._ready is None:
            self._ready = tuple(
                subchannel.instance
                for subchannel in self._active.values()
                if subchannel.state is READY
            )
        return self._ready


def _news(instance: Instance) -> tuple[object, ...]:
    """Returns the facts whose change suggests that an instance's server has returned."""
    return instance.create_revision, instance.session, instance.version, instance.state.status
