"""Checks a node's new files against each other, and against the machine's installed files and data folder.

All functions raise ConfigError.
"""

import contextlib
import dataclasses
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from cryptography import x509

from coordinator.certificates.revoked_by_cluster import RevokedByCluster, read_remembered
from coordinator.certificates.validity import is_signed_by
from coordinator.consensus.encryption import PeerTls
from coordinator.consensus.folder import Identity, read_identity
from coordinator.errors import ConfigError, DamageError
from coordinator.net.encryption import Encryption
from coordinator.server.bootstrap import initial_cluster_of
from coordinator.server.gateways import SECTIONS
from coordinator.settings.core import Settings
from coordinator.settings.load import load
from coordinator.tools.setup.folders import SETTINGS, SETTINGS_DIR
from coordinator_common.certificates.revocation import LIST, has_signed
from coordinator_common.certificates.x509 import parse_pem

AUTHORITIES = ("tls_client_ca_file", "peer_tls_ca_file")
_FILES = (
    *AUTHORITIES,
    "tls_cert_file",
    "tls_key_file",
    "tls_join_ca_file",
    "peer_tls_cert_file",
    "peer_tls_key_file",
)


def settings_in(folder: Path) -> Settings:
    """Loads the settings file in a folder, and points its certificate paths at that folder."""
    return _moved(load({}, {}, str(folder / SETTINGS), sections=SECTIONS), {}, folder, folder)


@contextlib.contextmanager
def staged(files: Mapping[str, bytes], settings_dir: Path) -> Iterator[tuple[Settings, Path]]:
    """Writes `files` to a temporary folder, and yields the settings in them and the path of the settings file.

    The certificate paths in the yielded settings point to the temporary copies.
    """
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for file, content in files.items():
            (folder / file).write_bytes(content)
        try:
            settings = load({}, {}, str(folder / SETTINGS), sections=SECTIONS)
            yield _moved(settings, files, folder, settings_dir), folder / SETTINGS
        except ConfigError as error:
            raise ConfigError(str(error).replace(f"{folder}/", "")) from None


def _moved(settings: Settings, names: Iterable[str], copies: Path, settings_dir: Path) -> Settings:
    for setting in _FILES:
        file = Path(getattr(settings, setting))
        if file.parent in (settings_dir, Path(SETTINGS_DIR)):
            moved = (copies if file.name in names else settings_dir) / file.name
            settings = dataclasses.replace(settings, **{setting: str(moved)})  # type: ignore[arg-type] # all are str
    return settings


def check_certificates(settings: Settings) -> None:
    """Refuses certificates with which the node would not start, or be refused by clients or members."""
    if settings.tls_cert_file:
        authorities = Path(settings.tls_client_ca_file) if settings.tls_client_ca_file else None
        loaded = Encryption(Path(settings.tls_cert_file), Path(settings.tls_key_file), authorities)
        for file, each in zip(
            (settings.tls_cert_file, authorities), loaded.validities, strict=False
        ):
            if each.fault:
                raise ConfigError(f"{file}: {each.fault}")
    if settings.peer_tls_cert_file:
        files = settings.peer_tls_cert_file, settings.peer_tls_key_file, settings.peer_tls_ca_file
        PeerTls(settings.name, *map(Path, files))
        (revoked := RevokedByCluster()).update(read_remembered(Path(settings.data_dir)))
        for own in parse_pem(content_of(settings.peer_tls_cert_file))[:1]:
            if revoked.include(own):
                raise ConfigError(
                    f"the cluster has revoked {settings.peer_tls_cert_file}: create a new certificate"
                )


def member_in(settings: Settings | None) -> Identity | None:
    """Returns the member identity in the node's data folder, or None if it is missing or unreadable."""
    with contextlib.suppress(ConfigError, DamageError):
        return None if settings is None else read_identity(Path(settings.data_dir))
    return None


def check_same_member(before: Settings | None, after: Settings) -> None:
    """Refuses new settings whose `data_dir` lacks the node's existing data, or that don't match the data there."""
    earlier, found = member_in(before), member_in(after)
    if found is not None:
        initial_cluster_of(found, after)
    if before is not None and earlier is not None and found != earlier:
        raise ConfigError(
            f"the data of {earlier.name} is in {before.data_dir}, not in {after.data_dir}: correct data_dir, or stop "
            "the node and move the folder first"
        )


def check_same_cluster(before: Settings, after: Settings) -> None:
    """Refuses a new peer CA file that seems to belong to another cluster.

    One of its CAs must have the same key as an installed CA, or one of the two must have signed the other.
    """
    earlier, now = (content_of(each.peer_tls_ca_file) for each in (before, after))
    if earlier and now and not share_authority(earlier, now):
        raise ConfigError(
            "the folder belongs to another cluster, whose authority the other members don't know: check the folder, "
            "or go on with --allow-outage"
        )


def share_authority(one: bytes, other: bytes) -> bool:
    """Returns whether two CA files belong to the same cluster."""
    return any(_vouches(a, b) for a in _certificates(one) for b in _certificates(other))


def adds_to(new: bytes, old: bytes) -> bool:
    """Returns whether the CA file `new` has different CAs than `old`, or revokes additional certificates."""
    return set(_certificates(new)) != set(_certificates(old)) or bool(_missing_lists(new, old))


def _vouches(new: x509.Certificate, old: x509.Certificate) -> bool:
    """Returns whether two authorities have the same key, or one has signed the other."""
    return new.public_key() == old.public_key() or is_signed_by(new, old) or is_signed_by(old, new)


def with_revocations(trusted: bytes, earlier: Iterable[str | Path]) -> bytes:
    """Returns `trusted`, which is the content of a CA file, with CRLs from the `earlier` files appended.

    A CRL is appended if a CA in `trusted` has signed it, and it revokes a certificate that `trusted` does not revoke.
    """
    for file in earlier:
        for found in _missing_lists(content_of(file), trusted):
            trusted += b"\n" * (not trusted.endswith(b"\n")) + found
    return trusted


def check_still_revoked(before: Settings, after: Settings) -> None:
    """Refuses new settings whose CA files would accept a certificate that the installed CA files revoke."""
    for setting in AUTHORITIES:
        old, new = getattr(before, setting), getattr(after, setting)
        if _missing_lists(content_of(old), content_of(new)):
            raise ConfigError(
                f"{setting}: {new} lacks certificates that are revoked in {old}: append its revocation list"
            )


def _missing_lists(old: bytes, new: bytes) -> list[bytes]:
    """Returns the CRLs in the CA file `old` that revoke a certificate which `new` would accept."""
    authorities, known = _certificates(new), _lists(new).values()
    revoked = {(each.issuer, entry.serial_number) for each in known for entry in each}
    return [
        text
        for text, each in _lists(old).items()
        if any(has_signed(authority, each) for authority in authorities)
        and any((each.issuer, entry.serial_number) not in revoked for entry in each)
    ]


def _lists(content: bytes) -> dict[bytes, x509.CertificateRevocationList]:
    found = {}
    for text in LIST.findall(content):
        # Skip a damaged CRL. It was never in effect, because a node does not start with it.
        with contextlib.suppress(ValueError, x509.InvalidVersion):
            found[text] = x509.load_pem_x509_crl(text)
    return found


def _certificates(content: bytes) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(content)
    except ValueError, x509.InvalidVersion:
        return []


def content_of(file: str | Path) -> bytes:
    """Returns the content of a file, or nothing if there is no such file. Raises OSError."""
    return Path(file).read_bytes() if Path(file).is_file() else b""
