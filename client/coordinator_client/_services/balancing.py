"""Chooses the instance of a service for each call, and temporarily ejects instances that fail.

Does no input or output: the instances usually come from a `ServiceView` (a local copy of a service's instances), and
the program makes the calls itself.
"""

from __future__ import annotations

import hashlib
import heapq
import inspect
import logging
import math
import random
import threading
import time
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from numbers import Number
from types import TracebackType
from typing import TYPE_CHECKING, Protocol, Self
from uuid import UUID

from coordinator_client._process import forks
from coordinator_client._process.outage_log import Outage
from coordinator_client._services import absence
from coordinator_client._services.ejection import Ejection as Ejection
from coordinator_client._services.instances import Instance
from coordinator_client._services.service_table import accepting, equals_no_text, usable
from coordinator_client.errors import InvalidArgument, NoInstance
from coordinator_common import validation
from coordinator_common.flags.values import is_user_id, text
from coordinator_common.services.service_rules import WEIGHT_DEFAULT

if TYPE_CHECKING:
    from coordinator_client._services.grpc_channels.view import View


_log = logging.getLogger("coordinator_client")

RING_POINTS = 64
"""The number of points on the ring of a consistent hash for an instance of weight 1."""
RING_WEIGHT_MAX = 16
"""The largest weight on the ring. If an instance has a greater weight, all weights are scaled down in proportion."""
RING_SKIPS_PER_POINT = 32
"""Skipping this many unused points of the ring takes about as long as computing one point."""
CYCLES_MAX = 1_000
"""After this many cycles, `Weighted` sets its time back to 0, so that rounding errors stay small."""

Load = Callable[[Instance], int]
"""Returns the number of calls of this program that are under way on an instance."""


class Policy(Protocol):
    """A load-balancing policy, which chooses one of several instances.

    A balancer holds its own lock while it calls the policy, and always passes at least one instance.
    """

    def choose(self, among: Sequence[Instance], load: Load, key: bytes) -> Instance:
        """Returns one of the instances in `among`.

        `among` is the same object in each call as long as the instances don't change. `load` returns the number of
        calls under way on an instance, and `key` is the argument of `Balancer.pick`.
        """
        ...


class RoundRobin:
    """Chooses the instances one after the other."""

    def __init__(self) -> None:
        # `restart_in_child` sets the count at random, so that not all clients start with the same instance.
        self._count = self._size = 0
        self.restart_in_child()
        forks.register(self)

    def restart_in_child(self) -> None:
        """Chooses a random starting point, so that forked children start with different instances, too; see `forks`."""
        self._count = random.randrange(1 << 16)

    def choose(self, among: Sequence[Instance], load: Load, key: bytes) -> Instance:
        """Returns one of the instances in `among`. `Policy.choose` describes the arguments."""
        # A retry chooses among fewer instances. With a fixed step, the call after it could always meet the failing one.
        self._count += 1 if len(among) == self._size else random.randrange(len(among))
        self._size = len(among)
        return among[self._count % len(among)]


class Weighted:
    """Chooses each instance in proportion to its weight, evenly interleaved (earliest deadline first).

    An instance with weight 0 is only chosen if all instances have weight 0. The cycle begins at a random point, so
    that programs which make only one call also follow the weights together.
    """

    def __init__(self) -> None:
        self.restart_in_child()
        forks.register(self)

    def restart_in_child(self) -> None:
        """Lets a forked child begin at a point of its own; see `forks`."""
        self._among: Sequence[Instance] = ()
        self._due: list[tuple[float, int, int, Instance]] = []
        """A heap of each instance with its deadline, place and weight. Its interval is the inverse of the weight."""
        self._now = 0.0

    def choose(self, among: Sequence[Instance], load: Load, key: bytes) -> Instance:
        """Returns one of the instances in `among`. `Policy.choose` describes the arguments."""
        if not _is_same(among, self._among) or self._now > CYCLES_MAX:
            self._build(among)
        self._now, place, weight, chosen = self._due[0]
        heapq.heapreplace(self._due, (self._now + 1 / weight, place, weight, chosen))
        return chosen

    def _build(self, among: Sequence[Instance]) -> None:
        """Starts the time at 0. Each known instance keeps the fraction of its interval that it still waits."""
        placed = [each for each in among if _weight(each)] or among
        weights = [_weight(each) or 1 for each in placed]
        left = {each.id: (due - self._now) * weight for due, _, weight, each in self._due}
        left = left or {random.choices(placed, weights)[0].id: 0.0}
        due = [
            (left.get(each.id, random.random()) / weight, place, weight, each)
            for place, (each, weight) in enumerate(zip(placed, weights, strict=True))
        ]
        heapq.heapify(due)
        self._among, self._due, self._now = among, due, 0.0


