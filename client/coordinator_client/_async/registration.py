"""Registers an instance of a service, and registers it again whenever that is necessary."""

from __future__ import annotations

import contextlib
import enum
import logging
import math
import weakref
from collections.abc import Callable, Mapping
from typing import Self

from coordinator_client import errors
from coordinator_client._async.blocks import Opening
from coordinator_client._async.check_reporter import CheckReporter
from coordinator_client._async.cleanup import OnFailure
from coordinator_client._async.connection import Connection
from coordinator_client._async.keepalive import CLUSTER_REPLACED
from coordinator_client._async.session import GIVE_UP_TIMEOUT_S, SESSION_UNKNOWN, Session, resume
from coordinator_client._async.txn import Txn
from coordinator_client._async.watch import Watch
from coordinator_client._async.writes import Writes
from coordinator_client._model import calls
from coordinator_client._model.compares import Compare, Key, selector
from coordinator_client._model.operations import Delete, Get, Put
from coordinator_client._model.values import Cause, Event, KeyValue
from coordinator_client._model.watch_cursor import WatchSpec
from coordinator_client._process import forks, sigterm, uwsgi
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
from coordinator_client._transport import io_async as io
from coordinator_client._transport.failures import Backoff
from coordinator_client.pb import kv_pb2, registry_pb2
from coordinator_common import runs, service_reader, validation
from coordinator_common.logs import log as _log
from coordinator_common.service_rules import OPERATORS_STATUSES, definition_fault

SessionMaker = Callable[[Callable[[Session], None]], Session]
REGISTER_ATTEMPTS_MAX = 5
REPORTS_CLOSE_TIMEOUT_S = 1.0
FIRST_TIMEOUT_S_MIN = 1.0
"""How long the first attempt may at least take, even if `open` waits for a shorter time."""

REMOVALS = {
    Cause.DEREGISTERED: "an operator deregistered it",
    Cause.CHECK_FAILED: "a health check removed it",
}
"""Why an instance is removed and stays removed, until its program makes a new registration."""


_last_written = weakref.WeakValueDictionary[tuple[Connection, str], "Registration"]()
"""The registration that each client has written last to the key of a definition. A further one updates it."""


class _Status(enum.Enum):
    """What the cluster has under the id of a registration, as far as this program knows."""

    MISSING = enum.auto()
    """Nothing, or something unknown: the instance has to be written."""
    LISTED = enum.auto()
    """This registration."""
    REPLACED = enum.auto()
    """Another registration with the same id."""
    REMOVED = enum.auto()
    """Nothing, and it must stay so: see REMOVALS."""


