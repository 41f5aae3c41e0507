# Generated from coordinator_client/_async/settings/live_config.py by scripts/unasync.py; edit that file instead.
"""The configuration of a program, kept up to date.

The settings are merged from *documents*, which are keys below /config/. A configuration *fits* the program if it can be
converted to the program's type of settings. A *fault* is an error in the configuration, which the program reports to
the cluster for operators to see.
"""

import json
import os
import time
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Self

from coordinator_client import errors
from coordinator_client._model.guarded_settings import guarded
from coordinator_client._model.sealed_settings import Unsealing, carry_over
from coordinator_client._model.values import EventBatch, KeyValue
from coordinator_client._process import forks, signals
from coordinator_client._sync.core import callbacks
from coordinator_client._sync.core.blocks import Opening
from coordinator_client._sync.core.cleanup import OnFailure
from coordinator_client._sync.core.deadline import Deadline
from coordinator_client._sync.core.watch import Watch, cleanup_of, fallback_deadline
from coordinator_client._sync.settings.reporter import Reporter
from coordinator_client._sync.views.cache import FILL_TIMEOUT_S
from coordinator_client._sync.views.joint_keys import JointKeys
from coordinator_client._sync.views.live_view import JOIN_TIMEOUT_S, OnError
from coordinator_client._sync.views.view_saver import ViewSaver
from coordinator_client._transport import io_sync as io
from coordinator_common.configuration.keys import prefix_of
from coordinator_common.configuration.merged import Merged
from coordinator_common.configuration.reports import UNRESOLVED, report_of
from coordinator_common.configuration.sources import Request, find_sources
from coordinator_common.configuration.text import InvalidDocument
from coordinator_common.configuration.typed import Binding, bind
from coordinator_common.configuration.values import Properties, Unfilled, budgeted
from coordinator_common.logs import log as _log
from coordinator_common.validation import shown

WORKER_NAME = "coordinator-config"
KEY_CHECK_S = 1.0
"""How often a program that has refused a change looks whether its key file has changed."""
_WITHOUT_KEYS = Unsealing(None, keep_sealed=False)


@dataclass(frozen=True)
class _Loaded[SettingsT]:
    """A configuration that was read successfully, and fits the program's type of settings."""

    properties: Properties
    binding: Binding[SettingsT]
    revision: int
    documents: frozenset[str]
    """The keys of the documents that apply to this program."""
    report: bytes
    """The report that says that the program uses this version."""
    opened: frozenset[str]
    """The names of the properties that have the text of a sealed value."""