class LeastOutstanding:
    """Chooses the instance with the fewest calls in flight from this program, relative to its weight."""

    _among: Sequence[Instance] = ()
    _groups: Sequence[tuple[int, list[int]]] = ()
    """Each weight with the places of its instances in `_among`, the highest weight first."""

    def choose(self, among: Sequence[Instance], load: Load, key: bytes) -> Instance:
        """Returns one of the instances in `among`. `Policy.choose` describes the arguments."""
        if not _is_same(among, self._among):
            groups: dict[int, list[int]] = {}
            for place, instance in enumerate(among):
                groups.setdefault(_weight(instance), []).append(place)
            self._among, self._groups = among, sorted(groups.items(), reverse=True)
        # Among equals, the first from a random place on wins. So the search of a group ends at an idle instance.
        size = len(among)
        start, best = random.randrange(size), (math.inf, 0)
        for weight, places in self._groups:
            if not weight or 1 / weight > best[0]:
                break
            first = bisect_left(places, start)
            for at in range(first - len(places), first):
                calls = load(among[places[at]])
                best = min(best, ((calls + 1) / weight, (places[at] - start) % size))
                if not calls:
                    break
        return among[(start + best[1]) % size]


class PowerOfTwo:
    """Chooses the less busy of two random instances, counting their calls relative to their weights.

    Comparing two random instances spreads the load almost as evenly as comparing all instances (Mitzenmacher 2001).

    With no calls in flight, LeastOutstanding always chooses an instance with the highest weight, while this policy can
    also choose others.
    """

    def choose(self, among: Sequence[Instance], load: Load, key: bytes) -> Instance:
        """Returns one of the instances in `among`. `Policy.choose` describes the arguments."""
        if len(among) == 1:
            return among[0]
        first, second = random.sample(among, 2)
        if not (_weight(first) or _weight(second)):
            # Both instances have weight 0, so choose an instance with a weight above 0, if there is any.
            weighted = [instance for instance in among if _weight(instance)]
            return random.choice(weighted or among)
        return min(first, second, key=lambda instance: _pressure(instance, load))


class ConsistentHash:
    """Sends all calls with the same key to the same instance.

    When an instance is added or removed, most keys stay with the same instance as before (Karger 1997).

    An instance's id determines which hash keys are routed to it. If the instance was registered without an id, its
    address and port are used instead, so it gets the same keys after a restart. If several such instances have the same
    address and port, their additional ports (`ports`) are used as well. Calls without a key, or with an empty one, go
    to random instances, and the first such call logs a warning.
    """

    def __init__(self) -> None:
        self._among: Sequence[Instance] = ()
        self._owners: dict[str, tuple[int, Instance]] = {}
        """The number of points and the instance for the name of each instance in `_among`."""
        self._ring: list[tuple[int, str, int]] = []
        """The position, name and number of each point. Unused points stay, so that a pause needs no new ring."""
        self._built: Counter[str] = Counter()
        """The number of points in `_ring` for each name."""
        self._skips = 0
        self._warned = False

    def choose(self, among: Sequence[Instance], load: Load, key: bytes) -> Instance:
        """Returns one of the instances in `among`. `Policy.choose` describes the arguments."""
        if self._skips > RING_SKIPS_PER_POINT * len(self._ring):
            self._among, self._ring, self._built, self._skips = (), [], Counter(), 0
        if among is not self._among:
            self._build(among)
        if not key and not self._warned:
            self._warned = True
            _log.warning(
                "a call to %s has no key, so ConsistentHash chooses a random instance; give `pick` a key, or send "
                "the header or metadata that `hash_key` names",
                among[0].service,
            )
        at = bisect_left(self._ring, (_hash(key or random.randbytes(8)),))
        while True:
            _, name, number = self._ring[at % len(self._ring)]
            owner = self._owners.get(name)
            if owner is not None and number < owner[0]:
                return owner[1]
            at += 1
            self._skips += 1

    def _build(self, among: Sequence[Instance]) -> None:
        heaviest = max(map(_weight, among))
        scale = min(1.0, RING_WEIGHT_MAX / heaviest) if heaviest else 0.0
        # Instances with weight 0 are on the ring only if there are no others.
        placed = [instance for instance in among if _weight(instance)] or among
        # If an instance has restarted at the same address and its old registration is still listed, both
        # registrations have the same name. The newer registration then gets the calls.
        placed = sorted(placed, key=lambda each: (-each.create_revision, each.id), reverse=True)
        self._owners = {
            name: (max(1, round(RING_POINTS * scale * _weight(instance))), instance)
            for instance, name in zip(placed, _names_on_ring(placed), strict=True)
        }
        needed = Counter({name: count for name, (count, _) in self._owners.items()})
        if needed - self._built:
            if len(self._built) > 2 * len(needed):
                self._ring, self._built = [], Counter()
            self._ring += [
                (_hash(f"{name}#{number}".encode()), name, number)
                for name, count in needed.items()
                for number in range(self._built[name], count)
            ]
            self._ring.sort()
            self._built |= needed
        self._among = among


