# Generated from coordinator_client/_async/services/check_results.py by scripts/unasync.py; edit that file instead.
"""The results of an instance's health checks, as far as its registration reports, moves or deletes them."""

from collections.abc import Iterable, Mapping

from coordinator_client._model.operations import Delete, Put
from coordinator_client._model.values import KeyValue
from coordinator_client._services.instances import Instance, check_key
from coordinator_client._sync.core.connection import Connection
from coordinator_client._sync.core.session import Session
from coordinator_client._sync.services.check_reporter import CheckReporter
from coordinator_common import session_marks
from coordinator_common.services import reregistration, service_reader

CLOSE_TIMEOUT_S = 1.0


class CheckResults:
    """The check results of one registration. `definition` is the JSON of `instance`."""

    def __init__(self, connection: Connection, instance: Instance, definition: bytes) -> None:
        self._definition = definition
        self._keys = {
            name: check_key(instance.service, instance.id, name)
            for name in instance.check_definitions
        }
        self.reporters = {
            name: CheckReporter(
                connection,
                self._keys[name],
                check["ttl_ms"],
                session_marks.of_check(instance.service, instance.id, name),
            )
            for name, check in instance.check_definitions.items()
            if check.get("kind") == service_reader.TTL
        }
        """The reporter of each TTL check, by the check's name."""
        self.accessible = True
        """Whether to read and change the results; False once the cluster has denied access to them.

        A user can register an instance without that permission.
        """

    def keys(self, *, updating: bool) -> dict[str, str]:
        """Returns the keys of the check results that a registration may have to move or delete, by the check's name.

        The keys of TTL checks, which the program reports itself, are included. The keys of checks that the cluster's
        nodes run are only included when the registration is `updating` an earlier one, because an update may have to
        move those results to its new session. In other cases old results need not be deleted, because discovery ignores
        a node's result if it belongs to another session than the instance.
        """
        names = self._keys if updating else self.reporters
        return {name: self._keys[name] for name in names} if self.accessible else {}

    def changes(
        self,
        found: Mapping[str, KeyValue | None],
        previous: service_reader.StoredValue | None,
        session: Session,
        *,
        updating: bool,
    ) -> list[Put | Delete]:
        """Returns the operations that move check results to the new session, or delete them.

        `found` has the present results by key, and `previous` is the run's last definition.
        `reregistration.result_changes` decides which results are affected. Results that this registration has reported
        itself are never changed.
        """
        if not (keys := self.keys(updating=updating)):
            return []
        own = {each.session for each in self.reporters.values()} - {0}
        results = {n: kv for n, key in keys.items() if (kv := found[key]) and kv.session not in own}
        moved, deleted = reregistration.result_changes(
            previous, self._definition, session.id, results
        )
        return [
            *(Put(keys[name], results[name].value, session) for name in moved),
            *(Delete(keys[name]) for name in deleted),
        ]

    def take_reporters(self, updated: CheckResults, unchanged: Iterable[str]) -> None:
        """Takes over the reporters of the `unchanged` TTL checks from the registration that was just updated.

        Otherwise, closing the older registration would delete the results of these checks.
        """
        own, theirs = self.reporters, updated.reporters
        for name in own.keys() & unchanged:
            own[name], theirs[name] = theirs[name], own[name]

    def close(self) -> None:
        """Deletes the results that the program has reported."""
        for reporter in self.reporters.values():
            # A short timeout is enough. Check results that can't be deleted now expire after their TTL, and until then
            # discovery ignores them, because their instance is gone.
            reporter.close(CLOSE_TIMEOUT_S)
