"""The credentials with which a program logs in: a password, an API token, or the token that `coordctl login` stored.

Logins are stored in one file per operating-system user, which only that user can read. Each token is stored under the
endpoints for which it was issued. So a token is never sent to another cluster.
"""

import functools
import json
import os
import re
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from coordinator_client.errors import InvalidArgument
from coordinator_common import lazy, validation

USER_VARIABLE = "COORDINATOR_USER"
PASSWORD_VARIABLE = "COORDINATOR_PASSWORD"
TOKEN_VARIABLE = "COORDINATOR_TOKEN"
TOKEN_FILE_VARIABLE = "COORDINATOR_TOKEN_FILE"
TOKEN_SIZE_BYTES_MAX = 4096
TOKENS_VARIABLE = "COORDINATOR_TOKENS"
"""The environment variable with the path of the file for tokens."""
TOKENS_SIZE_BYTES_MAX = 1024 * 1024
VERSION = 1


@dataclass(frozen=True)
class Credentials:
    """The user and the secret with which a client logs in."""

    user: str = ""
    password: str = field(default="", repr=False)
    token: str = field(default="", repr=False)
    """An API token, or a token from an earlier login."""
    token_given: bool = False
    """Whether the client keeps to the token after its end. That holds for one that the program was given, and for a
    stored one of single sign-on, which is short, if the client would otherwise act as the user of its certificate.
    """
    token_file: Path | None = None
    """The file in which the given token may be replaced."""
    certificate: str | None = None
    """The path of the client certificate with which a stored login was made; empty for none, and None if unknown."""
    find_stored: Callable[[], Credentials | None] = field(
        default=lambda: None, repr=False, compare=False
    )
    """A function that reads the credentials which `coordctl login` has stored; it returns None if there are none."""


def find_credentials(
    endpoints: Sequence[str],
    user: str | None,
    password: str | None,
    environment: Mapping[str, str] = os.environ,
    *,
    token: str | None = None,
    token_file: str | os.PathLike[str] | None = None,
    has_certificate: bool = False,
) -> Credentials:
    """Returns the credentials from the arguments, the environment or `coordctl login`, in the order of `connect`.

    Raises InvalidArgument for a user without a password and without a stored token, and for an unusable token.
    """
    if sum(each is not None for each in (user, token, token_file)) > 1:
        raise InvalidArgument("give only one of a user, a token and a token file")
    if password is not None and user is None:
        raise InvalidArgument("a password was given without a user")
    if (user, token, token_file) == (None, None, None) and not environment.get(USER_VARIABLE):
        token_file = environment.get(TOKEN_FILE_VARIABLE) or None
    if token is not None:
        return Credentials(token=_checked(token, "the token"), token_given=True)
    if token_file is not None:
        if not isinstance(token_file, (str, os.PathLike)):
            raise InvalidArgument("token_file is not a path")
        path = Path(token_file).absolute()
        # A pipe can be read only once.
        again = path if os.path.isfile(path) else None
        return Credentials(token=read_token(path), token_given=True, token_file=again)
    if user is None:
        user = environment.get(USER_VARIABLE, "")
    elif not validation.text(user, "user"):
        raise InvalidArgument("user is empty")
    if password is None:
        password = _password_of(user, environment)
    elif not isinstance(password, str) or not password:
        # The message must not contain the password.
        raise InvalidArgument("password is not text, or empty")
    if password:
        return Credentials(user, password)
    find_stored = functools.partial(StoredTokens(environment).find, endpoints)
    stored = find_stored()
    if stored is not None and user in ("", stored.user):
        kept = has_certificate and _is_signed_on(stored.user)
        return replace(stored, find_stored=find_stored, token_given=kept)
    if user:
        raise InvalidArgument(
            f"the user {validation.shown(user)} has no password: give one, set {PASSWORD_VARIABLE}, or use "
            "coordctl login"
        )
    # Imports and programs in other languages read this variable too, so it must not replace another identity.
    if not has_certificate and (token := environment.get(TOKEN_VARIABLE)):
        return Credentials(token=_checked(token, TOKEN_VARIABLE), token_given=True)
    return Credentials(find_stored=find_stored)


def beside_certificate(found: Credentials, path: str) -> Credentials:
    """Returns the credentials for a caller who has chosen the certificate at `path`, and has named no user.

    A stored login counts only if it was made with that certificate. A login of 0.8.0 does not record that, so it raises
    InvalidArgument if the certificate has another name: the caller may mean either of the two users.
    """

    def find_stored() -> Credentials | None:
        stored = found.find_stored()
        return stored if stored and stored.certificate == path else None

    if found.certificate == path or (found.token and not found.user):
        return found
    if not found.user or found.certificate is not None:
        return Credentials(find_stored=find_stored)
    with lazy.importing():
        from coordinator_common.certificates.x509 import parse_pem
    # The certificate may come from a pipe, which must be left unread for the TLS connection.
    chain = (
        parse_pem(Path(path).read_bytes())
        if os.path.isfile(path) and os.access(path, os.R_OK)
        else []
    )
    if chain and chain[0].name in ("", found.user):
        return found
    raise InvalidArgument(
        f"an earlier release stored your login as {validation.shown(found.user)}, so it is unclear whether you mean "
        f"that user or the certificate {validation.shown(chain[0].name) if chain else path}: repeat `coordctl login` "
        "as you first ran it, or end the login with `coordctl logout`"
    )


