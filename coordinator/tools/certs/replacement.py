"""Replaces the CA of a folder of certificates, in three steps. Each step may be repeated, even after a crash.

The files beside `ca.key` show which steps have been done: `ca-next.key` exists from the step `trust` until `switch`,
and `ca-previous.pem` from `switch` until `finish`. All functions raise ConfigError.
"""

import os
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from coordinator.certificates.validity import is_signed_by, label_of
from coordinator.errors import ConfigError
from coordinator.tools.certs.authority import create_authority, describe
from coordinator.tools.certs.folder import (
    AUTHORITY,
    AUTHORITY_DAYS,
    NEXT,
    PREVIOUS,
    REVOKED,
    CertificateFolder,
    authority_of,
    certificates_in,
    read_file,
    write_file,
)
from coordinator_common.certificates.revocation import LIST
from coordinator_common.diagnosis import authorities
from coordinator_common.diagnosis.facts import Vitals
from coordinator_common.files import private

Members = Callable[[], Mapping[str, Vitals]]
"""A function that returns each member's status report, which lists the CAs that it trusts, by member name."""

RELOAD_S = 5.0
"""How long a node may take to notice files that were installed just now."""
PAUSE_S = 0.2
INSTALL = "Install the folders of all nodes"


class Replacement:
    """The steps of a CA replacement. Each step yields lines that tell the user what it did and what to do next.

    `switch` and `finish` check that the members are ready before they change anything.
    """

    def __init__(self, folder: Path, members: Members) -> None:
        self._folder = folder
        self._members = members
        self._place = authority_of(folder)
        self._own, self._next, self._previous = map(self._place.pair, (AUTHORITY, NEXT, PREVIOUS))
        self._signing = self._place.authority().certificate

    def trust(self) -> Iterator[str]:
        """Creates the new authority, and adds it to every file that has the current authority."""
        if self._previous.certificate.exists():
            raise ConfigError("the step `switch` has begun: repeat it if necessary, then `finish`")
        if not (self._next.key.exists() and self._next.certificate.exists()):
            self._place.store(NEXT, create_authority(AUTHORITY_DAYS), replace=True)
        (new,) = _certificates(self._next.certificate)
        for file in self._files_with(self._signing):
            if new not in _certificates(file):
                write_file(file, read_file(file).rstrip() + b"\n" + _pem([new]))
            yield f"{file}  trusts {label_of(new)}, too"
        yield f"{INSTALL}, and give {self._own.certificate} to all clients. The next step is `switch`."

    def switch(self, days: int) -> Iterator[str]:
        """Makes the new CA the signing CA, and reissues all certificates that the old CA signed."""
        if self._next.key.exists():
            (new,) = _certificates(self._next.certificate)
            if any(new not in _certificates(file) for file in self._files_with(self._signing)):
                raise ConfigError("the step `trust` was interrupted: repeat it")
            self._check_trusted(label_of(self._signing), label_of(new))
            write_file(self._previous.certificate, _pem(self._chain()))
            write_file(self._previous.key, read_file(self._own.key), 0o600)
            _change(os.replace, self._next.key, self._own.key)
        elif not self._previous.certificate.exists():
            raise ConfigError("no replacement has begun: the first step is `trust`")
        _change(Path.unlink, self._next.certificate, True)
        authority = self._place.authority()
        for file in self._signed_by_previous():
            found = describe(read_file(file))
            if found.use is None:
                yield f"{file}  not replaced: it is not that of a node, user or service"
            elif self._place.is_revoked(file):
                yield f"{file}  not replaced: it is revoked"
            else:
                issued = authority.issue(found.use, found.name, found.hosts, days)
                CertificateFolder(file.parent).store(file.stem, issued, replace=True)
                yield f"{file}  valid until {issued.expires:%Y-%m-%d}"
        yield f"{INSTALL}, and give all clients their new certificates. The last step is `finish`."

    def finish(self) -> Iterator[str]:
        """Removes the old authority from all files, with its revocation list and its key."""
        if self._next.key.exists() or not self._previous.certificate.exists():
            raise ConfigError("the step `switch` must come first, after `trust`")
        for file in self._signed_by_previous():
            if describe(read_file(file)).use is not None and not self._place.is_revoked(file):
                raise ConfigError(f"{file} is still of the old authority: repeat `switch`")
        self._check_used(label_of(self._signing))
        old = _certificates(self._previous.certificate)
        for file in self._files_with(self._signing):
            kept = [each for each in _certificates(file) if each not in old]
            write_file(file, _pem(kept) + _lists_of(kept, file))
            yield f"{file}  no longer trusts {label_of(old[0])}"
        if (revoked := self._place.path / REVOKED).exists():
            if lists := _lists_of([self._signing], revoked):
                write_file(revoked, lists)
            else:
                _change(Path.unlink, revoked)
        for file in (self._previous.key, self._previous.certificate):
            _change(Path.unlink, file, True)
        yield f"{INSTALL}, and give {self._own.certificate} to all clients."

    def _files_with(self, authority: x509.Certificate) -> list[Path]:
        name = self._own.certificate.name
        found = sorted([*self._folder.glob(name), *self._folder.glob(f"*/{name}")])
        return [file for file in found if authority in _certificates(file)]

    def _chain(self) -> list[x509.Certificate]:
        """Returns the signing CA, followed by its chain of issuers from `ca.pem`.

        When the signing CA is retired, its issuers must be removed too, because a node that trusts them still trusts
        the signing CA.
        """
        chain, others = [self._signing], _certificates(self._own.certificate)
        for link in chain:
            chain += [each for each in others if each not in chain and is_signed_by(link, each)]
        return chain

    def _signed_by_previous(self) -> list[Path]:
        old = _certificates(self._previous.certificate)[0]
        first = {file: _certificates(file)[0] for file in certificates_in(self._folder)}
        return [file for file, each in first.items() if each != old and is_signed_by(each, old)]

    def _check_trusted(self, old: str, new: str) -> None:
        def trusts(vitals: Vitals) -> bool:
            files = [authorities.trusted(vitals, setting) for setting in authorities.TRUSTING]
            concerned = [each for each in files if old in each or new in each]
            return bool(concerned) and all(new in each for each in concerned)

        if late := self._await_members(trusts):
            raise ConfigError(
                f"the new authority is not trusted by {late} yet: install the result of `trust` there"
            )

    def _check_used(self, new: str) -> None:
        if late := self._await_members(lambda vitals: authorities.signers(vitals) == {new}):
            raise ConfigError(
                f"the new certificates are not in use on {late} yet: install the result of `switch` there"
            )

    def _await_members(self, ready: Callable[[Vitals], bool]) -> str:
        """Waits up to `RELOAD_S` for all members to be `ready`, and returns the names of any that are not."""
        deadline = time.monotonic() + RELOAD_S
        while True:
            late = [name for name, vitals in self._members().items() if not ready(vitals)]
            if not late or time.monotonic() >= deadline:
                return ", ".join(late)
            time.sleep(PAUSE_S)


def _certificates(file: Path) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(read_file(file))
    except ValueError, x509.InvalidVersion:
        raise ConfigError(f"{file} is not a certificate in PEM") from None


def _pem(certificates: Sequence[x509.Certificate]) -> bytes:
    return b"".join(each.public_bytes(Encoding.PEM) for each in certificates)


def _lists_of(issuers: Sequence[x509.Certificate], file: Path) -> bytes:
    """Returns the revocation lists in a file that were issued by any of `issuers`."""
    names = [each.subject for each in issuers]
    try:
        found = LIST.findall(read_file(file))
        return b"".join(each for each in found if x509.load_pem_x509_crl(each).issuer in names)
    except ValueError, x509.InvalidVersion:
        raise ConfigError(f"can't read the revocation lists in {file}") from None


def _change(operation: Callable[..., object], file: Path, *arguments: object) -> None:
    try:
        operation(file, *arguments)
        private.sync_folder(file.parent)
    except OSError as error:
        raise ConfigError(f"can't change {file}: {error.strerror}") from None
