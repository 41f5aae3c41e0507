# Generated from coordinator_client/_async/services/registration.py by scripts/unasync.py; edit that file instead.
"""Registers an instance of a service, and registers it again whenever that is necessary.

An instance is stored in two keys that belong to the registration's session: the *definition* (address, port, checks and
so on) and the *state* (such as `passing` or `draining`). The result of each health check has another key. A background
worker watches the definition, and writes the instance again if it disappears.

A *run* is one lifetime of the program behind an instance id: a restarted program is a new run. The *rank* of a run is
the revision at which it first registered. If two live runs use the same id, the run with the higher rank keeps the id.
A client *updates* its instance by opening a second registration with the same id, address, port and version; both
registrations then count as the same run. `coordinator_common.services.reregistration` has the rules for runs.
"""

import contextlib
import enum
import logging
import math
import weakref
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple, Self

from coordinator_client import errors
from coordinator_client._model import calls
from coordinator_client._model.compares import Compare, Key, selector
from coordinator_client._model.operations import Delete, Get, Put
from coordinator_client._model.values import Cause, Event, KeyValue
from coordinator_client._model.watch_cursor import WatchSpec
from coordinator_client._process import forks, signals, sigterm
from coordinator_client._services.instances import (
    CheckResult,
    Instance,
    InstanceState,
    changed,
    check_key,
    definition_key,
    result_json,
    state_key,
    validate_id,
    validate_service,
)
from coordinator_client._sync.core.blocks import Opening
from coordinator_client._sync.core.cleanup import OnFailure
from coordinator_client._sync.core.connection import Connection
from coordinator_client._sync.core.keepalive import CLUSTER_REPLACED
from coordinator_client._sync.core.session import (
    GIVE_UP_TIMEOUT_S,
    SESSION_UNKNOWN,
    Session,
    resume,
)
from coordinator_client._sync.core.txn import Txn
from coordinator_client._sync.core.watch import Watch
from coordinator_client._sync.core.writes import Writes
from coordinator_client._sync.services.check_reporter import CheckReporter
from coordinator_client._transport import io_sync as io
from coordinator_client._transport.failures import Backoff
from coordinator_client.pb import kv_pb2, registry_pb2
from coordinator_common import session_marks, validation
from coordinator_common.logs import log as _log
from coordinator_common.services import reregistration, service_reader
from coordinator_common.services.service_rules import OPERATORS_STATUSES, definition_fault

SessionMaker = Callable[[Callable[[Session], None]], Session]
REGISTER_ATTEMPTS_MAX = 5
REPORTS_CLOSE_TIMEOUT_S = 1.0
FIRST_TIMEOUT_S_MIN = 1.0
"""The shortest timeout of the first attempt to register. It applies even if the program's `wait_s` is shorter."""

FINAL_DRAIN = InstanceState(reregistration.FINAL_DRAIN.status, reregistration.FINAL_DRAIN.note)

REMOVALS = {
    Cause.DEREGISTERED: "an operator deregistered it",
    Cause.CHECK_FAILED: "a health check removed it",
}
"""The causes of deletion that a registration does not undo, with the text to log for each cause.

The instance stays removed until its program makes a new registration. The exception is an instance that a health check
removed: it is registered again if its session is lost and a new session is opened.
"""


_last_written = weakref.WeakValueDictionary[tuple[Connection, str], "Registration"]()
"""Maps a client's connection and the key of a definition to the registration that last wrote that key.

If the same client opens another registration for that key, the new registration may be an update of the one stored
here.
"""


class _Status(enum.Enum):
    """The state of the registration's instance id in the cluster, as far as this program knows."""

    MISSING = enum.auto()
    """The instance is not in the cluster, or its keys have changed in an unknown way. It may have to be written."""
    LISTED = enum.auto()
    """The cluster lists the instance of this registration."""
    REPLACED = enum.auto()
    """Another registration with the same id has replaced this registration."""
    REMOVED = enum.auto()
    """An operator or a health check removed the instance, and it must not be written again; see REMOVALS."""


class _Past(NamedTuple):
    """The traces that a run has left in the cluster. All fields are None for a new run."""

    registration: Registration | None = None
    """The registration that last wrote the run's keys: the one that writes now, or the one that it updates."""
    definition: service_reader.StoredValue | None = None
    """The run's last definition, unless another program has replaced it."""
    state: service_reader.InstanceState | None = None
    """The run's last state, if it is known and may be kept."""
    removal: Cause | None = None
    """The cause of a removal that the registration must not undo."""


