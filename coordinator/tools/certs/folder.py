"""A folder of certificates and keys. Each pair is NAME.pem and NAME.key; the CA's pair has the name `ca`."""

import contextlib
import os
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

lazy from cryptography import x509

from coordinator.errors import ConfigError
from coordinator_common.certificates.revocation import LIST
from coordinator_common.certificates.revoked import identify_pem
from coordinator_common.files import private
lazy from coordinator.tools.certs.authority import Authority, Issued

AUTHORITY = "ca"
AUTHORITY_DAYS = 3650
CERTIFICATE_DAYS = 365
ADMIN = "admin"
"""The subfolder in which `coordinator init` puts the CA."""
NEXT, PREVIOUS = "ca-next", "ca-previous"
"""The file names of the new and the old CA during a CA replacement; see `replacement.py`."""
REVOKED = "revoked.pem"
"""The CRL's file. It is separate from `ca.pem`, because etcd's clients can't read a CA file that contains a CRL."""


@dataclass(frozen=True)
class Pair:
    """The files of a certificate and its key."""

    certificate: Path
    key: Path


class CertificateFolder:
    """A folder in which certificates are created. Its methods raise ConfigError with a message for the user."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def pair(self, name: str) -> Pair:
        return Pair(self.path / f"{name}.pem", self.path / f"{name}.key")

    def authority(self) -> Authority:
        """Reads the authority that signs this folder's certificates."""
        pair = self.pair(AUTHORITY)
        try:
            return Authority(pair.certificate.read_bytes(), pair.key.read_bytes())
        except FileNotFoundError as error:
            raise ConfigError(
                f"there is no {error.filename}: create an authority with "
                f"`coordinator certs ca {shlex.quote(str(self.path))}`"
            ) from None
        except OSError as error:
            raise ConfigError(f"can't read {error.filename}: {error.strerror}") from None

    def refuse_existing(self, name: str) -> None:
        """Raises ConfigError if the folder already has `name`.pem or `name`.key."""
        pair = self.pair(name)
        for file in (pair.certificate, pair.key):
            if os.path.lexists(file):
                raise ConfigError(f"{file} exists: --force replaces it")

    def store(self, name: str, issued: Issued, *, replace: bool = False) -> Pair:
        """Writes a certificate and its key, which only the owner may read. Overwrites files only with `replace`."""
        pair = self.pair(name)
        if not replace:
            self.refuse_existing(name)
        drafts = Pair(self.path / f".{name}.pem.new", self.path / f".{name}.key.new")
        try:
            self.path.mkdir(parents=True, exist_ok=True)
            _create(drafts.key, issued.key, 0o600)
            _create(drafts.certificate, issued.certificate, 0o644)
            _keep_owner(drafts.key, pair.key)
            _keep_owner(drafts.certificate, pair.certificate)
            put = os.replace if replace else _move_new
            put(drafts.key, pair.key)
            put(drafts.certificate, pair.certificate)
            private.sync_folder(self.path)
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
        """Adds certificates to the folder's CRL, and returns the path of the CRL."""
        authority, file = self.authority(), self.path / REVOKED
        numbers = [*serial_numbers]
        for certificate in certificates:
            content = read_file(certificate)
            try:
                numbers.append(authority.serial_number_of(content))
            except ConfigError as error:
                raise ConfigError(f"can't revoke {certificate}: {error}") from None
        lists = {each.issuer: text for text, each in self._lists()}
        own = authority.revoke(numbers, lists.pop(authority.certificate.subject, None))
        # Keep the CRL of an earlier CA for as long as that CA is trusted.
        trusted = x509.load_pem_x509_certificates(read_file(self.pair(AUTHORITY).certificate))
        write_file(file, own + b"".join(lists.pop(each.subject, b"") for each in trusted))
        return file

    def is_revoked(self, file: Path) -> bool:
        """Returns whether the certificate in a file is on this folder's CRL, or marked by `coordctl cert revoke`."""
        content = read_file(file)
        found = x509.load_pem_x509_certificate(content)
        return identify_pem(content).copy_beside(file).exists() or any(
            each.issuer == found.issuer
            and each.get_revoked_certificate_by_serial_number(found.serial_number) is not None
            for _, each in self._lists()
        )

    def _lists(self) -> list[tuple[bytes, x509.CertificateRevocationList]]:
        """Returns each of the folder's CRLs as a pair of its PEM text and its parsed form."""
        if not (file := self.path / REVOKED).exists():
            return []
        with contextlib.suppress(ValueError, x509.InvalidVersion):
            if found := LIST.findall(read_file(file)):
                return [(text, x509.load_pem_x509_crl(text)) for text in found]
        raise ConfigError(f"{file} is not a revocation list in PEM")


def certificates_in(folder: Path) -> list[Path]:
    """Returns the .pem files in a folder and its direct subfolders that have a matching .key file."""
    if not folder.is_dir():
        raise ConfigError(f"there is no folder {folder}")
    found = sorted([*folder.glob("*.pem"), *folder.glob("*/*.pem")])
    return [file for file in found if file.with_suffix(".key").exists()]


def authority_of(folder: Path) -> CertificateFolder:
    """Returns the folder with the CA: the subfolder `admin` if that has the CA's key, and otherwise `folder`."""
    admin = CertificateFolder(folder / ADMIN)
    return admin if admin.pair(AUTHORITY).key.exists() else CertificateFolder(folder)


def read_file(file: Path) -> bytes:
    """Returns the content of a file. Raises ConfigError."""
    try:
        return file.read_bytes()
    except OSError as error:
        raise ConfigError(f"can't read {file}: {error.strerror}") from None


def write_file(file: Path, content: bytes, mode: int = 0o644) -> None:
    """Replaces a file atomically. Raises ConfigError."""
    try:
        for left in private.drafts_of(file):  # It may hold a key.
            left.unlink(missing_ok=True)
        with private.replacing(file, mode=mode) as draft:
            draft.write(content)
            _keep_owner(Path(draft.name), file)
    except OSError as error:
        raise ConfigError(f"can't write to {file.parent}: {error.strerror}") from None


def _create(file: Path, content: bytes, mode: int) -> None:
    """Creates a file with the permissions `mode`, and only then writes its content."""
    with private.create(file, mode) as opened:
        opened.write(content)
        opened.flush()
        os.fsync(opened.fileno())


def _keep_owner(draft: Path, file: Path) -> None:
    """When run as root, gives `draft` the owner and group of the `file` it replaces, so that a node can read it."""
    if os.geteuid() == 0 and file.exists():
        found, new = file.stat(), draft.stat()
        if (found.st_uid, found.st_gid) != (new.st_uid, new.st_gid):
            os.chown(draft, found.st_uid, found.st_gid)
            draft.chmod(new.st_mode & 0o777 | found.st_mode & 0o040)


def _move_new(draft: Path, file: Path) -> None:
    """Makes `draft` available under the name `file`. Raises FileExistsError if that name is taken."""
    try:
        os.link(draft, file)
    except FileExistsError:
        raise
    except OSError:
        # This file system has no hard links.
        os.replace(draft, file)