class Registration(Opening):
    """An instance of a service under a session of its own; made by `Client.register`.

    Use it as a context manager: the instance is registered at the start of the block, and deregistered at its end,
    after the time to drain if there is one. If an `Exception` ends the block, the instance is `critical` instead of
    `draining`, so that it counts as failed.

    A registration replaces another one with the same id, so that a program can be restarted. The replaced one is
    registered again when the other is gone. An instance is also registered again after its session has ended, and after
    its key was deleted, with the state that it had. If an operator deregistered it, it stays removed. If a health check
    removed it, it stays removed as long as its session lives.

    If no node can be reached for longer than the TTL, the session counts as lost, but the cluster may still have it, as
    after an outage. The registration then continues it, and subscribers see no change. It opens a new one instead if
    the program has read `session`: other keys of the program, such as locks, must end with the lost one.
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
        uwsgi.require_threads("a registration")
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
        """Whether its background work may have begun."""
        self._attempted = False
        self._session: Session | None = None
        self._shared: weakref.WeakSet[Session] = weakref.WeakSet()
        """The sessions that the program has read. They may own other keys, which must end with a loss."""
        self._status = _Status.MISSING
        self._deregistered = False
        """Whether an operator has removed it, which outlasts its session."""
        self._rank = 0
        """See `runs.rank_of`; 0: it has not registered in this cluster."""
        self._cluster_id = 0
        """The cluster that it was last written to."""
        self._seen_revision = 0
        """Changes of the definition up to this revision are known."""
        self._watch: Watch | None = None
        self._state_unwritten = False
        """Whether the program has set a state that may not be written yet."""
        self._state_failed = False
        """Whether a call to write that state has failed, so that the background work must write it."""
        self._programs_states = {_as_read(instance.state)}
        """The states of the program that the cluster may have: the last one written, and those set since."""
        self._reporters = {
            name: CheckReporter(
                connection,
                check_key(instance.service, instance.id, name),
                definition["ttl_ms"],
                {"service": instance.service, "instance": instance.id, "check": name},
            )
            for name, definition in instance.check_definitions.items()
            if definition.get("kind") == service_reader.TTL
        }
        self._predecessor: Registration | None = None
        """The registration that this one updates, until the update is known to be written."""
        self._may_change_results = True
        """False: the user has no right to the results of checks, which it does not need in order to register."""
        self._mutex = io.Mutex()
        self._stop = io.Flag()
        self._registered = io.Flag()
        self._first_attempt_done = io.Flag()
        """Set when the first attempt has registered the instance or was refused, and when `open` no longer waits."""
        self._refusal: errors.CoordinatorError | None = None
        """Why trying again is useless; `open` raises it."""
        self._logged_error: type[errors.CoordinatorError] | None = None
        """The kind of the last error, which was logged once."""
        self._session_unused = False
        """Whether the session is new and nothing was written under it yet."""
        self._other: int | None = None
        """The session of the registration that replaced this one, after this was logged."""
        self._worker: io.Worker | None = None
        self._inherited = False
        """Whether it belongs to the process that this one was forked from."""
        forks.register(self)

    def restart_in_child(self) -> None:
        """See `forks`: the registration belongs to the parent, and remains."""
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
        """The registered instance; its state is the one that this program set last."""
        return self._instance

    @property
    def session(self) -> Session | None:
        """The session of the registration: another one after a loss, and None before the first."""
        self._warn_unless_opened()
        session = self._session
        if session is not None:
            self._shared.add(session)
        return session

    @property
    def registered(self) -> bool:
        """Whether the cluster lists this registration, as far as this program knows.

        False while another registration has the id, and after an operator or a health check removed the instance.
        """
        self._warn_unless_opened()
        session = self._session
        return self._registered.is_set() and session is not None and not session.lost.is_set()

    async def wait_registered(self, timeout_s: float | None = None) -> bool:
        """Waits until the cluster lists the registration, at most `timeout_s` seconds; returns whether it does."""
        self._warn_unless_opened()
        self._check_process()
        return await self._registered.wait(timeout_s)

    async def open(self) -> Self:
        """Registers the instance and returns the registration; raises Unavailable, LimitExceeded, …

        With `wait_s`, it does not raise because no node can be reached or the cluster has no room: the instance is
        registered as soon as that is possible.
        """
        if self._opened or self._stop.is_set():
            raise errors.Closed(
                "a registration can be opened only once: make another one with Client.register"
            )
        self._opened = True
        name = f"coordinator-register-{self._instance.id}"
        async with OnFailure(self._undo_open):
            if self._wait_s is None:
                await self._register_first()
            self._started = True
            self._worker = io.Worker(self._stay_registered, name)
            if self._wait_s is not None:
                await self._first_attempt_done.wait(self._wait_s)
                with self._mutex:
                    self._first_attempt_done.set()
                if self._refusal is not None:
                    raise self._refusal
        sigterm.track(self)
        return self

    async def _undo_open(self) -> None:
        if self._started:
            await self._deregister(GIVE_UP_TIMEOUT_S)
            return
        # It can be opened again.
        self._opened = False
        session, self._session = self._session, None
        if session is not None:
            await session._give_up()

    async def close(self, *, drain_s: float | None = None) -> None:
        """Deregisters the instance. If no node can be reached, it is removed after the session's TTL.

        `drain_s`: how many seconds the instance is `draining` before that, so that callers start nothing new with it;
        by default the `drain_s` of `Client.register`. Raises InvalidArgument if it is not a number of seconds.
        """
        drain_s = self._drain_s if drain_s is None else validation.wait(drain_s, "drain_s")
        await self._close(drain_s, InstanceState("draining") if drain_s > 0 else None)

    async def __aexit__(self, *exception: object) -> None:
        error = next((each for each in exception if isinstance(each, Exception)), None)
        if error is None:
            await self.close()
        else:
            note = f"its program raised {type(error).__name__}"
            await self._close(self._drain_s, InstanceState("critical", note))

    async def _close(self, drain_s: float, last_state: InstanceState | None) -> None:
        if self._stop.is_set():
            return
        async with OnFailure(lambda: self._deregister(GIVE_UP_TIMEOUT_S)):
            if last_state is not None and self.registered:
                await self._drain(drain_s, last_state)
            await self._deregister(None)

    @io.shielded
    async def _deregister(self, timeout_s: float | None) -> None:
        if not self._stop.is_set():
            await self._connection.cleanup.run(lambda: self._shut_down(timeout_s))

    async def _shut_down(self, timeout_s: float | None) -> None:
        with self._mutex:
            self._stop.set()
            session, watch = self._session, self._watch
        self._registered.clear()
        if watch is not None:
            watch.cancel()
        session_alive = session is not None and not session.lost.is_set()
        if session is not None:
            await session.close(timeout_s=timeout_s)
        for reporter in self._reporters.values():
            # Without the instance, its results do not count. If they can't be deleted now, they are after their TTL.
            await reporter.close(REPORTS_CLOSE_TIMEOUT_S)
        if self._worker is not None:
            # If it is still waiting for a session to be opened, it will close that session itself.
            await self._worker.join(self._connection.timeout_s if session_alive else 0.0)

    async def _drain(self, drain_s: float, state: InstanceState) -> None:
        """Sets the state, and waits until the time is over or the registration is lost."""
        try:
            await self.set_state(state.status, state.note)
        except errors.CoordinatorError as error:
            _log.warning("%s is deregistered without draining: %s", self._instance.id, error)
            return
        session = self._session
        if session is not None:
            await session.lost.wait(drain_s)

    async def set_state(self, status: str, note: str = "") -> None:
        """Writes the instance's state: one of those in docs/reference/keys.md, such as `draining`, and a note.

        Raises SessionLost while the instance is not registered, and Unavailable or DeadlineExceeded if no node answers.
        The state is then written as soon as possible, unless an operator has set a drain or maintenance.
        """
        state = InstanceState(status, note)
        state.to_json()
        self._check_process()
        with self._mutex:
            self._instance = changed(self._instance, state=state)
            self._state_unwritten = True
            self._programs_states.add(_as_read(state))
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
            await write_state(self._writes, service, id, state, session.id)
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
        self._note_state_written(state)

    def _write_state_later(self) -> None:
        self._state_failed = True
        if (watch := self._watch) is not None:
            watch.cancel()

    def _note_state_written(self, state: InstanceState) -> bool:
        """Returns False if `set_state` has been called with another state meanwhile."""
        with self._mutex:
            if self._instance.state != state:
                return False
            self._state_unwritten, self._programs_states = False, {_as_read(state)}
            return True

    async def report(self, check: str, status: str = "passing", note: str = "") -> None:
        """Reports the result of a check that was registered as a TtlCheck: `passing`, `warning` or `critical`.

        The result is valid for the TTL of the check, so report again before that is over. Nothing is written if the
        result has not changed, while another registration has the same id, and after an operator or a health check
        removed the instance. Raises InvalidArgument if there is no such check, Closed before `open` and after `close`,
        and Unavailable or DeadlineExceeded if no node could be reached.
        """
        reporter = self._reporters.get(check) if isinstance(check, str) else None
        if reporter is None:
            raise errors.InvalidArgument(
                f"{self._name} has no TTL check named {validation.shown(check)}"
            )
        self._check_process()
        if not self._opened or self._stop.is_set():
            raise errors.Closed("the registration is not open")
        result = CheckResult(status, note)
        if self._status in (_Status.REPLACED, _Status.REMOVED):
            result_json(result)
        else:
            await reporter.report(result)

    # --- staying registered ---------------------------------------------------------------------

    @property
    def _name(self) -> str:
        return f"{self._instance.service}/{self._instance.id}"

    async def _stay_registered(self) -> None:
        pauses = Backoff(1)
        # The first attempt ends about when `open` stops waiting, which can then raise the reason.
        timeout_s = None if self._wait_s is None else max(self._wait_s, FIRST_TIMEOUT_S_MIN)
        while not self._stop.is_set():
            try:
                await self._register(timeout_s)
                self._first_attempt_done.set()
                await self._follow()
                pauses, self._logged_error = Backoff(1), None
            except errors.Closed as error:
                self._refuse(error)
                return
            except errors.SessionNotFound:
                # The next attempt opens another session.
                await self._stop.wait(pauses.next_s())
            except errors.CoordinatorError as error:
                if _is_refusal(error) and self._refuse(error):
                    return
                self._log_error(error)
                await self._stop.wait(pauses.next_s())
            timeout_s = None

    def _refuse(self, error: errors.CoordinatorError) -> bool:
        """Makes `open` raise the error if it still waits for the first attempt; returns whether it does."""
        with self._mutex:
            if self._first_attempt_done.is_set():
                return False
            self._refusal = error
            self._first_attempt_done.set()
            return True

    def _log_error(self, error: errors.CoordinatorError) -> None:
        """Logs each kind of error once, until the registration works again."""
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

    async def _register_first(self) -> None:
        """Like `_register`; a session that ends before the instance is written is replaced a few times."""
        for _ in range(REGISTER_ATTEMPTS_MAX - 1):
            with contextlib.suppress(errors.SessionNotFound):
                return await self._register()
        return await self._register()

    async def _register(self, timeout_s: float | None = None) -> None:
        """Opens a session if there is none, within `timeout_s` seconds, and writes the instance if necessary."""
        if self._session is not None:
            await self._register_now(timeout_s)
            return
        pacing, succeeded = self._connection.new_registrations, False
        # `open` must still have time to learn of a refusal.
        await pacing.begin(math.inf if self._wait_s is None else self._wait_s / 2)
        try:
            if self._stop.is_set():
                raise errors.Closed("the registration was closed")
            await self._register_now(timeout_s)
            succeeded = True
        finally:
            pacing.finish(succeeded=succeeded)

    async def _register_now(self, timeout_s: float | None) -> None:
        session = self._session
        if session is not None and session.lost.is_set():
            await session.close()
            session = await self._resume_session(session)
        if session is None:
            session = await self._open_session(timeout_s)
        if self._state_failed:
            self._state_failed = False
            if self._status is _Status.LISTED and self._state_unwritten:
                self._status = _Status.MISSING
        if self._status is not _Status.MISSING:
            return
        for _ in range(REGISTER_ATTEMPTS_MAX):
            try:
                if await self._write(session):
                    break
            except errors.SessionNotFound:
                session.declare_lost(SESSION_UNKNOWN)
                raise
        else:
            raise errors.Unavailable(
                f"{self._name} was not registered: other programs changed its keys {REGISTER_ATTEMPTS_MAX} times"
            )

    async def _open_session(self, timeout_s: float | None) -> Session:
        session = self._make_session(self._note_loss)
        async with OnFailure(session._give_up):
            await session.open(timeout_s=timeout_s)
            self._status = _Status.REMOVED if self._deregistered else _Status.MISSING
            self._session_unused = True
            await self._use_session(session)
        return session

    async def _resume_session(self, lost: Session) -> Session | None:
        """Continues a lost session if the cluster still has it, as after an outage. Subscribers then see no change."""
        session = None if lost in self._shared else await resume(lost, self._note_loss)
        if session is None:
            return None
        await self._use_session(session)
        if self._status is _Status.LISTED and self._state_unwritten:
            self._status = _Status.MISSING
        elif self._status is _Status.LISTED:
            self._note_listed(session, self._seen_revision)
        return session

    async def _use_session(self, session: Session) -> None:
        with self._mutex:
            closed = self._stop.is_set()
            if not closed:
                self._session = session
                self._registered.clear()
        if closed:
            await session.close()
            raise errors.Closed("the registration was closed")

    async def _write(self, session: Session) -> bool:
        """Writes definition and state, unless another program changes them meanwhile; returns False to try again.

        The first time, this registration replaces another one with the same id. Later, it leaves a newer one alone. If
        the outcome is not known, the attempt is repeated: writing the same keys under the same session twice does no
        harm.
        """
        first = self._instance.create_revision == 0
        if first and self._predecessor is None:
            self._predecessor = self._updated()
        found, revision = await self._read()
        definition, state = found[self._definition_key], found[self._state_key]
        if self._rank > revision > 0:
            self._rank = 0  # The cluster was replaced by an empty one.
        if definition and not first and not self._may_replace(definition, state, session):
            self._note_replaced(definition, revision)
            return True
        previous: service_reader.StoredValue | None
        same_run: Registration | None
        if definition is not None and definition.session == session.id:
            same_run, previous = self, definition
            self._rank = self._rank or runs.rank_of(definition)
            last = runs.state_kept(state.value, None) if state else service_reader.InstanceState()
        elif (same_run := self._predecessor if first else self) is not None:
            restored = session.cluster_id != same_run._cluster_id
            run = None if restored else await same_run._recall()
            if run is not None and not first and (cause := _removal(run, session)) is not None:
                self._note_removed(cause)
                return True
            is_own = run is None and (definition is None or same_run._is_equal(definition.value))
            last = runs.state_kept(
                state.value if state and is_own else None, run, restored=restored
            )
            previous = definition if is_own else None
            if run is not None and not run.was_replaced:
                previous = run.definition.kv
        else:
            last = previous = None
        if self._predecessor is not None:
            # The other registration must not warn that another program has its id.
            self._predecessor._other = session.id
        wanted = self._instance.state
        txn = self._new_txn().when(
            _unchanged(self._definition_key, definition), _unchanged(self._state_key, state)
        )
        txn.then(
            Put(self._definition_key, runs.with_rank(self._definition, self._rank), session),
            Put(self._state_key, self._state_to_write(wanted, last, same_run).to_json(), session),
        )
        self._change_results(txn, found, previous, session)
        try:
            result = await txn.commit()
        except errors.PermissionDenied:
            if not self._result_keys():
                raise
            self._may_change_results = False
            return False
        except errors.OutcomeUnknown:
            return False
        if not result.succeeded:
            return False
        revision, self._cluster_id = result.revision, session.cluster_id
        self._rank = self._rank or revision
        self._take_reporters()
        _last_written[self._connection, self._definition_key] = self
        with self._mutex:
            self._instance = changed(
                self._instance,
                create_revision=revision if definition is None else definition.create_revision,
                mod_revision=revision,
                session=session.id,
            )
        if not self._note_state_written(wanted):
            return False
        self._note_listed(session, revision)
        return True

    def _new_txn(self) -> Txn:
        # Repeating the transaction is harmless, so it needs no write number, nor the session that issues those.
        return Txn(self._connection, Writes(self._connection))

    async def _read(self) -> tuple[dict[str, KeyValue | None], int]:
        """Returns the definition, the state and the results of checks by key, and the revision of the read; 0: none."""
        keys = self._definition_key, self._state_key, *self._result_keys().values()
        # Most ids are new, so the very first attempt expects no keys instead of reading them.
        attempted, self._attempted = self._attempted, True
        if not attempted and self._predecessor is None:
            return dict.fromkeys(keys), 0
        try:
            read = await self._new_txn().then(*map(Get, keys)).commit()
        except errors.PermissionDenied:
            if not self._result_keys():
                raise
            self._may_change_results = False
            return await self._read()
        found = (each if isinstance(each, KeyValue) else None for each in read.responses)
        return dict(zip(keys, found, strict=True)), read.revision

    def _state_to_write(
        self,
        wanted: InstanceState,
        last: service_reader.InstanceState | None,
        same_run: Registration | None,
    ) -> InstanceState:
        """Chooses between the program's state, `wanted`, and the stored one, `last`.

        `same_run` is the registration that had `last`: this one, or the one that it updates. None: it was another run.
        """
        if last is None or same_run is None:
            return wanted
        if same_run is self:
            kept = not self._state_unwritten or runs.is_operators(last, self._programs_states)
        else:
            is_operators = runs.is_operators(last, same_run._programs_states)
            kept = is_operators and wanted.status not in OPERATORS_STATUSES
        return InstanceState(last.status, last.note) if kept else wanted

    def _result_keys(self) -> dict[str, str]:
        """Returns the keys of the results that a write may have to move or delete, by check.

        Readers ignore what nodes wrote under another session, so those results only matter to an update.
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
        """Adds to a transaction what `runs.result_changes` decides. This registration's own reports always stay."""
        if not (keys := self._result_keys()):
            return
        own = {each.session for each in self._reporters.values()} - {0}
        results = {n: kv for n, key in keys.items() if (kv := found[key]) and kv.session not in own}
        moved, deleted = runs.result_changes(previous, self._definition, session.id, results)
        txn.when(*(_unchanged(key, found[key]) for key in keys.values()))
        txn.then(*(Put(keys[name], results[name].value, session) for name in moved))
        txn.then(*(Delete(keys[name]) for name in deleted))

    async def _recall(self) -> runs.Memory | None:
        """Returns what the cluster's history has of this registration."""
        try:
            definitions = await self._versions(self._definition_key)
            states = await self._versions(self._state_key)
        except errors.RequestRefused as error:
            if not _is_refusal(error):
                raise
            return None  # It is better listed with the program's own state than not at all.
        return runs.recall(
            definitions,
            states,
            lambda each: self._is_equal(each.kv.value) and runs.rank_of(each.kv) == self._rank,
        )

    async def _versions(self, key: str) -> list[runs.Version]:
        request = kv_pb2.HistoryRequest(key=key.encode(), limit=runs.VERSIONS_MAX)
        reply = await self._connection.call(calls.HISTORY, request, safe=True)
        versions = map(calls.key_version, reply.versions)
        return [runs.Version(each.kv, each.cause.name if each.deleted else "") for each in versions]

    def _is_equal(self, definition: bytes) -> bool:
        return runs.without_rank(definition) == self._definition

    def _updated(self) -> Registration | None:
        """Returns the open registration of the same client that this one updates."""
        other = _last_written.get((self._connection, self._definition_key))
        if other is None or other._stop.is_set() or other._status is _Status.REMOVED:
            return None
        return None if runs.is_successor(other._definition, self._definition) else other

    def _take_reporters(self) -> None:
        """Takes over the reports of the registration that this one has updated, so that closing it leaves them."""
        other, self._predecessor = self._predecessor, None
        if other is not None:
            own, theirs = self._reporters, other._reporters
            for name in own.keys() & runs.checks_kept(other._definition, self._definition):
                own[name], theirs[name] = theirs[name], own[name]

    def _may_replace(self, definition: KeyValue, state: KeyValue | None, session: Session) -> bool:
        """Whether an existing definition does not belong to a newer live registration."""
        fields = validation.json_object(definition.value)
        if fields is None or definition_fault(fields) is not None:
            return True
        if definition.session in (session.id, self._instance.session):
            return True
        guarded = state is not None and service_reader.parse_state(state.value).guarded
        if runs.has_precedence(self._rank, definition, guarded=guarded):
            return True
        # After a loss, an equal definition may come from an earlier session of this registration. Only then: otherwise
        # two equal registrations would replace each other without end.
        may_be_own = (
            runs.rank_of(definition) == self._rank or session.cluster_id != self._cluster_id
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

    async def _follow(self) -> None:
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
            # From here on a loss cancels the watch; an earlier one ends this loop.
            while not (self._stop.is_set() or session.lost.is_set() or self._state_failed):
                for event in (await watch.next()).events:
                    self._handle(event, session)
                if self._status is _Status.MISSING:
                    return
        except errors.Compacted:
            # The changes are not known any more: read the definition again.
            if self._status is not _Status.REMOVED:
                self._status = _Status.MISSING
        except errors.ClusterMismatch:
            session.declare_lost(CLUSTER_REPLACED)
        except errors.Closed:
            if self._connection.closed:
                raise
        finally:
            self._seen_revision = max(self._seen_revision, watch.next_revision - 1)
            self._watch = None
            await watch.close()

    def _handle(self, event: Event, session: Session) -> None:
        """Handles a change of the definition."""
        if self._status is _Status.REMOVED or (event.is_put and event.kv.session == session.id):
            return
        listed = self._status is _Status.LISTED
        if event.is_put and not listed:
            # Probably still another registration's, but the cluster may only have kept it after that one was lost:
            # check.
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
            "%s is not registered any more: %s; it stays removed until its program makes a new registration",
            self._name, REMOVALS[cause],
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


async def write_state(
    writes: Writes, service: str, id: str, state: InstanceState, session: int = 0
) -> None:
    """Writes the state of an existing instance, under the session that owns its definition.

    `session`: the session that must own it; 0: any. Raises NotFound if there is no such instance, and RequestRefused
    with the reason SESSION_MISMATCH if another session owns it.
    """
    request = registry_pb2.SetStateRequest(
        service=validate_service(service),
        id=validate_id(id),
        state=f"STATE_{state.status.upper()}",
        note=state.note,
        session=session,
    )
    await writes.call(calls.SET_STATE, request)


def _is_refusal(error: errors.CoordinatorError) -> bool:
    """Whether trying again is useless. Space, quotas and limits may be free again later."""
    passing = (errors.NotFound, errors.LimitExceeded)
    refused = isinstance(error, errors.RequestRefused) and not isinstance(error, passing)
    return refused or isinstance(error, errors.TlsMismatch)


def _removal(run: runs.Memory, session: Session) -> Cause | None:
    """Returns why history says that a run must stay away; see REMOVALS."""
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
