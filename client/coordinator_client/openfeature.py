"""A provider for OpenFeature (https://openfeature.dev). Needs the extra `openfeature` of this distribution.

>>> from openfeature import api
>>> from coordinator_client.openfeature import FlagProvider
>>> api.set_provider_and_wait(FlagProvider("127.0.0.1:2379,127.0.0.1:2389,127.0.0.1:2399"))
>>> api.get_client().get_boolean_value("new-checkout", False)
"""

import contextlib
import logging
import os
import threading
from collections.abc import Mapping, Sequence
from typing import Any

from openfeature import api
from openfeature.evaluation_context import EvaluationContext
from openfeature.event import EventDetails, ProviderEvent, ProviderEventDetails
from openfeature.exception import ErrorCode, ProviderFatalError
from openfeature.flag_evaluation import FlagResolutionDetails, FlagValueType, Reason
from openfeature.provider import AbstractProvider, Metadata

from coordinator_client import errors
from coordinator_client._sync.client import Client, connect
from coordinator_client._sync.settings.flags import Flags
from coordinator_client._transport import io_sync

__all__ = ["FlagProvider"]

RETRY_S = 5.0
"""The pause before another attempt to read the flags, while no node can be reached."""

_REASONS = {str(reason.value): reason for reason in Reason}
_CODES = {str(code.value): code for code in ErrorCode}
_NOBODY = EvaluationContext()
_FATAL = (errors.InvalidArgument, errors.LoginFailed, errors.PermissionDenied)
"""The errors that a retry does not fix."""

_log = logging.getLogger("coordinator_client")


