"""Certificates for tests: created by `openssl`, or by `coordinator certs` for members and users."""

import shutil
import ssl
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

needs_openssl = pytest.mark.skipif(
    shutil.which("openssl") is None, reason="openssl is not installed"
)


class Authority:
    """A CA for server and client certificates. Like many private CAs, it lacks the extension `keyUsage`."""

    def __init__(self, folder: Path, days: int = 2) -> None:
        self._folder = folder
        self.file = folder / "ca.pem"
        self._key = folder / "ca.key"
        _openssl(
            *("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1"),
            *("-nodes", "-days", str(days), "-subj", "/CN=test authority"),
            *("-keyout", str(self._key), "-out", str(self.file)),
        )

    def issue(self, name: str, *addresses: str, uri: str = "") -> tuple[Path, Path]:
        """Returns the files of a certificate and its key, for a name and addresses.

        Another call with the same name replaces them.
        """
        folder = self._folder
        key, request, certificate = (folder / f"{name}.{end}" for end in ("key", "csr", "pem"))
        extension = folder / f"{name}.ext"
        names = [f"DNS:{name}", *(f"IP:{address}" for address in addresses)]
        names += [f"URI:{uri}"] if uri else []
        extension.write_text(f"subjectAltName={','.join(names)}\n")
        _openssl(
            *("req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"),
            *("-subj", f"/CN={name}", "-keyout", str(key), "-out", str(request)),
        )
        _openssl(
            *("x509", "-req", "-days", "2", "-in", str(request), "-CA", str(self.file)),
            *("-CAkey", str(self._key), "-CAcreateserial", "-extfile", str(extension)),
            *("-out", str(certificate)),
        )
        return certificate, key

    def certify(
        self, kind: str, name: str, *hosts: str, days: int = 1, expired: bool = False
    ) -> tuple[Path, Path]:
        """Returns the files of a certificate and its key, created by `coordinator certs KIND NAME HOST...`."""
        from coordinator.tools.certs import authority
        from coordinator.tools.certs.folder import CertificateFolder

        signing = authority.Authority(self.file.read_bytes(), self._key.read_bytes())
        with pytest.MonkeyPatch.context() as patch:
            if expired:
                patch.setattr(
                    authority, "now", lambda: datetime.now(UTC) - timedelta(days=1, hours=1)
                )
            issued = signing.issue(authority.Use[kind.upper()], name, hosts, days)
        pair = CertificateFolder(self._folder).store(f"{kind}-{name}", issued, replace=True)
        return pair.certificate, pair.key

    def revoke(self, certificate: Path) -> None:
        """Revokes a certificate with `coordinator certs revoke`, and puts the new CRL into the CA file."""
        from coordinator.tools.certs.folder import CertificateFolder
        from coordinator_common.certificates.revocation import LIST

        listed = CertificateFolder(self._folder).revoke([certificate], []).read_bytes()
        _replace(self.file, LIST.sub(b"", self.file.read_bytes()) + listed)

    def client_context(
        self, *protocols: str, shown: tuple[Path, Path] | None = None
    ) -> ssl.SSLContext:
        """Returns the TLS context of a client that trusts this CA. `shown` is the client's certificate and key."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.file)
        if protocols:
            context.set_alpn_protocols(list(protocols))
        if shown is not None:
            context.load_cert_chain(*shown)
        return context


class MemberFiles:
    """The files that a node reads for TLS. Each file is replaced atomically."""

    def __init__(self, folder: Path, name: str, host: str = "127.0.0.1") -> None:
        self._name = name
        self._host = host
        self._certificate, self._key = folder / f"{name}.pem", folder / f"{name}.key"
        self._authorities = folder / f"{name}-ca.pem"

    def certify(self, authority: Authority) -> None:
        """Gives the node a certificate signed by this CA."""
        certificate, key = authority.certify("node", self._name, self._host)
        _replace(self._certificate, certificate.read_bytes())
        _replace(self._key, key.read_bytes())

    def trust(self, *authorities: Authority) -> None:
        """Lets the node accept only certificates signed by these CAs."""
        _replace(self._authorities, b"".join(each.file.read_bytes() for each in authorities))

    def settings(self, *prefixes: str) -> dict[str, object]:
        """Returns the settings that name the files, for clients (`tls_`) or other nodes (`peer_tls_`)."""
        found: dict[str, object] = {}
        for prefix in prefixes:
            authorities = "ca_file" if prefix == "peer_tls_" else "client_ca_file"
            found |= {
                f"{prefix}cert_file": self._certificate,
                f"{prefix}key_file": self._key,
                f"{prefix}{authorities}": self._authorities,
            }
        return found

    def options(self, *prefixes: str) -> list[str]:
        """Returns the result of `settings` as command-line options for `coordinator serve`."""
        settings = self.settings(*prefixes)
        return [f"--{name.replace('_', '-')}={file}" for name, file in settings.items()]


def _replace(file: Path, content: bytes) -> None:
    draft = file.with_suffix(".new")
    draft.write_bytes(content)
    draft.replace(file)


def _openssl(*arguments: str) -> None:
    if shutil.which("openssl") is None:
        pytest.skip("openssl is not installed")
    subprocess.run(["openssl", *arguments], check=True, capture_output=True)
