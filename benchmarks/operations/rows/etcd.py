"""etcd's API, with the same stubs for etcd and for Coordinator."""

import base64
import queue
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any

import grpc

from benchmarks.operations.checks import Check, done, each, equals, has
from benchmarks.operations.world import TIMEOUT_S, World
from coordinator.gateways.etcd.pb import concurrency_pb2, kv_pb2, lease_pb2, watch_pb2

OPTIONS = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]


def _kvs(count: int) -> Check:
    return lambda reply: len(reply.kvs) == count


class _Stubs:
    """Each method takes the fields of its request."""

    def __init__(self, w: World) -> None:
        self._w, address = w, w.job.addresses["client"]
        if files := w.job.certificates.get("app"):
            authority, certificate, key = (Path(file).read_bytes() for file in files)
            credentials = grpc.ssl_channel_credentials(authority, key, certificate)
            self._channel = w.enter_context(grpc.secure_channel(address, credentials, OPTIONS))
        else:
            self._channel = w.enter_context(grpc.insecure_channel(address, OPTIONS))
        keys = partial(self._method, kv_pb2, "etcdserverpb.KV")
        leases = partial(self._method, lease_pb2, "etcdserverpb.Lease")
        locks = partial(self._method, concurrency_pb2, "v3lockpb.Lock")
        self.get, self.put, self.txn, self.delete = map(
            keys, ("Range", "Put", "Txn", "DeleteRange")
        )
        self.grant, self.revoke = map(leases, ("LeaseGrant", "LeaseRevoke"))
        self.lock, self.unlock = map(locks, ("Lock", "Unlock"))

    def _method(self, messages: object, service: str, name: str) -> Callable[..., Any]:
        request, reply = (getattr(messages, name + end) for end in ("Request", "Response"))
        call = self._channel.unary_unary(
            f"/{service}/{name}", request.SerializeToString, reply.FromString
        )
        return lambda **fields: call(request(**fields), timeout=TIMEOUT_S, wait_for_ready=True)

    def watch(self, count: int, **fields: Any) -> Any:
        """Returns a stream with `count` equal watches. The caller must cancel it."""
        requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        for _ in range(count):
            requests.put(watch_pb2.WatchRequest(create_request=fields))
        codecs = watch_pb2.WatchRequest.SerializeToString, watch_pb2.WatchResponse.FromString
        call = self._channel.stream_stream("/etcdserverpb.Watch/Watch", *codecs)
        stream = call(iter(requests.get, None))
        stream.add_callback(lambda: requests.put(None))
        return stream

    def puts(self, prefix: str, numbers: Iterable[int], lease: int = 0) -> list[Any]:
        keys = ((prefix + self._w.name(i)).encode() for i in numbers)
        return [{"request_put": {"key": k, "value": self._w.value, "lease": lease}} for k in keys]

    def fill(self, prefix: str, count: int, lease: int = 0) -> int:
        """Writes keys, and returns the last revision."""
        replies = [self.txn(success=self.puts(prefix, b, lease)) for b in self._w.batches(count)]
        return int(replies[-1].header.revision)


def run(w: World, n: int) -> None:
    c, ops = _Stubs(w), min(n // 20, 60)
    first = c.put(key=b"/start").header.revision
    filled, keys = c.fill("/k/", n), [f"/k/{w.name(i)}".encode() for i in range(ops)]
    ranged = partial(c.get, key=b"/k/", range_end=b"/k0")

    def replay() -> int:
        stream, count = c.watch(1, key=b"/k/", range_end=b"/k0", start_revision=first), 0
        while count < n:
            count += len(next(stream).events)
        stream.cancel()
        return count

    w.time("get", lambda: c.get(key=keys[1]), _kvs(1))
    w.time("put", lambda: c.put(key=b"/one", value=w.value), done)
    w.time("range", ranged, _kvs(n), n)
    w.time("range.keys_only", partial(ranged, keys_only=True), _kvs(n), n)
    w.time("range.count", lambda: ranged(count_only=True).count, equals(n))
    w.time("range.first_10", partial(ranged, limit=10), _kvs(10), 10)
    w.time(
        "range.oldest", partial(ranged, limit=1, sort_order="ASCEND", sort_target="CREATE"), _kvs(1)
    )
    if not w.job.certificates:  # With TLS, etcd serves JSON on another port.
        span = {
            "key": base64.b64encode(b"/k/").decode(),
            "range_end": base64.b64encode(b"/k0").decode(),
        }
        w.time("range.json", lambda: w.http("POST", "/v3/kv/range", span), has('"key"', n), n)
    w.time("watch.replay", replay, equals(n), n)
    w.time("range.after_change", ranged, _kvs(n), n, lambda: c.put(key=keys[1], value=w.value))
    c.fill("/k/", n)
    w.time("range.past", partial(ranged, revision=filled), _kvs(n), n)
    w.time("range.past_first_10", partial(ranged, revision=filled, limit=10), _kvs(10), 10)
    for name, count in (("txn.one", 1), ("txn", ops)):
        guards = [{"key": key, "result": "GREATER", "version": 0} for key in keys[:count]]
        call = partial(c.txn, compare=guards, success=c.puts("/t/", range(count)))
        w.time(name, call, lambda reply: reply.succeeded, count)
    gets = [{"request_range": {"key": key}} for key in keys]
    w.time(
        "txn.gets",
        lambda: c.txn(success=gets).responses,
        each(ops, lambda r: r.response_range.kvs),
        ops,
    )
    w.time(
        "delete_prefix",
        lambda: c.delete(key=b"/d/", range_end=b"/d0").deleted,
        equals(n),
        n,
        lambda: c.fill("/d/", n),
    )
    _leases(w, c, n)
    watchers = n // 10
    stream = c.watch(watchers, key=b"/watched")
    w.callback(stream.cancel)
    for _ in range(watchers):
        next(stream)
    w.time(
        "wake.watches",
        lambda: (
            c.put(key=b"/watched", value=w.next_mark().encode())
            and [next(stream) for _ in range(watchers)]
        ),
        each(watchers, lambda reply: reply.events[0].kv.value == w.mark.encode()),
        watchers,
    )


def _leases(w: World, c: _Stubs, n: int) -> None:
    held = [c.grant(TTL=600).ID]

    def attach() -> None:
        held.append(c.grant(TTL=600).ID)
        c.fill("/e/", n, held[-1])

    w.time("lease", lambda: c.revoke(ID=c.grant(TTL=600).ID), done)
    w.time("lock", lambda: c.unlock(key=c.lock(name=b"/l", lease=held[0]).key), done)
    w.time(
        "lease.revoke_keys",
        lambda: c.revoke(ID=held.pop()),
        lambda _: not c.get(key=b"/e/", range_end=b"/e0").count,
        n,
        attach,
    )