class ZoneFirst:
    """Prefers the instances of one zone, and uses all instances if that zone has too few.

    This policy only narrows the instances down by zone. `then` is the policy that chooses one of the remaining
    instances.
    """

    def __init__(self, zone: str, then: Policy | None = None, *, at_least: int = 1) -> None:
        """If fewer than `at_least` instances in `zone` can get a call, the instances of all zones are used."""
        if zone is not None and equals_no_text(zone):
            # This is no error, because calls still arrive.
            _log.warning(
                "ZoneFirst prefers no instance, because its zone is %s: give the name of a zone as a string",
                validation.shown(zone),
            )
        self._zone = zone
        self._then = _checked_policy(then, "then")
        self._at_least = validation.whole(at_least, "at_least", at_least=1)
        self._among: Sequence[Instance] = ()
        self._near: Sequence[Instance] = ()

    def choose(self, among: Sequence[Instance], load: Load, key: bytes) -> Instance:
        """Returns one of the instances in `among`. `Policy.choose` describes the arguments."""
        if among is not self._among:
            near = tuple(instance for instance in among if instance.zone == self._zone)
            self._near = near if len(near) >= self._at_least else among
            self._among = among
        return self._then.choose(self._near, load, key)


@dataclass(slots=True)
class _Record:
    """The statistics of this program's own calls to one instance."""

    outstanding: int = 0
    failures: int = 0
    """The number of failed calls in a row."""
    ejections: int = 0
    """The number of ejections without a successful call in between."""
    ejected_until: float = 0.0
    until: float = 0.0
    """The time until which the instance is ejected or paused."""
    exempt_until: float = 0.0
    """The time until which `share_max` does not apply to the pause, as long as another instance is untroubled."""
    refuses_until: float = 0.0
    """The planned end of the last pause, even if a success has ended that pause early."""
    called_since: bool = False
    """Whether a call has begun since the last failure. The success of an older call does not show a recovery."""
    cause: str = ""
    """Why the last failed call failed."""
    outage: Outage = field(default_factory=Outage)

    def urgency(self, now: float) -> tuple[float, ...]:
        """Returns a value that is highest for the instance that is avoided first, if not all can be.

        A bad request fails at healthy instances too, but each success resets their count. So the instances that are
        broken soon rank highest. Only a doubled count matters. Otherwise, two broken instances would swap places after
        each failure, and a policy that takes turns could miss the working one every time.
        """
        return self.ejected_until > now, self.failures.bit_length(), self.until