class FlagProvider(AbstractProvider):
    """Evaluates a cluster's feature flags locally, in this program, and reports when the flags change."""

    def __init__(
        self,
        cluster: str | Sequence[str] | Client,
        *,
        keep_in: str | os.PathLike[str] | None = None,
        keep_wait_s: float | None = None,
    ) -> None:
        """`cluster` is either the cluster's endpoints or a client. If you pass a client, you have to close it yourself.

        `keep_in` is a file in which the flags are stored, so that the program can start while no node answers.
        `keep_in` and `keep_wait_s` mean the same as for `Client.flags`.
        """
        super().__init__()
        self._cluster = cluster
        self._keep_in = keep_in
        self._keep_wait_s = keep_wait_s
        self._client: Client | None = None
        self._flags: Flags | None = None
        self._closed = threading.Event()
        self._reporting = threading.RLock()
        """A lock that makes sure that STALE and READY events are emitted in the order of the changes they report."""

    def get_metadata(self) -> Metadata:
        """Returns the name of the provider."""
        return Metadata("Coordinator")

    def wait_for_revision(self, revision: int, timeout_s: float | None = None) -> bool:
        """Waits until evaluations reflect all changes up to `revision`, like `Flags.wait_for_revision`.

        Raises Closed if the provider has not loaded the flags. Call OpenFeature's `set_provider_and_wait` first.
        """
        if (flags := self._flags) is None:
            raise errors.Closed("the provider has no flags: call set_provider_and_wait first")
        return flags.wait_for_revision(revision, timeout_s)

    # --- life cycle -----------------------------------------------------------------------------

    def initialize(self, evaluation_context: EvaluationContext) -> None:
        """Reads the flags. If no node can be reached, raises an error and keeps trying in the background."""
        self._closed.clear()
        try:
            self._open()
        except _FATAL as error:
            self.shutdown()
            raise ProviderFatalError(str(error)) from error
        except errors.CoordinatorError:
            io_sync.Worker(self._open_later, "coordinator-flags")
            raise

    def _open(self) -> None:
        if self._client is None:
            given = self._cluster
            self._client = given if isinstance(given, Client) else connect(given)
        flags = self._client.flags(
            on_change=self._report_change,
            on_stale=self._report_stale,
            keep_in=self._keep_in,
            keep_wait_s=self._keep_wait_s,
        )
        self._flags = flags.open()
        if flags.stale:
            api.add_handler(ProviderEvent.PROVIDER_READY, self._correct_ready)
        if self._closed.is_set():
            self._close()

    def _open_later(self) -> None:
        while not self._closed.wait(RETRY_S):
            try:
                self._open()
            except errors.CoordinatorError as error:
                _log.debug("the feature flags can't be read yet: %s", error)
            else:
                self.emit_provider_ready(ProviderEventDetails())
                return

    def shutdown(self) -> None:
        """Stops following the changes of the flags."""
        self._closed.set()
        self._close()

    def _close(self) -> None:
        # The handler may be missing: it is only added if the provider starts with stale flags from the `keep_in` file.
        with contextlib.suppress(ValueError):
            api.remove_handler(ProviderEvent.PROVIDER_READY, self._correct_ready)
        flags, self._flags = self._flags, None
        if flags is not None:
            flags.close()
        client, self._client = self._client, None
        if client is not None and client is not self._cluster:
            client.close()

    def _report_change(self, names: Sequence[str]) -> None:
        self.emit_provider_configuration_changed(ProviderEventDetails(flags_changed=list(names)))

    def _report_stale(self, stale: bool) -> None:
        with self._reporting:
            if stale:
                self.emit_provider_stale(ProviderEventDetails(message="no node sends changes now"))
            else:
                self.emit_provider_ready(ProviderEventDetails())

    def _correct_ready(self, details: EventDetails) -> None:
        """Reports the provider as stale again if its flags still come from the `keep_in` file.

        The OpenFeature SDK sets the status to READY after `initialize`, whatever the provider has reported before.
        """
        with self._reporting:
            flags = self._flags
            ours = details.provider_name == self.get_metadata().name
            if ours and flags is not None and flags.stale:
                self._report_stale(True)

    # --- evaluation -----------------------------------------------------------------------------

    def _resolve(
        self, flag_key: str, default_value: Any, evaluation_context: EvaluationContext | None
    ) -> FlagResolutionDetails[Any]:
        flags = self._flags
        if flags is None:
            return FlagResolutionDetails(
                default_value,
                ErrorCode.PROVIDER_NOT_READY,
                "the flags were not read yet",
                Reason.ERROR,
            )
        context = evaluation_context or _NOBODY
        found = flags.evaluate(flag_key, default_value, context.targeting_key, context.attributes)
        if found.error is not None:
            return FlagResolutionDetails(
                default_value, _CODES[found.error], found.message, Reason.ERROR
            )
        return FlagResolutionDetails(
            found.value, None, None, _REASONS[found.reason], found.variant, found.metadata
        )

    def resolve_boolean_details(
        self,
        flag_key: str,
        default_value: bool,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[bool]:
        """Returns the value of a boolean flag."""
        return self._resolve(flag_key, default_value, evaluation_context)

    def resolve_string_details(
        self,
        flag_key: str,
        default_value: str,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[str]:
        """Returns the value of a string flag."""
        return self._resolve(flag_key, default_value, evaluation_context)

    def resolve_integer_details(
        self,
        flag_key: str,
        default_value: int,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[int]:
        """Returns the value of a number flag, which must be a whole number."""
        return self._resolve(flag_key, default_value, evaluation_context)

    def resolve_float_details(
        self,
        flag_key: str,
        default_value: float,
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[float]:
        """Returns the value of a number flag."""
        # The caller may have passed an int as the default.
        if isinstance(default_value, int):
            default_value = float(default_value)
        return self._resolve(flag_key, default_value, evaluation_context)

    def resolve_object_details(
        self,
        flag_key: str,
        default_value: Sequence[FlagValueType] | Mapping[str, FlagValueType],
        evaluation_context: EvaluationContext | None = None,
    ) -> FlagResolutionDetails[Sequence[FlagValueType] | Mapping[str, FlagValueType]]:
        """Returns the value of an object flag."""
        return self._resolve(flag_key, default_value, evaluation_context)
