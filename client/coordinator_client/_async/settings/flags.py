"""Feature flags. The client keeps a copy of their definitions, and evaluates them locally."""

import contextlib
import copy
import difflib
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Self, cast
from uuid import UUID

from coordinator_client import errors
from coordinator_client._async.core.cleanup import OnFailure
from coordinator_client._async.core.deadline import NEVER, Deadline
from coordinator_client._async.core.keys import KeySpace
from coordinator_client._async.core.watch import (
    Watch,
    fallback_deadline,
    next_batch,
    report_sparse_progress,
)
from coordinator_client._async.settings.flag_use import UseReporter
from coordinator_client._async.views.live_view import JOIN_TIMEOUT_S, LiveView, OnError, Reader
from coordinator_client._async.views.progress import Progress
from coordinator_client._async.views.view_saver import ViewSaver
from coordinator_client._model.values import EventBatch, KeyValue, Pending
from coordinator_client._services.stored_views import StoredView
from coordinator_client._transport import io_async as io
from coordinator_common.flags.definitions import key_fault
from coordinator_common.flags.evaluation import (
    FLAG_NOT_FOUND,
    NOT_READY,
    SCALARS,
    TYPE_MISMATCH,
    Evaluation,
    failed,
    fit,
    for_invalid_user,
)
from coordinator_common.flags.table import PREFIX, FlagTable, encode_name, name_of
from coordinator_common.flags.values import is_user_id, text
from coordinator_common.logs import log as _log
from coordinator_common.validation import shown

FILL_TIMEOUT_S = 10.0
FIRST_READ_S = 1.0
"""How long after the first read of unopened flags the blocking client's reads wait for them to be loaded."""
STORED_AS = "feature flags"
"""The name under which the flags are stored in the file `keep_in`."""
MISSES_MAX = 100
"""For how many flags a `Flags` object logs that they give the default. Programs may build names from their input."""
COMPARED_MAX = 1_000
"""With more flags than this, no similar name is suggested, because the search would delay the evaluation."""


NO_ATTRIBUTES: Mapping[str, Any] = {}
ID_TYPES = frozenset({str, int, UUID, type(None)})
"""The usual types of a user's id, whose values need no check."""


class FlagChanges(Reader[str]):
    """An iterator over the names of flags that change; made by `Flags.changes`."""


