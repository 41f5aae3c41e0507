"""Creates certificates like a corporate PKI: with intermediate CAs, any validity dates and key usages, and CRLs."""

import ipaddress
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

EXPIRED, FUTURE, ENDING = (-400, -35), (2, 400), (-1800, 2)
"""Validity periods, each given as its first and last day relative to today."""
NAMES = (
    x509.IPAddress(ipaddress.ip_address("127.0.0.1")),
    x509.DNSName("localhost"),
    x509.UniformResourceIdentifier("coordinator://member/n1"),
)


class Issued:
    """A certificate with its key: a CA certificate if the name ends with `CA`, otherwise one for the node n1."""

    def __init__(
        self,
        name: str,
        by: Issued | None = None,
        days: tuple[float, float] = (-1, 900),
        *,
        only: str = "",
        key_of: Issued | None = None,
        serial: int = 0,
        excludes: Issued | None = None,
        names: tuple[x509.GeneralName, ...] = NAMES,
    ) -> None:
        """Issues the certificate.

        `only` restricts it to one extended key usage, such as `SERVER_AUTH`. `excludes` adds a name constraint that
        excludes the subject of the given certificate.
        """
        self.key: ec.EllipticCurvePrivateKey = (
            key_of.key if key_of else ec.generate_private_key(ec.SECP256R1())
        )
        self.name: x509.Name = x509.Name.from_rfc4514_string(f"CN={name}")
        self.serial = serial or x509.random_serial_number()
        by = by or self
        begins, ends = (datetime.now(UTC) + timedelta(days=each) for each in days)
        made = x509.CertificateBuilder(
            by.name, self.name, self.key.public_key(), self.serial, begins, ends
        )
        made = made.add_extension(x509.BasicConstraints(name.endswith("CA"), None), True)
        made = made.add_extension(x509.SubjectAlternativeName(names), False)
        if only:
            made = made.add_extension(
                x509.ExtendedKeyUsage([getattr(x509.ExtendedKeyUsageOID, only)]), False
            )
        if excludes:
            made = made.add_extension(
                x509.NameConstraints(None, [x509.DirectoryName(excludes.name)]), True
            )
        self.pem = made.sign(by.key, hashes.SHA256()).public_bytes(Encoding.PEM)

    def revokes(self, other: Issued) -> bytes:
        """Returns a CRL in which this CA revokes `other`."""
        now = datetime.now(UTC)
        made = x509.CertificateRevocationListBuilder(self.name, now, now + timedelta(days=7))
        made = made.add_revoked_certificate(
            x509.RevokedCertificateBuilder(other.serial, now).build()
        )
        return made.sign(self.key, hashes.SHA256()).public_bytes(Encoding.PEM)


def install(folder: Path, shown: list[Issued], *trusted: Issued | bytes) -> tuple[Path, Path, Path]:
    """Writes or replaces three files: the chain `shown`, its private key, and the trusted CAs with their CRLs."""
    folder.mkdir(exist_ok=True)
    files = folder / "own.pem", folder / "own.key", folder / "ca.pem"
    contents = (
        b"".join(each.pem for each in shown),
        shown[0].key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()),
        b"".join(each if isinstance(each, bytes) else each.pem for each in trusted),
    )
    for file, content in zip(files, contents, strict=True):
        (folder / "draft").write_bytes(content)
        (folder / "draft").replace(file)
    return files