class Call:
    """One call to an instance.

    As a context manager, it reports the call's result to the balancer. An exception that leaves the `with` block counts
    as a failure of the instance.

    If the `with` block ends with an exception that does not derive from `Exception`, such as `CancelledError` or
    `KeyboardInterrupt`, the call counts as neither a success nor a failure.

    Some errors are not the instance's fault, such as HTTP status 404. Raise them after the `with` block, or the
    balancer counts them as failures and may stop calling a healthy instance. If a library raises them within the block,
    catch them there and call `done` before you raise them again.
    """

    def __init__(self, balancer: Balancer, instance: Instance) -> None:
        self.instance = instance
        self._balancer: Balancer | None = balancer
        self._cause = ""
        """What logs and traces say about the call if it fails."""

    @property
    def endpoint(self) -> str:
        """The instance's `address:port`."""
        return self.instance.endpoint

    def done(self, ok: bool | None = True) -> None:
        """Reports the result of the call. Only the first report counts, even within a `with` block.

        `ok` is True for a success, False for a failure, and None if the result is unknown.
        """
        balancer, self._balancer = self._balancer, None
        if balancer is not None:
            balancer.note(self.instance, ok, self._cause)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if kind is not None:
            # The exception's message is left out, because it may quote a secret.
            self._cause = kind.__name__
        self.done(True if error is None else False if isinstance(error, Exception) else None)