def _is_signed_on(user: str) -> bool:
    with lazy.importing():
        from coordinator_common.sign_on import is_signed_on
    return is_signed_on(user)


def read_token(path: Path) -> str:
    """Returns the token in a file. Raises InvalidArgument."""
    # The messages don't name the path, which may be a token in the wrong place.
    try:
        with path.open("rb") as file:
            content = file.read(8 * TOKEN_SIZE_BYTES_MAX)
    except (OSError, ValueError) as error:
        why = getattr(error, "strerror", error)
        raise InvalidArgument(
            f"can't read the token file ({TOKEN_FILE_VARIABLE} or argument): {why}"
        ) from None
    text = content.decode(json.detect_encoding(content), "replace")
    return _checked(text, "the content of the token file")


def _checked(token: object, name: str) -> str:
    found = token.strip() if isinstance(token, str) else ""
    if len(found) > TOKEN_SIZE_BYTES_MAX or not re.fullmatch("[!-~]+", found):
        raise InvalidArgument(
            f"{name} must be 1 to {TOKEN_SIZE_BYTES_MAX} characters of ASCII, without spaces"
        )
    return found


def has_password(
    endpoints: Sequence[str], user: str, environment: Mapping[str, str] = os.environ
) -> bool:
    """Returns whether a user can log in without a password prompt.

    That needs a password in the environment, or a stored token.
    """
    if _password_of(user, environment):
        return True
    stored = StoredTokens(environment).find(endpoints)
    return stored is not None and stored.user == user


def _password_of(user: str, environment: Mapping[str, str]) -> str:
    """Returns the password of a user in the environment; empty if there is none, or it belongs to another user."""
    named = environment.get(USER_VARIABLE) or user
    return environment.get(PASSWORD_VARIABLE, "") if user and user == named else ""


class StoredTokens:
    """The file with the tokens of the current operating-system user."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        self.path = _path(environment)

    def find(self, endpoints: Sequence[str]) -> Credentials | None:
        """Returns the token of the first endpoint that has one; None if there is no token, or it has expired.

        A token of single sign-on is returned until the next login or logout, so that its end is an error.
        """
        if self.path is None or not (entries := self._read(self.path)):
            return None
        now_ms = time.time_ns() // 1_000_000
        for endpoint in endpoints:
            match entries.get(endpoint):
                case {"user": str(user), "token": str(token), "expires_ms": int(expires_ms)}:
                    usable = expires_ms > now_ms or _is_signed_on(user)
                    if usable and token.isascii() and token.isprintable():
                        certificate = entries[endpoint].get("certificate")
                        return Credentials(user, token=token, certificate=certificate)
        return None

    def store(
        self, endpoints: Sequence[str], user: str, token: str, ttl_ms: int, certificate: str = ""
    ) -> Path:
        """Stores a token for all endpoints; returns the path of the file. Raises OSError.

        See `Credentials` for `certificate`.
        """
        now_ms = time.time_ns() // 1_000_000
        entry = {"user": user, "token": token, "expires_ms": now_ms + ttl_ms}
        entry["certificate"] = certificate
        path = self._existing_path()
        self._write(path, {**self._read(path), **dict.fromkeys(endpoints, entry)})
        return path

    def renew(self, old_token: str, token: str, ttl_ms: int) -> None:
        """Replaces a token, for all endpoints that have it. Raises OSError."""
        path = self._existing_path()
        entries = self._read(path)
        for entry in entries.values():
            if isinstance(entry, dict) and entry.get("token") == old_token:
                entry.update(token=token, expires_ms=time.time_ns() // 1_000_000 + ttl_ms)
        self._write(path, entries)

    def forget(self, endpoints: Sequence[str]) -> set[str]:
        """Deletes the tokens for all endpoints, and returns them. Raises OSError."""
        if self.path is None:
            return set()
        entries = self._read(self.path)
        taken = [entries.pop(name) for name in endpoints if name in entries]
        if taken:
            self._write(
                self.path, {name: each for name, each in entries.items() if each not in taken}
            )
        return {str(each.get("token")) for each in taken if isinstance(each, dict)}

    def _existing_path(self) -> Path:
        if self.path is None:
            raise InvalidArgument(
                f"there is no home folder to store the token in: set {TOKENS_VARIABLE} to the path of a file"
            )
        return self.path

    def _read(self, path: Path) -> dict[str, Any]:
        """Returns the entries by endpoint; empty if the file does not exist or can't be used."""
        try:
            with path.open("rb") as file:
                content = validation.json_object(file.read(TOKENS_SIZE_BYTES_MAX)) or {}
        except OSError:
            return {}
        entries = content.get("endpoints")
        return entries if content.get("version") == VERSION and isinstance(entries, dict) else {}

    def _write(self, path: Path, entries: dict[str, Any]) -> None:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with lazy.importing():
            from coordinator_common.files import private
        private.replace(path, json.dumps({"version": VERSION, "endpoints": entries}).encode())


def _path(environment: Mapping[str, str]) -> Path | None:
    """Returns the path of the file; None if there is no home folder."""
    if given := environment.get(TOKENS_VARIABLE):
        return Path(given)
    try:
        state = environment.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
    except RuntimeError:
        return None
    return Path(state) / "coordinator" / "tokens.json"