class Registration(Opening):
    """An instance of a service, registered under its own session; made by `Client.register`.

    Use it as a context manager: the instance is registered at the start of the block and deregistered at the end. If
    `drain_s` was passed to `Client.register`, the instance is in the state `draining` for that many seconds before it
    is deregistered. If an `Exception` ends the block, the instance is `critical` instead of `draining`, so that it
    counts as failed.

    A new registration replaces an existing registration with the same id, so that a program can be restarted. If the
    older program keeps running, it waits until the newer program's registration has ended, and then registers its own
    instance again. While the registration is open, the client also registers the instance again, with its previous
    state, if its session ends or somebody deletes the key that stores the instance. If an operator deregistered the
    instance, it stays removed. If a health check removed the instance, it stays removed until the registration's
    session ends.

    If no node can be reached for longer than the TTL, the client assumes that the registration's session has expired.
    The cluster may still have that session, for example after an outage of the whole cluster. The registration then
    resumes the session, and programs that watch the service see no change.

    There is one exception: if the program has read the property `session`, the registration opens a new session instead
    of resuming the session that the property returned. Such a program may have attached other keys to the old session,
    such as locks, and expects them to be deleted after the TTL.
    """

    def __init__(
        self,
        connection: Connection,
        instance: Instance,
        make_session: SessionMaker,
        drain_s: float = 0.0,
        wait_s: float | None = None,
        writes: Writes | None = None,
    ) -> None:
        # Raises InvalidArgument now, not after a session was opened.
        self._definition = instance.to_json()
        self._definition_key = definition_key(instance.service, instance.id)
        self._state_key = state_key(instance.service, instance.id)
        self._connection = connection
        self._instance = instance
        self._make_session = make_session
        self._writes = writes or Writes(connection)
        self._drain_s = drain_s
        self._wait_s = wait_s
        self._opened = False
        self._started = False
        """Whether the background worker may have been started."""
        self._attempted = False
        self._session: Session | None = None
        self._shared: weakref.WeakSet[Session] = weakref.WeakSet()
        """The sessions that the program has obtained from the property `session`.

        These sessions are never resumed, because they may own other keys that must end when the session is lost.
        """
        self._status = _Status.MISSING
        self._deregistered = False
        """Whether an operator has deregistered the instance. It then stays removed even under a new session."""
        self._rank = 0
        """The revision at which this run first registered in this cluster (see `reregistration.rank_of`), or 0."""
        self._cluster_id = 0
        """The id of the cluster that the instance was last written to."""
        self._seen_revision = 0
        """The revision up to which this registration has seen all changes of the definition."""
        self._watch: Watch | None = None
        self._state_unwritten = False
        """Whether the program has set a state that might not have been written yet."""
        self._state_failed = False
        """Whether `set_state` has failed to write the state, so that the background worker must write it."""
        self._terminated = False
        """Whether `drain_on_sigterm` has drained this registration."""
        self._final_state: InstanceState | None = None
        """The state that the instance keeps until it is deregistered. It is None until the instance begins to stop."""
        self._programs_states = {_as_read(instance.state)}
        """The states from this program that the cluster might hold: the last one written, and all that were set later.

        If the cluster holds a state `draining` or `maintenance` that is not in this set, an operator has set it.
        """
        self._reporters = {
            name: CheckReporter(
                connection,
                check_key(instance.service, instance.id, name),
                definition["ttl_ms"],
                session_marks.of_check(instance.service, instance.id, name),
            )
            for name, definition in instance.check_definitions.items()
            if definition.get("kind") == service_reader.TTL
        }
        self._predecessor: Registration | None = None
        """The earlier registration of this client that this registration updates.

        It is None if there is no such registration, and once the update is known to be written.
        """
        self._may_change_results = True
        """Whether to read and change the results of health checks; False once the cluster has denied access to them.

        A user can register an instance without that permission.
        """
        self._mutex = io.Mutex()
        self._stop = io.Flag()
        self._registered = io.Flag()
        self._first_attempt_done = io.Flag()
        """Set when the first attempt has succeeded or was refused, or when `open` has stopped waiting for it."""
        self._refusal: errors.CoordinatorError | None = None
        """The error that ended the first attempt and makes retrying useless. `open` raises it."""
        self._logged_error: type[errors.CoordinatorError] | None = None
        """The type of the last error that was logged. Further errors of this type are only logged at debug level."""
        self._session_unused = False
        """Whether the session is new and nothing was written under it yet."""
        self._other: int | None = None
        """The session of the registration that replaced this one; None if there is none.

        The warning about a replacement is logged only if the replacing session differs from this value.
        """
        self._worker: io.Worker | None = None
        self._inherited = False
        """Whether this process is a forked child, and the registration belongs to the parent."""
        forks.register(self)

    def restart_in_child(self) -> None:
        """Ends the registration in a forked child (see `forks`). The instance stays registered for the parent."""
        if self._opened and not self._stop.is_set():
            self._inherited = True
            self._stop.set()
            self._registered.clear()

    def _check_process(self) -> None:
        if self._inherited:
            raise errors.SessionLost(f"the registration of {self._name} is lost: {forks.INHERITED}")

    def __repr__(self) -> str:
        session = self._session
        if self._inherited:
            state = "lost, the parent process has it"
        elif self._stop.is_set():
            state = "closed"
        elif not self._opened:
            state = "not open yet"
        elif session is not None and self.registered:
            state = f"registered under session {session.id}"
        elif self._status is _Status.REPLACED:
            state = "replaced by another registration"
        elif self._status is _Status.REMOVED:
            state = "removed"
        else:
            state = "not registered, about to be"
        instance = self._instance
        name = f"{instance.service}/{instance.id} at {instance.endpoint}"
        return f"<{type(self).__name__} of {name}: {state}>"

    @property
    def instance(self) -> Instance:
        """The registered instance, with the state that this program set last."""
        return self._instance

    @property
    def session(self) -> Session | None:
        """The current session of the registration; None until it has one. If it expires, a new one replaces it."""
        self._warn_unless_opened()
        session = self._session
        if session is not None:
            self._shared.add(session)
        return session

    @property
    def registered(self) -> bool:
        """Whether the cluster lists this registration, as far as this program knows.

        It is False while another registration has the same id, and after an operator or a health check removed the
        instance.
        """
        self._warn_unless_opened()
        session = self._session
        return self._registered.is_set() and session is not None and not session.lost.is_set()

    def wait_registered(self, timeout_s: float | None = None) -> bool:
        """Waits until the cluster lists the instance, at most `timeout_s` seconds; returns whether it is listed."""
        self._warn_unless_opened()
        self._check_process()
        return self._registered.wait(timeout_s)

    def open(self) -> Self:
        """Registers the instance and returns the registration. May raise errors such as Unavailable or LimitExceeded.

        If `Client.register` was given a `wait_s`, this method does not raise when no node can be reached, when the
        cluster's storage is full, or when a quota is used up. The instance is then registered in the background as soon
        as possible.
        """
        if self._opened or self._stop.is_set():
            raise errors.Closed(
                "a registration can be opened only once: make another one with Client.register"
            )
        self._opened = True
        name = f"coordinator-register-{self._instance.id}"
        with OnFailure(self._undo_open):
            if self._wait_s is None:
                self._register_first()
            self._started = True
            self._worker = io.Worker(self._stay_registered, name)
            if self._wait_s is not None:
                self._first_attempt_done.wait(self._wait_s)
                with self._mutex:
                    self._first_attempt_done.set()
                if self._refusal is not None:
                    raise self._refusal
            sigterm.track(self)
            if sigterm.received() and self._final_state is None and self.registered:
                # The signal arrived during the write, so the drain may have missed this registration.
                self._drain(0.0, FINAL_DRAIN)
        return self

    def _undo_open(self) -> None:
        if self._started:
            self._deregister(GIVE_UP_TIMEOUT_S)
            return
        # No worker was started, so the program may call `open` again.
        self._opened = False
        session, self._session = self._session, None
        if session is not None:
            session._give_up()

    def close(self, *, drain_s: float | None = None) -> None:
        """Deregisters the instance. If no node can be reached, the instance is removed after the session's TTL.

        `drain_s` is how many seconds the instance is `draining` before it is deregistered, so that callers start no new
        requests to it; by default the `drain_s` of `Client.register`. Raises InvalidArgument if `drain_s` is not a
        number of seconds.
        """
        drain_s = self._drain_s if drain_s is None else validation.wait(drain_s, "drain_s")
        self._close(drain_s, FINAL_DRAIN if drain_s > 0 else None)

    def __exit__(self, *exception: object) -> None:
        error = next((each for each in exception if isinstance(each, Exception)), None)
        if error is None:
            self.close()
        else:
            note = f"its program raised {type(error).__name__}"
            self._close(self._drain_s, InstanceState("critical", note))

    def _close(self, drain_s: float, last_state: InstanceState | None) -> None:
        if self._stop.is_set():
            return
        with OnFailure(lambda: self._deregister(GIVE_UP_TIMEOUT_S)):
            if last_state is not None and self.registered:
                self._drain(drain_s, last_state)
            self._deregister(None)

    @io.shielded
    def _deregister(self, timeout_s: float | None) -> None:
        if not self._stop.is_set():
            self._connection.cleanup.run(lambda: self._shut_down(timeout_s))

    def _shut_down(self, timeout_s: float | None) -> None:
        with self._mutex:
            self._stop.set()
            session, watch = self._session, self._watch
        self._registered.clear()
        if watch is not None:
            watch.cancel()
        session_alive = session is not None and not session.lost.is_set()
        if session is not None:
            session.close(timeout_s=timeout_s)
        for reporter in self._reporters.values():
            # A short timeout is enough. Check results that can't be deleted now expire after their TTL, and until then
            # discovery ignores them, because their instance is gone.
            reporter.close(REPORTS_CLOSE_TIMEOUT_S)
        if self._worker is not None:
            # If the worker is still waiting for a session to open, the worker will close that session itself.
            self._worker.join(self._connection.timeout_s if session_alive else 0.0)

    def _drain(self, drain_s: float, state: InstanceState) -> None:
        """Sets the instance's final state, then waits for `drain_s` seconds or until the session is lost."""
        if self._final_state is None:
            self._final_state = state
        try:
            self.set_state(state.status, state.note)
        except errors.CoordinatorError as error:
            signals.pass_on()
            _log.warning("%s is deregistered without draining: %s", self._instance.id, error)
            return
        session = self._session
        if session is not None:
            session.lost.wait(drain_s)

    def set_state(self, status: str, note: str = "") -> None:
        """Sets the instance's status, such as `draining`, with a note. docs/reference/keys.md lists the statuses.

        Raises SessionLost while the instance is not registered, and Unavailable or DeadlineExceeded if no node answers.
        Even if the call raises one of these errors, the state is written in the background as soon as possible, unless
        an operator has set the instance to `draining` or `maintenance`.

        Once `close` or `drain_on_sigterm` has begun to drain the instance, this method no longer changes its state. It
        does nothing after `drain_on_sigterm` has deregistered the instance.
        """
        state = InstanceState(status, note)
        state.to_json()
        self._check_process()
        before, unwritten = self._instance.state, self._state_unwritten
        with self._tolerating_shutdown():
            try:
                self._write_state(self._choose_state(state))
            except errors.LimitExceeded:
                # A refused state must not take effect later, when the instance registers again.
                with self._mutex:
                    if self._final_state is None and self._instance.state == state:
                        self._instance = changed(self._instance, state=before)
                        self._state_unwritten = unwritten
                raise

    @contextlib.contextmanager
    def _tolerating_shutdown(self) -> Iterator[None]:
        """Suppresses the errors of a closed registration after SIGTERM, because the program can't foresee the close."""
        try:
            yield
        except errors.CoordinatorError:
            signals.pass_on()
            if not (self._terminated and self._stop.is_set()):
                raise

    def _choose_state(self, state: InstanceState) -> InstanceState:
        """Records and returns the state to write, which is `state` unless the instance is stopping."""
        with self._mutex:
            self._terminated |= sigterm.received()
            if self._terminated or state == FINAL_DRAIN:
                self._final_state = FINAL_DRAIN
            if self._final_state is not None:
                state = self._final_state
            self._instance = changed(self._instance, state=state)
            self._state_unwritten = True
            self._programs_states.add(_as_read(state))
        return state

    def _write_state(self, state: InstanceState) -> None:
        session = self._session
        if session is not None:
            session.check_alive()
        if not self._opened or self._stop.is_set():
            raise errors.Closed("the registration is not open")
        if session is None:
            raise errors.SessionLost(f"{self._name} is not registered yet")
        if self._status in (_Status.REPLACED, _Status.REMOVED):
            raise errors.SessionLost(f"{self._name} is not listed any more", session.id)
        service, id = self._instance.service, self._instance.id
        try:
            write_state(self._writes, service, id, state, session.id)
        except errors.RequestRefused as error:
            if isinstance(error, errors.NotFound) or error.reason == "SESSION_MISMATCH":
                message = f"{self._name} is not listed any more: {error.message}"
                raise errors.SessionLost(message, session.id) from error
            if not _is_refusal(error):
                self._write_state_later()
            raise
        except BaseException:
            self._write_state_later()
            raise
        if not self._note_state_written(state) and self._final_state is not None:
            # This write may have reached the cluster after that of the final state.
            self._write_state(self._choose_state(state))

    def _write_state_later(self) -> None:
        """Leaves the write of the state to the background worker, and wakes the worker by cancelling its watch."""
        self._state_failed = True
        if (watch := self._watch) is not None:
            watch.cancel()

    def _note_state_written(self, state: InstanceState) -> bool:
        """Records that `state` is in the cluster. Returns False instead if the program has set another state since."""
        with self._mutex:
            if self._instance.state != state:
                return False
            self._state_unwritten, self._programs_states = False, {_as_read(state)}
            return True

    def report(self, check: str, status: str = "passing", note: str = "") -> None:
        """Reports the result of a check that was registered as a TtlCheck: `passing`, `warning` or `critical`.

        A reported result is valid for the TTL of the check, so report again before the TTL is over. The result is not
        written to the cluster if it has not changed, or if another registration has taken over the instance's id. Nor
        is it written after an operator or a health check has removed the instance. Raises InvalidArgument if there is
        no such check, Closed before `open` and after `close`, and Unavailable or DeadlineExceeded if no node could be
        reached. After `drain_on_sigterm` has deregistered the instance, this method does nothing.
        """
        reporter = self._reporters.get(check) if isinstance(check, str) else None
        if reporter is None:
            raise errors.InvalidArgument(
                f"{self._name} has no TTL check named {validation.shown(check)}"
            )
        self._check_process()
        with self._tolerating_shutdown():
            if not self._opened or self._stop.is_set():
                raise errors.Closed("the registration is not open")
            result = CheckResult(status, note)
            if self._status in (_Status.REPLACED, _Status.REMOVED):
                result_json(result)
            else:
                reporter.report(result)

    # --- staying registered ---------------------------------------------------------------------

    @property
    def _name(self) -> str:
        return f"{self._instance.service}/{self._instance.id}"

    def _stay_registered(self) -> None:
        """The background worker: registers the instance and watches it, again and again until `close`."""
        pauses = Backoff(1)
        # Give the first attempt about as much time as `open` waits. If the attempt ends with a permanent error, `open`
        # is then still waiting, and can raise that error.
        timeout_s = None if self._wait_s is None else max(self._wait_s, FIRST_TIMEOUT_S_MIN)
        while not self._stop.is_set():
            try:
                self._register(timeout_s)
                self._first_attempt_done.set()
                self._follow()
                pauses, self._logged_error = Backoff(1), None
            except errors.Closed as error:
                signals.pass_on()
                self._refuse(error)
                return
            except errors.SessionNotFound:
                # The next attempt opens another session.
                signals.pass_on()
                self._stop.wait(pauses.next_s())
            except errors.CoordinatorError as error:
                signals.pass_on()
                if _is_refusal(error) and self._refuse(error):
                    return
                self._log_error(error)
                self._stop.wait(pauses.next_s())
            timeout_s = None

    def _refuse(self, error: errors.CoordinatorError) -> bool:
        """Passes the error to `open` to raise; returns False if `open` no longer waits for the first attempt."""
        with self._mutex:
            if self._first_attempt_done.is_set():
                return False
            self._refusal = error
            self._first_attempt_done.set()
            return True

    def _log_error(self, error: errors.CoordinatorError) -> None:
        """Logs an error as a warning. Repeats of the same type of error are logged at debug level until a success."""
        level = logging.DEBUG if self._logged_error is type(error) else logging.WARNING
        self._logged_error = type(error)
        if self._registered.is_set():
            _log.log(
                level, "can't keep the registration of %s up to date now: %s", self._name, error
            )
        else:
            _log.log(
                level,
                "can't register %s now, trying again until it works: %s",
                self._name, error,
            )  # fmt: skip

    def _register_first(self) -> None:
        """Registers the instance for `open`. Retries a few times if the session ends before the instance is written."""
        for _ in range(REGISTER_ATTEMPTS_MAX - 1):
            with signals.suppress(errors.SessionNotFound):
                return self._register()
        return self._register()

    def _register(self, timeout_s: float | None = None) -> None:
        """Opens a session if there is none, and writes the instance if necessary.

        `timeout_s` limits the time for opening the session. A registration that has no session yet first waits for its
        turn. The client lets only a limited number of them proceed at once, so that starting many registrations does
        not delay its other calls.
        """
        if self._session is not None:
            self._register_now(timeout_s)
            return
        pacing, succeeded = self._connection.new_registrations, False
        # Wait for a turn for at most half of `wait_s`, so that `open` still has time to learn of a refusal.
        pacing.begin(math.inf if self._wait_s is None else self._wait_s / 2)
        try:
            if self._stop.is_set():
                raise errors.Closed("the registration was closed")
            self._register_now(timeout_s)
            succeeded = True
        finally:
            pacing.finish(succeeded=succeeded)

    def _register_now(self, timeout_s: float | None) -> None:
        session = self._session
        if session is not None and session.lost.is_set():
            session.close()
            session = self._resume_session(session)
        if session is None:
            session = self._open_session(timeout_s)
        if self._state_failed:
            self._state_failed = False
            if self._status is _Status.LISTED and self._state_unwritten:
                self._status = _Status.MISSING
        if self._status is not _Status.MISSING:
            return
        for _ in range(REGISTER_ATTEMPTS_MAX):
            try:
                if self._write(session):
                    break
            except errors.SessionNotFound:
                session.declare_lost(SESSION_UNKNOWN)
                raise
        else:
            raise errors.Unavailable(
                f"{self._name} was not registered: other programs changed its keys {REGISTER_ATTEMPTS_MAX} times"
            )

    def _open_session(self, timeout_s: float | None) -> Session:
        session = self._make_session(self._note_loss)
        with OnFailure(session._give_up):
            session.open(timeout_s=timeout_s)
            self._status = _Status.REMOVED if self._deregistered else _Status.MISSING
            self._session_unused = True
            self._use_session(session)
        return session

    def _resume_session(self, lost: Session) -> Session | None:
        """Resumes a session that the client considers lost, if the cluster still has it, as after an outage.

        Programs that watch the service then see no change. Returns None if a new session is needed.
        """
        session = None if lost in self._shared else resume(lost, self._note_loss)
        if session is None:
            return None
        self._use_session(session)
        if self._status is _Status.LISTED and self._state_unwritten:
            self._status = _Status.MISSING
        elif self._status is _Status.LISTED:
            self._note_listed(session, self._seen_revision)
        return session

    def _use_session(self, session: Session) -> None:
        with self._mutex:
            closed = self._stop.is_set()
            if not closed:
                self._session = session
                self._registered.clear()
        if closed:
            session.close()
            raise errors.Closed("the registration was closed")

    def _write(self, session: Session) -> bool:
        """Makes one attempt to write the definition and the state; returns False if the caller must try again.

        The write is conditional, so it fails if another program changes the keys meanwhile. The first write of a
        registration replaces any other registration with the same id. Later writes leave a newer registration in place.
        An attempt with an unknown outcome is repeated, because writing the same keys twice under the same session does
        no harm.
        """
        first = self._instance.create_revision == 0
        if first and self._predecessor is None:
            self._predecessor = self._updated()
        found, revision = self._read()
        definition, state = found[self._definition_key], found[self._state_key]
        if self._rank > revision > 0:
            self._rank = 0  # The cluster was replaced by an empty one.
        if definition and not first and not self._may_replace(definition, state, session):
            self._note_replaced(definition, revision)
            return True
        past = self._find_past(definition, state, session, first=first)
        if past.removal is not None:
            self._note_removed(past.removal)
            return True
        if self._predecessor is not None:
            # The registration that is being updated will see that this session has taken over its instance. It must not
            # warn that another program has taken its id.
            self._predecessor._other = session.id
        wanted = self._choose_state(FINAL_DRAIN) if sigterm.received() else self._instance.state
        txn = self._new_txn().when(
            _unchanged(self._definition_key, definition), _unchanged(self._state_key, state)
        )
        txn.then(
            Put(
                self._definition_key,
                reregistration.with_rank(self._definition, self._rank),
                session,
            ),
            Put(
                self._state_key,
                self._state_to_write(wanted, past.state, past.registration).to_json(),
                session,
            ),
        )
        self._change_results(txn, found, past.definition, session)
        written_at = self._commit(txn)
        if written_at is None:
            return False
        self._note_definition_written(definition, session, written_at)
        if not self._note_state_written(wanted):
            return False
        self._note_listed(session, written_at)
        return True

    def _find_past(
        self, definition: KeyValue | None, state: KeyValue | None, session: Session, *, first: bool
    ) -> _Past:
        """Finds this run's last definition and state, in the current keys or else in their history.

        `first` is true if this registration has not written the keys yet.
        """
        if definition is not None and definition.session == session.id:
            self._rank = self._rank or reregistration.rank_of(definition)
            last = (
                reregistration.state_kept(state.value, None)
                if state
                else service_reader.InstanceState()
            )
            return _Past(self, definition, last)
        writer = self._predecessor if first else self
        if writer is None:
            return _Past()
        restored = session.cluster_id != writer._cluster_id
        run = None if restored else writer._recall()
        if run is None:
            # Without history, only the current keys are left, and they may be those of another program.
            if definition is not None and not writer._is_equal(definition.value):
                definition = state = None
            last = reregistration.state_kept(
                state.value if state else None, None, restored=restored
            )
            return _Past(writer, definition, last)
        if not first and (cause := _removal(run, session)) is not None:
            return _Past(removal=cause)
        last_definition = None if run.was_replaced else run.definition.kv
        return _Past(writer, last_definition, reregistration.state_kept(None, run))

    def _commit(self, txn: Txn) -> int | None:
        """Commits the transaction of `_write`. Returns its revision, or None if the write must be tried again."""
        try:
            result = txn.commit()
        except errors.PermissionDenied as denied:
            signals.pass_on()
            if not self._result_keys():
                raise _naming_register(denied) from None
            self._may_change_results = False
            return None
        except errors.OutcomeUnknown:
            signals.pass_on()
            return None
        return result.revision if result.succeeded else None

    def _note_definition_written(
        self, replaced: KeyValue | None, session: Session, revision: int
    ) -> None:
        """Records a successful write. `replaced` is the definition that the write has overwritten, if any."""
        self._cluster_id = session.cluster_id
        self._rank = self._rank or revision
        self._take_reporters()
        _last_written[self._connection, self._definition_key] = self
        with self._mutex:
            self._instance = changed(
                self._instance,
                create_revision=revision if replaced is None else replaced.create_revision,
                mod_revision=revision,
                session=session.id,
            )

    def _new_txn(self) -> Txn:
        # Repeating these transactions is harmless. So they are not numbered writes (writes that the cluster
        # deduplicates), and don't need the extra session that numbered writes use.
        return Txn(self._connection, Writes(self._connection))

    def _read(self) -> tuple[dict[str, KeyValue | None], int]:
        """Reads the definition, the state and the check results. Returns them by key, with the revision of the read.

        The revision is 0 if the read was skipped.
        """
        keys = self._definition_key, self._state_key, *self._result_keys().values()
        # Most ids are new, so the very first attempt skips the read and assumes that the keys don't exist.
        attempted, self._attempted = self._attempted, True
        if not attempted and self._predecessor is None:
            return dict.fromkeys(keys), 0
        try:
            read = self._new_txn().then(*map(Get, keys)).commit()
        except errors.PermissionDenied as denied:
            signals.pass_on()
            if not self._result_keys():
                raise _naming_register(denied) from None
            self._may_change_results = False
            return self._read()
        found = (each if isinstance(each, KeyValue) else None for each in read.responses)
        return dict(zip(keys, found, strict=True)), read.revision

    def _state_to_write(
        self,
        wanted: InstanceState,
        last: service_reader.InstanceState | None,
        same_run: Registration | None,
    ) -> InstanceState:
        """Returns the state to write: either `wanted`, which the program has set, or `last`, which the cluster had.

        `same_run` is the registration to which `last` belonged: this registration, or the one that it updates. None
        means that `last` belonged to another run.
        """
        if last is None or same_run is None or wanted == self._final_state:
            return wanted
        if same_run is self:
            kept = not self._state_unwritten or reregistration.is_operators(
                last, self._programs_states
            )
        else:
            is_operators = reregistration.is_operators(last, same_run._programs_states)
            kept = is_operators and wanted.status not in OPERATORS_STATUSES
        return InstanceState(last.status, last.note) if kept else wanted

    def _result_keys(self) -> dict[str, str]:
        """Returns the keys of the check results that a registration may have to move or delete, by the check's name.

        The keys of TTL checks, which the program reports itself, are included. The keys of checks that the cluster's
        nodes run are only included when this registration updates an earlier one, because an update may have to move
        those results to its new session. In other cases old results need not be deleted, because discovery ignores a
        node's result if it belongs to another session than the instance.
        """
        instance = self._instance
        names = self._reporters if self._predecessor is None else instance.check_definitions
        names = names if self._may_change_results else {}
        return {name: check_key(instance.service, instance.id, name) for name in names}

    def _change_results(
        self,
        txn: Txn,
        found: Mapping[str, KeyValue | None],
        previous: service_reader.StoredValue | None,
        session: Session,
    ) -> None:
        """Adds operations to `txn` that move check results to the new session, or delete them.

        `reregistration.result_changes` decides which results are affected. Results that this registration has reported
        itself are never changed.
        """
        if not (keys := self._result_keys()):
            return
        own = {each.session for each in self._reporters.values()} - {0}
        results = {n: kv for n, key in keys.items() if (kv := found[key]) and kv.session not in own}
        moved, deleted = reregistration.result_changes(
            previous, self._definition, session.id, results
        )
        txn.when(*(_unchanged(key, found[key]) for key in keys.values()))
        txn.then(*(Put(keys[name], results[name].value, session) for name in moved))
        txn.then(*(Delete(keys[name]) for name in deleted))

    def _recall(self) -> reregistration.Memory | None:
        """Looks up this run's last definition and state in the history of the keys; None if the run is not found."""
        try:
            definitions = self._versions(self._definition_key)
            states = self._versions(self._state_key)
        except errors.RequestRefused as error:
            signals.pass_on()
            if not _is_refusal(error):
                raise
            # The cluster refuses to return the history, so the previous state is unknown. It is better to register with
            # the state that the program has set than not to register at all.
            return None
        return reregistration.recall(
            definitions,
            states,
            lambda each: (
                self._is_equal(each.kv.value) and reregistration.rank_of(each.kv) == self._rank
            ),
        )

    def _versions(self, key: str) -> list[reregistration.Version]:
        request = kv_pb2.HistoryRequest(key=key.encode(), limit=reregistration.VERSIONS_MAX)
        reply = self._connection.call(calls.HISTORY, request, safe=True)
        versions = map(calls.key_version, reply.versions)
        return [
            reregistration.Version(each.kv, each.cause.name if each.deleted else "")
            for each in versions
        ]

    def _is_equal(self, definition: bytes) -> bool:
        return reregistration.without_rank(definition) == self._definition

    def _updated(self) -> Registration | None:
        """Returns the open registration of the same client that this registration updates; None if there is none."""
        other = _last_written.get((self._connection, self._definition_key))
        if other is None or other._stop.is_set() or other._status is _Status.REMOVED:
            return None
        return None if reregistration.is_successor(other._definition, self._definition) else other

    def _take_reporters(self) -> None:
        """Takes over the reporters of unchanged TTL checks from the registration that was just updated.

        Otherwise, closing the older registration would delete the results of these checks.
        """
        other, self._predecessor = self._predecessor, None
        if other is not None:
            own, theirs = self._reporters, other._reporters
            for name in own.keys() & reregistration.checks_kept(
                other._definition, self._definition
            ):
                own[name], theirs[name] = theirs[name], own[name]

    def _may_replace(self, definition: KeyValue, state: KeyValue | None, session: Session) -> bool:
        """Returns whether this registration may overwrite `definition`, which is in the cluster now.

        It may do so unless the definition belongs to a newer registration that is still alive.
        """
        fields = validation.json_object(definition.value)
        if fields is None or definition_fault(fields) is not None:
            return True
        if definition.session in (session.id, self._instance.session):
            return True
        guarded = state is not None and service_reader.parse_state(state.value).guarded
        if reregistration.has_precedence(self._rank, definition, guarded=guarded):
            return True
        # A definition that is identical to this registration's may be its own, written under an earlier session that
        # was then lost. Assume so only until the new session is first used. Without that limit, two programs with
        # identical registrations would replace each other forever.
        may_be_own = (
            reregistration.rank_of(definition) == self._rank
            or session.cluster_id != self._cluster_id
        )
        return may_be_own and self._session_unused and self._is_equal(definition.value)

    def _note_listed(self, session: Session, revision: int) -> None:
        with self._mutex:
            if self._stop.is_set() or session.lost.is_set():
                return
            self._status, self._seen_revision = _Status.LISTED, revision
            self._session_unused, self._other = False, None
            self._registered.set()
        if self._logged_error is not None:
            self._logged_error = None
            _log.info("%s is registered", self._name)

    def _note_replaced(self, other: KeyValue, revision: int) -> None:
        self._seen_revision, self._session_unused = revision, False
        self._status = _Status.REPLACED
        self._registered.clear()
        if self._other != other.session:
            self._other = other.session
            _log.warning(
                "%s is registered by another program now, at %s; this one registers again when that is gone",
                self._name, _endpoint_in(other.value),
            )  # fmt: skip

    def _follow(self) -> None:
        """Watches the definition until the instance or its state has to be written again, or the session is lost."""
        session = self._session
        assert session is not None
        key = selector(self._definition_key)
        # After a removal, changes of the definition do not matter, so the watch needs no history.
        start_revision = 0 if self._status is _Status.REMOVED else self._seen_revision + 1
        spec = WatchSpec(key, start_revision=start_revision, cluster_id=session.cluster_id)
        watch = Watch(self._connection, spec, background=True)
        self._watch = watch
        try:
            # From here on, the loss of the session cancels the watch. The loop's condition detects an earlier loss.
            while not (self._stop.is_set() or session.lost.is_set() or self._state_failed):
                for event in (watch.next()).events:
                    self._handle(event, session)
                if self._status is _Status.MISSING:
                    return
        except errors.Compacted:
            # The missed changes were compacted, so the definition has to be read again.
            signals.pass_on()
            if self._status is not _Status.REMOVED:
                self._status = _Status.MISSING
        except errors.ClusterMismatch:
            signals.pass_on()
            session.declare_lost(CLUSTER_REPLACED)
        except errors.Closed:
            signals.pass_on()
            if self._connection.closed:
                raise
        finally:
            self._seen_revision = max(self._seen_revision, watch.next_revision - 1)
            self._watch = None
            watch.close()

    def _handle(self, event: Event, session: Session) -> None:
        """Handles a change of the definition."""
        if self._status is _Status.REMOVED or (event.is_put and event.kv.session == session.id):
            return
        listed = self._status is _Status.LISTED
        if event.is_put and not listed:
            # This event probably means that another registration still has the id. But the cluster also rewrites a
            # definition when it keeps an instance listed whose session was lost (self-preservation), and this
            # registration may replace such an instance. Read the keys again to find out which is the case.
            self._status = _Status.MISSING
            return
        self._registered.clear()
        if listed and event.cause in REMOVALS:
            self._note_removed(event.cause)
        else:
            self._status = _Status.MISSING

    def _note_removed(self, cause: Cause) -> None:
        self._registered.clear()
        self._status, self._deregistered = _Status.REMOVED, cause is Cause.DEREGISTERED
        _log.warning(
            "%s is not registered any more: %s; it stays removed until its program makes a new registration%s",
            self._name, REMOVALS[cause], "" if self._deregistered else " or its session is replaced",
        )  # fmt: skip

    def _note_loss(self, session: Session) -> None:
        if not (self._connection.closed or self._deregistered):
            _log.warning("%s; registering %s again", session.lost_reason, self._name)
        with self._mutex:
            if session is not self._session:
                return  # the instance is registered under another session by now
            self._registered.clear()
            watch = self._watch
        if watch is not None:
            watch.cancel()


