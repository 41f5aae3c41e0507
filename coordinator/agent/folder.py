"""Reads and writes the files in the agent's data folder."""

import contextlib
import os
import uuid
from collections.abc import Mapping
from pathlib import Path

import msgspec

from coordinator.agent.registry import Registry
from coordinator.errors import ConfigError
from coordinator.gateways.consul.durations import Duration
from coordinator_common.files import private

SAVE_PERIOD_S = 20.0
"""The longest time between two saves of the check results.

Even unchanged results are saved this often, so that the age of their file shows when the agent last ran.
"""


class SavedResult(msgspec.Struct, frozen=True):
    """The result of a check, as it is kept for a restart. Earlier releases only wrote the status and the note."""

    status: str
    note: str = ""
    basis: str | None = None
    """A hash that identifies the check's target; see `Running.basis`."""
    expires_at: float | None = None
    """The result's deadline in Unix time, if it has one."""
    ttl_s: float = 0.0
    """The TTL from which the deadline was computed."""


class Writable(msgspec.Struct, frozen=True):
    """The ranges of keys that a token may write."""

    token_hash: str
    ranges: list[tuple[bytes, bytes | None]]


class Folder:
    """The agent's data folder. If a Consul agent has used the folder before, its id and tokens are taken over."""

    def __init__(self, path: str) -> None:
        self._path = Path(path)
        self._registry = self._path / "registrations.json"
        self._results = self._path / "results.json"
        self._tokens = self._path / "acl-tokens.json"
        self._authentication_off = self._path / "authentication-off"
        self._writable = self._path / "rights-without-token.json"

    def node_id(self) -> str:
        """Returns the id of the host, which is created at the first start. Raises ConfigError."""
        file = self._path / "node-id"
        try:
            self._path.mkdir(mode=0o700, parents=True, exist_ok=True)
            if not file.exists():
                private.replace(file, str(uuid.uuid4()).encode())
            return str(uuid.UUID(file.read_text().strip()))
        except OSError as error:
            raise ConfigError(f"can't use the data folder {self._path}: {error.strerror}") from None
        except ValueError:
            raise ConfigError(f"{file} has no UUID: delete it") from None

    def registry(self) -> Registry:
        """Returns the services and checks that were registered through the API. Raises ConfigError."""
        return _read(self._registry, Registry, "let the programs register again").remembered()

    def save_registry(self, registry: Registry) -> None:
        """Saves the services and checks that were registered through the API. Raises OSError."""
        private.replace(self._registry, msgspec.json.encode(registry, enc_hook=int))

    def tokens(self) -> dict[str, str]:
        """Returns the ACL tokens that were set through the API, by kind (such as `default`). Raises ConfigError."""
        return _read(self._tokens, dict[str, str], "set the tokens again")

    def save_token(self, kind: str, token: str) -> None:
        """Saves an ACL token under the name `kind`. An empty `token` deletes it. Raises ConfigError or OSError."""
        tokens = {name: each for name, each in (self.tokens() | {kind: token}).items() if each}
        private.replace(self._tokens, msgspec.json.encode(tokens))

    def authentication_was_off(self) -> bool:
        """Returns whether the cluster's authentication was disabled when the agent last heard from it.

        Returns False if the folder is read-only. Authentication may have been turned on since, and the agent could not
        have recorded that.
        """
        return self._authentication_off.exists() and os.access(self._path, os.W_OK)

    def save_authentication(self, *, off: bool) -> None:
        """Creates a marker file if the cluster's authentication is disabled, and otherwise deletes the file.

        The agent looks for the file at its next start. Raises OSError.
        """
        if off:
            private.replace(self._authentication_off, b"")
        else:
            self._authentication_off.unlink(missing_ok=True)

    def writable(self) -> Writable | None:
        """Returns what callers without a token could write when the agent last asked, or None if that is unknown."""
        try:
            return msgspec.json.decode(self._writable.read_bytes(), type=Writable)
        except OSError, msgspec.DecodeError:
            return None

    def save_writable(self, writable: Writable) -> None:
        """Saves what callers without a token may write. Raises OSError."""
        private.replace(self._writable, msgspec.json.encode(writable))

    def results(self) -> tuple[dict[str, SavedResult], float]:
        """Returns the saved results by the ids of their checks, and the Unix time at which they were saved."""
        try:
            saved = msgspec.json.decode(self._results.read_bytes(), type=dict[str, SavedResult])
            return saved, self._results.stat().st_mtime
        except OSError, msgspec.DecodeError:
            return {}, 0.0

    def save_results(self, results: Mapping[str, SavedResult]) -> None:
        """Saves the check results. On failure, deletes the old file, so that a restart restores no stale results."""
        try:
            private.replace(self._results, msgspec.json.encode(results), durable=False)
        except OSError:
            with contextlib.suppress(OSError):
                self._results.unlink()


def _read[T](file: Path, kind: type[T], remedy: str) -> T:
    """Returns the content of a JSON file, or an empty `kind` if the file is missing. Raises ConfigError."""
    try:
        return msgspec.json.decode(file.read_bytes(), type=kind, dec_hook=lambda _, n: Duration(n))
    except FileNotFoundError:
        return kind()
    except (OSError, msgspec.DecodeError, TypeError, ValueError) as error:
        raise ConfigError(f"can't read {file}: {error}. Delete it, and {remedy}") from None