class Balancer(forks.Checked):
    """Spreads calls over the healthy instances of a service. Thread-safe; never waits.

    An instance is healthy if its status is `passing` or `warning`. If this program's calls to an instance keep failing,
    the balancer ejects the instance: it prefers the others for a while. If no instance is healthy, the calls go to the
    spare instances (`Instance.spare`). These may still work: they are unhealthy only because the cluster has lost
    contact with them.

    Policies that use weights choose an instance of weight 0 only if there is no other.
    """

    def __init__(
        self,
        instances: Callable[[], Sequence[Instance]],
        policy: Policy | None = None,
        *,
        tag: str | None = None,
        zone: str | None = None,
        ejection: Ejection | None = Ejection(),  # noqa: B008  # frozen
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """`instances` is a function that returns all instances, such as `ServiceView.instances`.

        The function passed as `instances` must return the same sequence object as long as the instances don't change,
        and a new object when they do: the balancer detects changes by comparing with `is`.

        If `tag` or `zone` is given, only instances with that tag or in that zone are used. With `ejection=None`, the
        balancer never ejects (temporarily stops using) an instance whose calls fail. Each balancer needs its own
        `policy` object.
        """
        if not callable(instances):
            raise InvalidArgument(
                f"instances is {validation.shown(instances)}, not a function: pass view.instances without "
                "calling it, or use view.balancer()"
            )
        if ejection and not (hasattr(ejection, "failures") and hasattr(ejection, "share_max")):
            raise InvalidArgument(
                f"ejection is {validation.shown(ejection)}, not an Ejection: pass one such as "
                "Ejection(failures=5), or None to eject no instance"
            )
        self._instances = instances
        self._policy = _checked_policy(policy, "policy")
        self._filter = tag, zone
        self._accepts = accepting(tag, zone)
        self._view: View | None = None
        """The view that has made this balancer. It also knows the instances that it does not list."""
        self._absence = ""
        """The message of NoInstance for the instances in `_seen`; empty until it is needed."""
        self._ejection = ejection or None
        self._clock = clock
        self._lock = threading.RLock()
        """The lock is reentrant, because a finalizer may end a `Call` while its thread holds this lock."""
        self._records: dict[tuple[object, ...], _Record] = {}
        self._seen: Sequence[Instance] | None = None
        self._healthy: tuple[Instance, ...] = ()
        """The healthy instances, or the spare instances if no instance is healthy."""
        self._by_identity: dict[tuple[object, ...], Instance] = {}
        """The instances in `_healthy`."""
        self._untroubled: tuple[Instance, ...] = ()
        """The instances in `_healthy` that are neither ejected nor paused."""
        self._candidates: tuple[Instance, ...] = ()
        """The instances in `_untroubled`, and those that `share_max` does not allow to be avoided."""
        self._narrowed: tuple[Instance, ...] = ()
        """The last result of `_narrow`."""
        self._fresh_until = 0.0
        """The time at which the next ejection or pause ends, so that `_candidates` must be computed again."""
        self._refusals_until = 0.0
        """The latest `refuses_until` of all records."""
        self._fallback = Outage()
        forks.register_lock(self)

    def restart_in_child(self) -> None:
        """Forgets the statistics in a forked child, as the calls under way belong to the parent; see `forks`."""
        self._lock = threading.RLock()
        self._records = {}
        self._seen = None

    def pick(
        self,
        key: str | bytes | int | UUID = b"",
        *,
        avoid: Callable[[Instance], bool] | None = None,
    ) -> Call:
        """Chooses an instance, and returns a `Call` to it.

        Raises NoInstance if there is neither a healthy instance nor a fallback instance (see `Instance.spare`).

        `key` is the value that ConsistentHash hashes, such as the id of a user. A number or a UUID is converted to a
        string, so 42 and "42" are the same key. An instance for which `avoid` returns True only gets the call if there
        is no other among `instances()`.
        """
        if not isinstance(key, (str, bytes, bytearray, memoryview)):
            if not (isinstance(key, Number | UUID) and is_user_id(key)):
                raise InvalidArgument(
                    f"key is str or bytes, a finite number or a UUID, not {type(key).__name__}"
                )
            key = text(key)
        if avoid is not None:
            validation.callbacks(avoid=avoid)
        return self._pick(validation.to_bytes(key, "key"), avoid)

    def _pick(
        self,
        key: bytes,
        avoid: Callable[[Instance], bool] | None,
        retry: bool = False,
        safest: bool = False,
        repeatable: bool = True,
    ) -> Call:
        """Like `pick`. A call has few retries, so a `retry` prefers untroubled instances regardless of `share_max`.

        A `retry` also prefers an ejected instance to one that it avoids.
        `safest` leaves the policy only those with the fewest failures in a row, a count that outlasts their pauses.
        A call that is not `repeatable` can't make up for a refusal, so it keeps away from instances that keep refusing.
        """
        with self._lock:
            among = self._refresh()
            if not among:
                raise NoInstance(self._describe_absence())
            if avoid is not None:
                groups = (self._untroubled, among, self._healthy) if retry else (among,)
                among = self._narrow(avoid, *groups) or among
            if not repeatable and (now := self._clock()) < self._refusals_until:
                among = self._without_refusing(among, now) or among
            if safest:
                fewest = min(self._record(each).failures for each in among)
                among = self._narrow(lambda i: self._record(i).failures > fewest, among) or among
            chosen = self._policy.choose(among, self._load, key)
            record = self._record(chosen)
            record.outstanding += 1
            record.called_since = True
        return Call(self, chosen)

    def _describe_absence(self) -> str:
        """Returns the message of NoInstance."""
        if (view := self._view) is not None:
            return f"no instance of {view.service} may get calls{absence.hint(view, *self._filter)}"
        if not self._seen:
            return "no instance may get calls: the balancer's function `instances` returns none"
        if not self._absence:
            service, known = self._seen[0].service, list(map(absence.traits_of, self._seen))
            cause = absence.explain(service, known, self._filter)
            self._absence = f"no instance of {service} may get calls: {cause}"
        return self._absence

    def _without_refusing(self, among: tuple[Instance, ...], now: float) -> tuple[Instance, ...]:
        """Leaves out the paused instances that have failed twice in a row, regardless of `share_max`.

        If all instances have refused a call lately, the calls are at fault, so none is left out.
        """

        def has_refused(instance: Instance) -> bool:
            return self._record(instance).refuses_until > now

        if all(map(has_refused, among)):
            return among
        return self._narrow(lambda i: has_refused(i) and self._record(i).failures > 1, among)

    def _narrow(
        self, avoid: Callable[[Instance], bool], *groups: tuple[Instance, ...]
    ) -> tuple[Instance, ...]:
        """Returns the instances that are not avoided, from the first group that has any."""
        for group in groups:
            if left := tuple(i for i in group if not validation.no_coroutine(avoid(i), "avoid")):
                if left != self._narrowed:
                    self._narrowed = left
                return group if len(left) == len(group) else self._narrowed
        return ()

    def instances(self) -> tuple[Instance, ...]:
        """Returns the instances among which `pick` chooses now, unless it is told to avoid them."""
        with self._lock:
            return self._refresh()

    def _is_ejected(self, instance: Instance) -> bool:
        with self._lock:
            record = self._records.get(_identity(instance))
            return record is not None and record.ejected_until > self._clock()

    def note(self, instance: Instance, ok: bool | None, cause: str = "") -> None:
        """Records the result of a call. `Call.done` calls this method."""
        with self._lock:
            record, rule = self._record(instance), self._ejection
            record.outstanding = max(0, record.outstanding - 1)
            if ok:
                record.failures = record.ejections = 0
                if record.until and record.called_since:
                    record.until = record.ejected_until = record.exempt_until = 0.0
                    self._fresh_until = 0.0
                    record.outage.end(self._clock(), f"{describe(instance)} works again")
            elif ok is False:
                record.failures, record.cause = record.failures + 1, cause or "done(False)"
                if rule is not None and record.failures >= rule.failures:
                    now = self._clock()
                    if record.ejected_until <= now:
                        record.ejections += 1
                        pause_s = min(rule.pause_s * record.ejections, rule.pause_s_max)
                        record.ejected_until = now + pause_s
                        why = (
                            f"{record.failures} calls in a row failed, the last with {record.cause}"
                        )
                        self._log(instance, f"{describe(instance)} is ejected", why)
                    self._pause(instance, record.ejected_until)

    def _pause(self, instance: Instance, until: float, exempt_until: float = 0.0) -> None:
        """Prefers other instances until the given time, as far as `share_max` allows.

        An instance that has failed twice in a row is avoided beyond that bound until `exempt_until`. Otherwise, a
        policy that prefers it, such as `ZoneFirst`, would send it every call.
        """
        with self._lock:
            record = self._record(instance)
            if not record.ejections:
                why = f"a call failed with {record.cause}"
                self._log(instance, f"others are preferred to {describe(instance)}", why)
            if record.failures > 1:
                record.exempt_until = max(record.exempt_until, exempt_until)
            if exempt_until:
                record.refuses_until = until
                self._refusals_until = max(self._refusals_until, until)
            record.until = max(record.until, until)
            record.called_since = False
            self._fresh_until = 0.0

    def _log(self, instance: Instance, decision: str, cause: str) -> None:
        """Logs a decision, unless the instance has already left the list, as it does before a planned stop."""
        if _identity(instance) in self._by_identity:
            self._record(instance).outage.note(self._clock(), decision, cause)

    def _refresh(self) -> tuple[Instance, ...]:
        now = self._clock()
        present = self._instances()
        if present is not self._seen:
            self._adopt(present)
        elif now < self._fresh_until:
            return self._candidates
        listed = self._by_identity
        troubled = {i: r for i, r in self._records.copy().items() if r.until > now and i in listed}
        share = (self._ejection or Ejection).share_max
        bound = max(int(share * len(listed)), 1) if share else 0
        ranked = sorted(troubled, key=lambda i: troubled[i].urgency(now), reverse=True)
        avoided = set(ranked[:bound])
        if len(troubled) < len(listed):
            avoided.update(i for i, each in troubled.items() if each.exempt_until > now)
        candidates = tuple(each for i, each in listed.items() if i not in avoided) or self._healthy
        if candidates != self._candidates:
            self._candidates = candidates
        self._untroubled = tuple(each for i, each in listed.items() if i not in troubled)
        ends = (r.exempt_until if r.exempt_until > now else r.until for r in troubled.values())
        self._fresh_until = min(ends, default=float("inf"))
        return self._candidates

    def _adopt(self, present: Sequence[Instance]) -> None:
        """Takes a new list of instances, and stops avoiding those that the registry shows as recovered."""
        self._seen, before = present, self._by_identity
        self._absence = ""
        self._healthy = usable(filter(self._accepts, present))
        self._by_identity = {_identity(each): each for each in self._healthy}
        now = self._clock()
        for first in self._healthy[:1]:
            if first.healthy:
                self._fallback.end(now, f"calls to {first.service} go to healthy instances again")
            else:
                decision = f"calls to {first.service} go to instances whose sessions have ended"
                self._fallback.note(now, decision, "no instance is healthy")
        for identity, record in self._records.copy().items():
            old, new = before.get(identity), self._by_identity.get(identity)
            if old is not None and new is None:
                record.outage.end(now, f"{describe(old)} is no longer among the usable instances")
            if old is None or new is None:
                del self._records[identity]
                if record.outstanding:
                    self._records[identity] = _Record(record.outstanding)
            elif _has_recovered(old, new):
                # A changed registration does not prove a recovery, so the count of failures in a row is kept.
                record.outage.end(now, f"{describe(new)} is listed as recovered")
                self._records[identity] = _Record(
                    record.outstanding, record.failures, outage=record.outage
                )

    def _record(self, instance: Instance) -> _Record:
        identity = _identity(instance)
        record = self._records.get(identity)
        if record is None:
            record = self._records[identity] = _Record()
        return record

    def _load(self, instance: Instance) -> int:
        record = self._records.get(_identity(instance))
        return 0 if record is None else record.outstanding


def _checked_policy(policy: Policy | None, name: str) -> Policy:
    """Returns the policy, by default a new RoundRobin. Raises InvalidArgument if it can't choose an instance."""
    if not policy:
        return RoundRobin()
    if not callable(getattr(policy, "choose", None)):
        raise InvalidArgument(
            f"{name} is {validation.shown(policy)}, not a policy: pass RoundRobin(), Weighted(), LeastOutstanding(), "
            "PowerOfTwo(), ConsistentHash(), ZoneFirst(zone), or an object with a method `choose`"
        )
    if isinstance(policy, type) and inspect.isfunction(policy.choose):
        # A class is a policy, too, if its `choose` needs no `self`.
        try:
            inspect.signature(policy.choose).bind((), None, b"")
        except TypeError:
            raise InvalidArgument(
                f"{name} is the class {policy.__name__}, not an object of it: write {policy.__name__}()"
            ) from None
    return policy


def describe(instance: Instance) -> str:
    """Returns the name of an instance in the log."""
    return f"the instance {instance.id} of {instance.service} at {instance.endpoint}"


def random_rank(instance: Instance) -> float:
    """Returns a sort key by which each instance comes first in proportion to its weight."""
    return random.expovariate(weight) if (weight := _weight(instance)) else float("inf")


def _identity(instance: Instance) -> tuple[object, ...]:
    """Returns a value that distinguishes an instance before a restart from the same instance after the restart.

    `create_revision` alone can't distinguish them: if the restarted instance replaces a registration that is still
    listed, it keeps the old `create_revision`.
    """
    ports = instance.port, *instance.ports.values()
    return instance.id, instance.create_revision, instance.address, ports, instance.version


def _has_recovered(old: Instance, new: Instance) -> bool:
    """Returns whether an instance has registered again with another session, or its status has improved."""
    return new.session != old.session or (new.healthy, new.passing) > (old.healthy, old.passing)


def _names_on_ring(instances: Sequence[Instance]) -> list[str]:
    """Returns for each instance a name that the instance keeps when it restarts.

    Named ports are part of a name only where they tell instances apart. So an instance that is alone at its endpoint
    keeps its keys when one of its named ports changes.
    """
    workers = {(each.endpoint, _named_ports(each)) for each in instances if each.generated_id}
    counts = Counter(endpoint for endpoint, _ in workers)

    def name(instance: Instance) -> str:
        ports = _named_ports(instance) if counts[instance.endpoint] > 1 else ""
        return instance.endpoint + ports if instance.generated_id else instance.id

    return [name(each) for each in instances]


def _named_ports(instance: Instance) -> str:
    return "".join(f" {name}={port}" for name, port in sorted(instance.ports.items()))


def _is_same(among: Sequence[Instance], known: Sequence[Instance]) -> bool:
    """Returns whether the instances are certainly unchanged. A program's own policy may pass a list that it edits."""
    return among is known and isinstance(among, tuple)


def _weight(instance: Instance) -> int:
    return WEIGHT_DEFAULT if instance.weight is None else instance.weight


def _pressure(instance: Instance, load: Load) -> float:
    weight = _weight(instance)
    return (load(instance) + 1) / weight if weight else float("inf")


def _hash(content: bytes) -> int:
    return int.from_bytes(hashlib.blake2b(content, digest_size=8).digest(), "big")