class Flags(LiveView[str]):
    """All feature flags, updated in the background and evaluated in this program; made by `Client.flags`.

    Use it as a context manager. When the block is entered, all flags are loaded. While no node can be reached, the
    flags keep their last known definitions, and `stale` is True. Evaluating a flag needs no network request, and never
    raises an error.

    Flags that were not opened load themselves in the background when they are first read. The blocking client waits
    for that during the first second, but a client on an event loop can't. Until they are loaded, evaluations give the
    default, with the error `PROVIDER_NOT_READY`, and the other reads raise Closed.
    """

    def __init__(
        self,
        keys: KeySpace,
        watch: Watch,
        on_change: Callable[[Sequence[str]], object] | None = None,
        on_stale: Callable[[bool], object] | None = None,
        saver: ViewSaver | None = None,
        keep_wait_s: float | None = None,
        on_error: OnError | None = None,
    ) -> None:
        super().__init__(watch, "the view of the feature flags", "coordinator-flags", on_error)
        report_sparse_progress(watch)
        self._progress = Progress(self._title, [watch])
        self._keys = keys
        self._table = FlagTable[KeyValue]()
        self._reporter = UseReporter(keys, self._table)
        self._on_change = on_change
        self._on_stale = on_stale
        self._saver = saver
        self._keep_wait_s = keep_wait_s
        self._revision = 0
        self._from_node = False
        """Whether the flags come from a node, rather than from a file."""
        self._known_stale: bool | None = None
        """The value of `stale` that was last passed to `on_stale`, or else its value at `open`; None before `open`."""
        self._reported: dict[str, str] = {}
        """Maps the name of each flag with an invalid definition to the error that was last logged for it."""
        self._warned: set[str] = set()
        """The names of the flags for which a warning about a user's id was logged."""
        self._missed: set[str] = set()
        """The shortened names of the flags that were logged as missing, or as having another type than the default."""
        self._open_called = False
        self._opener: io.Worker | None = None
        """The worker that loads the flags, if they were read without being opened."""
        self._first_reads: Deadline | None = None
        """Until when reads wait for flags that are not loaded; None before the first such read."""
        self._loaded = io.Flag()
        self._told_unloaded = False

    def restart_in_child(self) -> None:
        """Restarts the view in a forked child. If it was still opening itself, the child's next read does that."""
        super().restart_in_child()
        if not self._filled:
            self._opener = self._first_reads = None

    def __repr__(self) -> str:
        return f"<{type(self).__name__}: {self._state}, {len(self._table.flags)} flags as of revision {self._revision}>"

    # --- evaluation -----------------------------------------------------------------------------

    def get[ValueT](
        self,
        key: str,
        default: ValueT,
        user: str | int | UUID | None = None,
        attributes: Mapping[str, Any] = NO_ATTRIBUTES,
    ) -> ValueT:
        """Returns the value of a flag for a user.

        `default` is the value to return if the flag does not exist, if its definition has the state `DISABLED`, or if
        its value has a different type than `default`. A flag that was switched off with `Client.switch_flag` returns
        its own "off" value, not `default`. `user` identifies the user, so that a percentage rollout always gives that
        user the same value; a number or UUID is converted to text, so `42` and `"42"` are the same user. `attributes`
        are facts about the user or the request, such as `{"country": "NL"}`, which the flag's targeting rule can test.

        Other objects count as their `str()`, but these can't be ids: dictionaries, sets, booleans, NaN and infinity,
        classes, functions, OpenFeature's `EvaluationContext`, and objects whose text has a memory address. The flag is
        then evaluated as if no `user` was given, and a warning is logged, once for each flag. An object with a text
        such as `<User 7>` is used as an id, but causes the warning too. A warning is also logged once for a flag whose
        value has another type than `default`. A flag that does not exist is logged once at the level INFO.
        """
        if not self._filled and not self._load_to_evaluate():
            return default
        evaluate = self._table.evaluate if user.__class__ in ID_TYPES else self._evaluate_checked
        found = evaluate(key, user, attributes)
        value: Any = found.value
        if value.__class__ is not default.__class__ or value.__class__ not in SCALARS:
            value, fits = fit(value, default)
            if not fits or found.error == FLAG_NOT_FOUND:
                self._note_miss(key, default, exists=not fits)
        return cast(ValueT, value)

    def evaluate(
        self,
        key: str,
        default: Any,
        user: str | int | UUID | None = None,
        attributes: Mapping[str, Any] = NO_ATTRIBUTES,
    ) -> Evaluation:
        """Evaluates a flag like `get`, and returns the value together with its variant and the reason for choosing it.

        The variant is the name under which the flag's definition lists the value, such as `on`.

        If `user` can't be an id, and neither a rule nor a value for everybody applies, the result has the error
        `INVALID_CONTEXT`. The OpenFeature provider reports the same error.
        """
        if not self._filled and not self._load_to_evaluate():
            return failed(NOT_READY, "the flags are not loaded").for_default(key, default)
        evaluate = self._table.evaluate if user.__class__ in ID_TYPES else self._evaluate_checked
        found = evaluate(key, user, attributes).for_default(key, default)
        if found.error is not None and found.error in (FLAG_NOT_FOUND, TYPE_MISMATCH):
            self._note_miss(key, default, exists=found.error == TYPE_MISMATCH)
        return found

    def _note_miss(self, key: str, default: object, *, exists: bool) -> None:
        """Logs once that a flag gives the program's default, because it does not exist or has another type."""
        if len(self._missed) >= MISSES_MAX:
            return
        if (name := shown(key)) in self._missed:
            return
        self._missed.add(name)
        if exists:
            _log.warning(
                "the value of flag %s is no %s, so the program gets its default: pass a default of the flag's type, "
                "which `coordctl flag show` shows",
                name, type(default).__name__,
            )  # fmt: skip
            return
        names = list(self._table.flags)
        comparable = isinstance(key, str) and len(names) <= COMPARED_MAX
        similar = difflib.get_close_matches(name[1:-1], names, 1, 0.75) if comparable else []
        _log.info(  # Programs are often deployed before their flags are stored.
            "there is no flag %s that this client may read, so the program gets its default: %s",
            name,
            f"did you mean {shown(similar[0])}?" if similar else "see `coordctl flag list`",
        )

    def _evaluate_checked(self, key: str, user: Any, attributes: Mapping[str, Any]) -> Evaluation:
        """Evaluates a flag for a user of an unusual type, and warns if that value does not seem to be an id."""
        valid = is_user_id(user)
        found = self._table.evaluate(key, user if valid else None, attributes)
        # A text in angle brackets may identify a user, as `<User 7>` does, or not, as in `<Request '/'>`. Such a value
        # is used as the id, but with the warning.
        if key not in self._table.flags or (valid and not text(user).startswith("<")):
            return found
        message = (
            f"flag {key} got a value of type {type(user).__name__} instead of a user's id: pass text, a number or a "
            "UUID as the id, and the user's attributes separately"
        )
        if key not in self._warned:
            self._warned.add(key)
            _log.warning("%s", message)
        return found if valid else for_invalid_user(found, message)

    def __contains__(self, key: str) -> bool:
        self._check_filled()
        return key in self._table.flags

    def __len__(self) -> int:
        self._check_filled()
        return len(self._table.flags)

    def names(self) -> tuple[str, ...]:
        """Returns the names of all flags, in ascending order."""
        self._check_filled()
        return tuple(sorted(self._table.flags))

    @property
    def faults(self) -> Mapping[str, str]:
        """The error in each invalid definition, by the flag's name. Such a flag keeps its last valid definition."""
        self._check_filled()
        return dict(self._table.faults)

    @property
    def revision(self) -> int:
        """The revision of the newest change of a flag."""
        return self._revision

    @property
    def stale(self) -> bool:
        """Whether the flags may be outdated, because the client currently receives no updates from the cluster.

        Evaluations then use the last known flags, which may have been loaded from the file `keep_in`.
        """
        return not (self._from_node and self._following)

    # --- reads without `open` -------------------------------------------------------------------

    def _load_to_evaluate(self) -> bool:
        """Returns whether the flags could be loaded in time. If not, it warns once."""
        self._open_in_background()
        if not (self._filled or self._told_unloaded):
            self._told_unloaded = True
            _log.warning(
                "the result of flags() was not opened, so every flag gives its default until the flags are loaded: "
                "use it as a context manager, or call its open()"
            )
        return self._filled

    def _check_filled(self) -> None:
        if not self._filled:
            self._open_in_background()
        super()._check_filled()

    def check_open(self) -> None:
        """Raises Closed if the flags or their client were closed. Flags that were not opened begin to load."""
        if self._filled or self._closed.is_set() or self._ended:
            super().check_open()
        else:
            self._open_in_background(wait=False)

    def _open_in_background(self, *, wait: bool = True) -> None:
        """Begins to load the flags unless that has begun, and waits briefly if the client may block. Never raises."""
        self._cancel_reminder()
        if self._closed.is_set():
            return
        affinity = self._keys._connection._affinity
        with contextlib.suppress(errors.NotUsableHere):
            try:
                affinity.check()
            except errors.NotUsableHere:
                # Flags may be read outside of their client's event loop.
                affinity.call_soon(self._start_opener)
                return
            self._start_opener()
            self._first_reads = self._first_reads or Deadline(FIRST_READ_S)
            if wait:
                io.wait_in_place(self._loaded, self._first_reads.limit_s(FIRST_READ_S))

    def _start_opener(self) -> None:
        with self._mutex:
            if self._opener is None and not self._open_called:
                self._opener = io.Worker(self._open_patiently, self._worker_name)

    async def _open_patiently(self) -> None:
        """Loads the flags as `open` does, but keeps trying, because no caller could be told of an error."""
        self._watch.on_error = self._note_error
        try:
            if self._saver is not None and (stored := await self._saver.load()) is not None:
                await self._fill_in_time(stored)
            else:
                self._apply(await next_batch(self._watch, NEVER))
                with contextlib.suppress(errors.CoordinatorError):
                    await self._restore_valid()
        except errors.Closed:
            self._ended = True
            self._wake_all()
            return
        # The program may have got defaults so far, so every flag has changed for it.
        names = list(self._table.flags)
        with self._mutex:
            self._start()
            for reader in list(self._readers):
                reader.add(names)
        self._report(names)

    # --- updates --------------------------------------------------------------------------------

    async def open(self) -> Self:
        """Waits until all flags are loaded, and returns this object.

        If the flags can't be loaded, the call raises an error such as Unavailable or DeadlineExceeded.

        If no node can be reached and the file given as `keep_in` holds saved flags, the flags are loaded from that
        file. The attribute `stale` is then True.
        """
        with self._mutex:
            if self._open_called or self._closed.is_set():
                raise errors.Closed("flags can be opened only once: call Client.flags again")
            self._open_called = True
        if self._opener is not None:
            async with OnFailure(self.close):
                if not await self._loaded.wait(self._keys._connection.timeout_s + FILL_TIMEOUT_S):
                    raise self._error or errors.Unavailable("no node has sent the feature flags")
            return self
        stored = None if self._saver is None else await self._saver.load()
        async with OnFailure(self.close):
            if stored is None:
                await self._watch.open()
                self._apply(await self._watch._fill(FILL_TIMEOUT_S))
                await self._restore_valid()
            else:
                await self._fill_in_time(stored)
            self._start()
        return self

    def _start(self) -> None:
        if self._saver is not None:
            self._saver.start()
        self._reporter.start()
        self._known_stale = self.stale
        super()._start()
        self._loaded.set()

    async def wait_for_revision(self, revision: int, timeout_s: float | None = None) -> bool:
        """Waits until evaluations reflect all changes up to `revision`, and then returns True.

        Pass the revision from the result of a write such as `Client.switch_flag` or `Client.put_flag`. The timeout and
        the errors are the same as for `Cache.wait_for_revision`.
        """
        deadline = Deadline(timeout_s)
        await self._progress.wait(revision, timeout_s, self.check_open)
        # Flags that open themselves may still be reading the history of invalid definitions.
        while not self._filled:
            self.check_open()
            if not await self._loaded.wait(deadline.limit_s(FIRST_READ_S)) and deadline.passed:
                raise errors.DeadlineExceeded(f"the flags are not loaded after {timeout_s} s")
        return True

    async def _fill_in_time(self, stored: StoredView) -> None:
        # Apply the file first, so that its definitions stay in use for flags whose current definition is invalid.
        self._update(stored.batch())
        deadline = fallback_deadline(self._watch, self._keep_wait_s)
        try:
            self._apply(await next_batch(self._watch, deadline))
        except errors.DeadlineExceeded:
            _log.warning(
                "no node returned the feature flags: using those that were stored at revision %d",
                stored.revision,
            )
        else:
            # The history may have a newer valid definition than the file. If it can't be read, the file's has to do.
            with contextlib.suppress(errors.CoordinatorError):
                await self._restore_valid()

    async def _restore_valid(self) -> None:
        """Restores the last valid definition from history for each flag whose current definition is invalid."""
        for name in [each for each in self._table.faults if not key_fault(each)]:
            versions = await self._keys.history(PREFIX + encode_name(name))
            self._table.restore(name, [each.kv for each in versions if not each.deleted])
            self._save()

    def _apply(self, batch: EventBatch) -> list[str]:
        changed = [] if batch.progress else self._update(batch)
        self._from_node = True
        if not batch.progress:
            self._save()
        self._progress.note(batch.revision, self._watch.cluster_id if batch.snapshot else None)
        return changed

    def _update(self, batch: EventBatch) -> list[str]:
        """Applies definitions from a node or from the file, and returns the names of the flags that have changed."""
        # Work on a copy: other threads evaluate flags meanwhile, and must see all changes of a transaction at once.
        table = copy.copy(self._table)
        if batch.snapshot or len(batch.events) > 1:
            table.flags = dict(table.flags)
        if batch.snapshot:
            changed = table.replace(batch.kvs)
        else:
            names = [
                table.put(event.kv) if event.is_put else table.delete(event.key)
                for event in batch.events
            ]
            changed = [name for name in names if name is not None]
        self._table.flags = table.flags
        self._revision = batch.revision
        touched = (
            {*table.faults, *self._reported}
            if batch.snapshot
            else [name_of(each.key) for each in batch.events]
        )
        self._note_faults(touched)
        return changed

    def _save(self) -> None:
        if self._saver is not None:
            kvs = tuple(self._table.records.values())
            self._saver.note(EventBatch(self._revision, snapshot=True, kvs=kvs))

    def _note_faults(self, names: Iterable[str]) -> None:
        for name in names:
            if (fault := self._table.faults.get(name)) is None:
                self._reported.pop(name, None)
            elif self._reported.get(name) != fault:
                self._reported[name] = fault
                _log.error(
                    "the definition of feature flag %s can't be used, so it stays as it was: %s",
                    name,
                    fault,
                )

    def _note_served(self, served: bool) -> None:
        super()._note_served(served)
        self._report_stale()

    def _report_stale(self) -> None:
        """Calls `on_stale` if `stale` has changed. Flags from a file stay stale until a node has sent current flags."""
        stale = self.stale
        if self._known_stale not in (None, stale) and not self._closed.is_set():
            self._known_stale = stale
            self._notify("on_stale", self._on_stale, stale)

    def _report(self, changes: list[str]) -> None:
        self._report_stale()
        if changes:
            self._notify("on_change", self._on_change, changes)

    def _wake_all(self) -> None:
        super()._wake_all()
        self._progress.wake_all()

    def changes(self) -> FlagChanges:
        """Returns a new iterator that yields the name of each flag that changes from now on."""
        with self._mutex:
            return self._attach(FlagChanges(self, Pending()))

    async def close(self) -> None:
        """Ends the updates; evaluations keep using the last known flags."""
        await super().close()

    async def _shut_down(self) -> None:
        reachable = self._worker is not None and not self.stale
        await super()._shut_down()
        if self._opener is not None:
            await self._opener.join(JOIN_TIMEOUT_S)
        await self._reporter.close(reachable=reachable)
        if self._saver is not None:
            await self._saver.close()