class LiveConfig[SettingsT](Opening):
    """The configuration of a program, updated in the background; made by `Client.config`.

    Use it as a context manager: when the block is entered, `current` has the settings. Each change replaces the
    settings as a whole. A transaction counts as one change, even if it writes several configuration documents.

    If a changed configuration document can't be parsed or converted to the settings type, the settings stay as they
    are, and `error` has the reason. While no node can be reached, or the cluster denies the client access, `current`
    has the last known settings, and `stale` is True. The updates resume when the cause is gone.
    """

    def __init__(
        self,
        request: Request,
        open_watch: Callable[[str], Watch],
        into: type[SettingsT],
        on_change: Callable[[SettingsT], object] | None,
        on_error: OnError | None,
        saver: ViewSaver | None,
        keep_wait_s: float | None,
        reporter: Reporter,
        strict: bool = False,
        version_reporter: Reporter | None = None,
        unsealing: Unsealing = _WITHOUT_KEYS,
    ) -> None:
        """`open_watch` returns a watch of a prefix.

        `reporter` reports faults to the cluster. `version_reporter` reports which version of the configuration is in
        use.
        """
        self._request = request
        prefixes = [prefix_of(application) for application in request.all_applications]
        watches = {each: open_watch(each) for each in prefixes}
        self._keys = JointKeys(watches, self._report_error)
        self._first_watch = watches[prefixes[0]]
        self._into = into
        self._strict = strict
        self._unsealing = unsealing
        self._newest: Sequence[KeyValue] = ()
        """The documents that were last taken from the cluster, whether or not they are valid."""
        self._on_change = on_change
        self._on_error = on_error
        self._saver = saver
        self._keep_wait_s = keep_wait_s
        self._reporter = reporter
        self._version_reporter = version_reporter
        self._stored_at_s: float | None = None
        """The Unix time at which the file `keep_in` was written, while it stands in for the nodes; else None."""
        self._loaded: _Loaded[SettingsT] | None = None
        self._error: errors.InvalidConfig | None = None
        self._unread: Sequence[KeyValue] | None = None
        """The documents that the worker is reading. If the process forks meanwhile, the child must read them, too."""
        self._applying: _Loaded[SettingsT] | None = None
        """The configuration of the latest call of `on_change`, until that call has ended."""
        self._failure = ""
        """The fault that says that the latest call of `on_change` has raised, or an empty text."""
        self._fault = ""
        """The fault that is being reported, or an empty text."""
        self._worker: io.Worker | None = None
        forks.register(self)

    def restart_in_child(self) -> None:
        """Restarts the background worker in a forked child (see `forks`), because only the parent has its thread."""
        self._applying = None
        if self._worker is not None:
            self._worker = io.resume_in_child(self._follow, WORKER_NAME)

    def __repr__(self) -> str:
        state = "stale" if self.stale else "current"
        return f"<{type(self).__name__} of {','.join(self._request.applications)}: {state}, revision {self.revision}>"

    # --- what the program reads -----------------------------------------------------------------

    @property
    def current(self) -> SettingsT:
        """The current settings.

        To get several values from the same version, read `current` once and take all values from that object.
        """
        return self._known.binding.settings

    @property
    def properties(self) -> Properties:
        """All settings as a flat mapping, keyed by paths such as `server.hosts[0]`."""
        return self._known.properties

    @property
    def revision(self) -> int:
        """The revision of the newest configuration document that `current` was built from; 0 before `open`."""
        return 0 if self._loaded is None else self._loaded.revision

    @property
    def error(self) -> errors.CoordinatorError | None:
        """The reason why the newest configuration documents are not in use; None if they are in use.

        The error is InvalidConfig if the documents can't be parsed or converted to the settings type. Any other error
        says why the client can't watch for changes: for example PermissionDenied, LoginFailed, or Unavailable if no
        node has answered within the client's timeout. A broken connection is not an error until that timeout has
        passed.
        """
        return self._keys.error or self._error

    @property
    def stale(self) -> bool:
        """Whether the settings may be outdated, because the client currently receives no updates from the cluster."""
        return self._stored_at_s is not None or self._keys.stale

    @property
    def age_s(self) -> float:
        """How many seconds ago the settings were last known to be up to date; 0 while the client receives updates."""
        if stored_at_s := self._stored_at_s:
            return max(0.0, time.time() - stored_at_s)
        at_s = self._keys.updated_at_s
        return 0.0 if at_s is None else io.now_s() - at_s

    @property
    def _known(self) -> _Loaded[SettingsT]:
        if self._loaded is None:
            raise errors.Closed("the configuration is not open yet: use it in a `with` block")
        return self._loaded

    # --- opening and closing --------------------------------------------------------------------

    def open(self) -> Self:
        """Waits until the settings are loaded, and returns this object.

        Raises InvalidConfig if the configuration documents can't be parsed or converted to the settings type, and
        errors such as Unavailable if they can't be read. However, if the documents are invalid or no node answers, and
        the file `keep_in` has settings from an earlier run, this method loads those settings instead of raising an
        error.
        """
        if self._loaded is not None:
            raise errors.Closed("a configuration can be opened only once")
        stored = None if self._saver is None else self._saver.load()
        deadline = (
            Deadline(FILL_TIMEOUT_S)
            if stored is None
            else fallback_deadline(self._first_watch, self._keep_wait_s)
        )
        with OnFailure(self.close):
            self._keys.open(None if stored is None else deadline)
            try:
                kvs: Sequence[KeyValue] = self._keys.next(deadline.left_s())
            except errors.DeadlineExceeded:
                signals.pass_on()
                if stored is None:
                    raise
                kvs, self._stored_at_s = stored.kvs, stored.time_s
                _log.warning(
                    "no node returned the configuration of %s: using the one that was stored %.0f s ago",
                    ",".join(self._request.applications), self.age_s,
                )  # fmt: skip
            try:
                self._load(kvs, from_file=self._stored_at_s is not None)
                self._report_use()
            except errors.InvalidConfig as error:
                signals.pass_on()
                if stored is None:
                    raise
                self._load(stored.kvs, from_file=True)
                self._report_use()
                self._refuse(error)
            # Settings of the program's own type have defaults, so it may be meant to run without a document.
            if self._into is dict and not self._known.documents:
                _log.info("the settings are empty: %s", self._describe_absence())
            if self._saver is not None:
                self._saver.start()
            self._worker = io.Worker(self._follow, WORKER_NAME)
        return self

    def close(self) -> None:
        """Stops receiving configuration changes; `current` keeps its last value."""
        cleanup_of(self._first_watch).run(self._shut_down)

    def _shut_down(self) -> None:
        self._keys.close()
        worker, self._worker = self._worker, None
        if worker is not None:
            worker.join(JOIN_TIMEOUT_S)
        self._reporter.close()
        if self._version_reporter is not None:
            self._version_reporter.close()
        if self._saver is not None:
            self._saver.close()

    # --- changes --------------------------------------------------------------------------------

    def wait_for_revision(self, revision: int, timeout_s: float | None = None) -> bool:
        """Waits until `current` reflects all changes up to `revision`, and then returns True.

        Pass the revision that a write returned. If that write made the configuration invalid, the call returns too, and
        `error` has the reason. The method also waits for `on_change` to return, so don't call it from that callback.
        The timeout and the errors are the same as for `Cache.wait_for_revision`.
        """
        self._warn_unless_opened()
        return self._keys.progress.wait(revision, timeout_s, self._keys.check_open)

    def _follow(self) -> None:
        while True:
            try:
                if self._unread is None:
                    self._unread = self._next()
            except errors.Closed:
                signals.pass_on()
                return
            try:
                self._refresh(self._unread)
            except Exception as error:
                # Keep the worker running after any exception, because a later version of the documents may be valid.
                # Its message may quote an opened value, so neither the log nor the cluster gets it.
                signals.pass_on()
                frame = traceback.extract_tb(error.__traceback__)[-1]
                cause = f"{type(error).__name__} in {frame.name}, line {frame.lineno}"
                self._refuse(errors.InvalidConfig(f"the configuration can't be read: {cause}"))
            self._unread = None

    def _next(self) -> Sequence[KeyValue]:
        """Waits for changed documents. Returns refused ones again if the key file changes, as a key may come late."""
        while self._error is not None and (key_file := self._unsealing.key_file) is not None:
            with suppress(errors.DeadlineExceeded):
                return self._keys.next(KEY_CHECK_S)
            if io.run_slow(key_file.reload):
                return self._newest
        return self._keys.next()

    def _refresh(self, kvs: Sequence[KeyValue]) -> None:
        before = self._known
        try:
            self._load(kvs)
        except errors.InvalidConfig as error:
            signals.pass_on()
            self._refuse(error)
            return
        self._error = self._stored_at_s = None
        now = self._known
        if now.properties == before.properties and now.binding.digest == before.binding.digest:
            self._report_use()
            return
        self._applying = now
        on_end = partial(self._note_applied, now)
        callbacks.notify(f"on_change of {self!r}", self._on_change, now.binding.settings, on_end)

    def _note_applied(self, loaded: _Loaded[SettingsT], error: BaseException | None) -> None:
        """Reports how a call of `on_change` has ended, unless a later call has begun."""
        if self._applying is loaded:
            # The exception's message may quote a secret, so only the program's own log has it.
            self._failure = (
                ""
                if error is None
                else f"on_change has raised {type(error).__name__}: see the program's log"
            )
            self._applying = None
            self._report_use()

    def _report_use(self) -> None:
        """Reports that the program uses the loaded version, or why it may not. Does nothing while `on_change` runs."""
        if self._applying is not None:
            return
        loaded = self._known
        if self._version_reporter is not None and not self._failure:
            self._version_reporter.note(loaded.report)
        if self._error is not None:
            return  # The refusal of a later version stays.
        if self._failure:
            self._report_fault(self._failure)
        elif not loaded.binding.unresolved:
            self._fault = ""
            self._reporter.note(None)
        elif (fault := f"{UNRESOLVED}{loaded.binding.unresolved}") != self._fault:
            _log.warning("the settings are incomplete: %s", loaded.binding.unresolved)
            self._report_fault(fault)

    def _read(self, kvs: Sequence[KeyValue]) -> _Loaded[SettingsT]:
        """Parses and merges these documents into settings, which can take seconds. Raises InvalidConfig."""
        hint = ""
        try:
            with budgeted():
                entries = ((kv.key, kv.value) for kv in kvs)
                sources = find_sources(entries, self._request, os.environ)
                merged = Merged(sources, os.environ, opener=self._unsealing.opener())
                if self._into is dict and (before := self._loaded) is not None:
                    carry_over(merged, before.properties, before.opened)
                value_of = merged.value_for_programs
                properties = {str(name): value_of(each) for name, each in merged.winners.items()}
                own = self._request.applications
                if not any(each.place.application in own for each in merged.sources):
                    hint = f"; {self._describe_absence()}"
                binding = bind(merged, self._into, strict=self._strict)
        except InvalidDocument as error:
            signals.pass_on()
            raise errors.InvalidConfig(f"{error}{hint}") from None
        if self._into is dict and Unfilled in map(type, properties.values()):
            binding = replace(binding, settings=guarded(binding.settings))
        revision = max((kv.mod_revision for kv in kvs), default=0)
        documents = frozenset(each.place.key for each in merged.sources)
        keys = [(kv.key, kv.value, kv.mod_revision) for kv in kvs]
        report = report_of(self._request, keys, documents).encode()
        opened = frozenset(name for name, each in merged.winners.items() if merged.has_opened(each))
        return _Loaded(guarded(properties), binding, revision, documents, report, opened)

    def _describe_absence(self) -> str:
        """Returns the hint for a program whose application has no document that applies."""
        request = self._request
        return (
            f"the application {shown(request.applications[0])} has no document for the profile "
            f"{shown(','.join(request.profiles))} and the label {shown(request.label)}; compare these names with "
            "`coordctl config list`, or store a document with `coordctl config put`"
        )

    def _load(self, kvs: Sequence[KeyValue], *, from_file: bool = False) -> None:
        """Replaces the current settings by the settings in these documents. Raises InvalidConfig."""
        if not from_file:
            self._newest = kvs
        self._loaded = loaded = io.run_slow(lambda: self._read(kvs))
        # Writing the file's own settings back would make them look new, and might replace those of another program.
        if self._saver is not None and not from_file:
            self._saver.note(EventBatch(loaded.revision, snapshot=True, kvs=tuple(kvs)))

    def _refuse(self, error: errors.InvalidConfig) -> None:
        """Records and reports that a change of the documents is not used. The current settings stay."""
        self._error, self._stored_at_s = error, None
        _log.error("a change of the configuration is not used: %s", error)
        self._report_fault(str(error))
        self._report_error(error)

    def _report_fault(self, fault: str) -> None:
        """Reports a fault to the cluster, where `coordctl config faults` shows it."""
        self._fault = fault
        report = {
            "instance": self._request.program.instance,
            "profiles": self._request.profiles,
            "label": self._request.label,
            "error": fault,
            "since_ms": int(time.time() * 1000),
        }
        self._reporter.note(json.dumps(report).encode())

    def _report_error(self, error: errors.CoordinatorError) -> None:
        callbacks.notify(f"on_error of {self!r}", self._on_error, error)