def write_state(
    writes: Writes, service: str, id: str, state: InstanceState, session: int = 0
) -> None:
    """Writes the state of an existing instance, under the session that owns its definition.

    `session`: the session that must own the instance; 0 accepts any session. Raises NotFound if there is no such
    instance, and RequestRefused with the reason SESSION_MISMATCH if another session owns it.
    """
    request = registry_pb2.SetStateRequest(
        service=validate_service(service),
        id=validate_id(id),
        state=f"STATE_{state.status.upper()}",
        note=state.note,
        session=session,
    )
    writes.call(calls.SET_STATE, request)


def _is_refusal(error: errors.CoordinatorError) -> bool:
    """Returns whether an error makes retrying useless.

    A lack of space, or an exhausted quota or limit, does not count, because it may end later.
    """
    passing = (errors.NotFound, errors.LimitExceeded)
    refused = isinstance(error, errors.RequestRefused) and not isinstance(error, passing)
    return refused or isinstance(error, errors.TlsMismatch)


def _removal(run: reregistration.Memory, session: Session) -> Cause | None:
    """Returns the cause of the run's deletion if that cause forbids registering again (see REMOVALS); else None."""
    if run.removal == Cause.CHECK_FAILED.name and run.definition.kv.session == session.id:
        return Cause.CHECK_FAILED
    return Cause.DEREGISTERED if run.removal == Cause.DEREGISTERED.name else None


def _as_read(state: InstanceState) -> service_reader.InstanceState:
    return service_reader.InstanceState(state.status, state.note)


def _unchanged(key: str, found: KeyValue | None) -> Compare:
    return Key(key).mod_revision == (0 if found is None else found.mod_revision)


def _endpoint_in(definition: bytes) -> str:
    """Returns the address in a definition, for messages."""
    fields = validation.json_object(definition) or {}
    return f"{fields.get('address')}:{fields.get('port')}"


def _naming_register(denied: errors.PermissionDenied) -> errors.PermissionDenied:
    """Returns the error with the grant that a registration needs. The node sees only that a read is not allowed."""
    message = denied.message.replace(" ROLE --discover ", " ROLE --register ")
    return errors.PermissionDenied(message, denied.reason, denied.details)
