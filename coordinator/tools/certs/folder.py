"""A folder of certificates and keys, each pair as NAME.pem and NAME.key; those of the authority are called `ca`."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from coordinator.errors import ConfigError

if TYPE_CHECKING:
    from coordinator.tools.certs.authority import Authority, Issued

AUTHORITY = "ca"
AUTHORITY_DAYS = 3650
CERTIFICATE_DAYS = 365
ADMIN = "admin"
"""Among the folders of `coordinator init`, the one with the authority."""
REVOKED = "revoked.pem"
"""The list of revoked certificates. It is no part of `ca.pem`, as etcd's clients can't read that then."""


@dataclass(frozen=True)
class Pair:
    """The files of a certificate and its key."""

    certificate: Path
    key: Path


class CertificateFolder:
    """Where certificates are created. Its methods raise ConfigError, with a sentence."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def pair(self, name: str) -> Pair:
        return Pair(self.path / f"{name}.pem", self.path / f"{name}.key")

    def authority(self) -> Authority:
        """Reads the authority that signs here."""
        from coordinator.tools.certs.authority import Authority

        pair = self.pair(AUTHORITY)
        try:
            return Authority(pair.certificate.read_bytes(), pair.key.read_bytes())
        except FileNotFoundError as error:
            raise ConfigError(
                f"there is no {error.filename}: create an authority with `coordinator certs ca {self.path}`"
            ) from None
        except OSError as error:
            raise ConfigError(f"can't read {error.filename}: {error.strerror}") from None

    def refuse_existing(self, name: str) -> None:
        """Raises ConfigError if there are files of this name."""
        pair = self.pair(name)
        for file in (pair.certificate, pair.key):
            if os.path.lexists(file):
                raise ConfigError(f"{file} exists: --force replaces it")

    def store(self, name: str, issued: Issued, *, replace: bool = False) -> Pair:
        """Writes a certificate and its key, which only the owner may read. Existing files stay unless `replace`."""
        pair = self.pair(name)
        if not replace:
            self.refuse_existing(name)
        drafts = Pair(self.path / f".{name}.pem.new", self.path / f".{name}.key.new")
        try:
            self.path.mkdir(parents=True, exist_ok=True)
            _create(drafts.key, issued.key, 0o600)
            _create(drafts.certificate, issued.certificate, 0o644)
            put = os.replace if replace else _move_new
            put(drafts.key, pair.key)
            put(drafts.certificate, pair.certificate)
        except FileExistsError:
            raise ConfigError(f"{pair.key} or {pair.certificate} was created meanwhile") from None
        except OSError as error:
            raise ConfigError(f"can't write to {self.path}: {error.strerror}") from None
        finally:
            for draft in (drafts.key, drafts.certificate):
                with contextlib.suppress(OSError):
                    draft.unlink()
        return pair

    def revoke(self, certificates: Sequence[Path], serial_numbers: Sequence[int]) -> Path:
        """Adds certificates to the list of revoked ones; returns its file."""
        authority, file = self.authority(), self.path / REVOKED
        numbers = [*serial_numbers]
        for certificate in certificates:
            try:
                numbers.append(authority.serial_number_of(certificate.read_bytes()))
            except OSError as error:
                raise ConfigError(f"can't read {certificate}: {error.strerror}") from None
            except ConfigError as error:
                raise ConfigError(f"can't revoke {certificate}: {error}") from None
        draft = self.path / f".{REVOKED}.new"
        try:
            before = file.read_bytes() if file.exists() else None
            _create(draft, authority.revoke(numbers, before), 0o644)
            os.replace(draft, file)
        except ValueError:
            raise ConfigError(f"{file} is not a revocation list in PEM") from None
        except OSError as error:
            raise ConfigError(f"can't write to {self.path}: {error.strerror}") from None
        finally:
            with contextlib.suppress(OSError):
                draft.unlink()
        return file


def certificates_in(folder: Path) -> list[Path]:
    """Returns the files in a folder and its direct subfolders that are certificates beside their keys."""
    if not folder.is_dir():
        raise ConfigError(f"there is no folder {folder}")
    found = sorted([*folder.glob("*.pem"), *folder.glob("*/*.pem")])
    return [file for file in found if file.with_suffix(".key").exists()]


def authority_of(folder: Path) -> CertificateFolder:
    """Returns where the authority of a folder is: there, or in the administrator's folder below it."""
    admin = CertificateFolder(folder / ADMIN)
    return admin if admin.pair(AUTHORITY).key.exists() else CertificateFolder(folder)


def read_file(file: Path) -> bytes:
    """Returns the content of a file. Raises ConfigError."""
    try:
        return file.read_bytes()
    except OSError as error:
        raise ConfigError(f"can't read {file}: {error.strerror}") from None


def _create(file: Path, content: bytes, mode: int) -> None:
    """Writes a file that has this mode before it has any content."""
    file.unlink(missing_ok=True)
    descriptor = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    with open(descriptor, "wb") as opened:
        opened.write(content)
        opened.flush()
        os.fsync(descriptor)


def _move_new(draft: Path, file: Path) -> None:
    """Gives a file its name unless that is taken. Raises FileExistsError."""
    try:
        os.link(draft, file)
    except FileExistsError:
        raise
    except OSError:
        # This file system has no hard links.
        os.replace(draft, file)
