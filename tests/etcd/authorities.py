"""Creates CA and user certificates with openssl and cfssl. Each is stored in the files NAME.pem and NAME.key."""

import json
import subprocess
from pathlib import Path

EXPIRED = "-startdate 20200101000000Z -enddate 20210101000000Z"
EARLY = "-startdate 20900101000000Z -enddate 20910101000000Z"
OPENSSL = """
[ca]
default_ca = signer
[signer]
database = {signer}.index
certificate = {signer}.pem
private_key = {signer}.key
new_certs_dir = .
rand_serial = yes
serial = unused
unique_subject = no
default_md = sha256
default_crl_days = 7
policy = policy
[policy]
commonName = optional
organizationName = optional
domainComponent = optional
[authority]
basicConstraints = critical,CA:true
keyUsage = keyCertSign,cRLSign
[client]
extendedKeyUsage = clientAuth
[server]
extendedKeyUsage = serverAuth
subjectAltName = IP:127.0.0.1
[list]
authorityKeyIdentifier = keyid
[spiffe]
subjectAltName = URI:spiffe://example.org/ann
"""
CFSSL = {
    "default": {"expiry": "48h", "usages": ["digital signature", "client auth"]},
    "profiles": {
        "authority": {
            "expiry": "96h",
            "usages": ["cert sign", "crl sign"],
            # Set both fields, because different versions of cfssl read different ones.
            "is_ca": True,
            "ca_constraint": {"is_ca": True},
        }
    },
}


class Tools:
    """Runs openssl and cfssl in a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder

    def openssl(
        self,
        name: str,
        by: str,
        profile: str = "client",
        subject: str = "",
        dates: str = "-days 90",
        key_of: str = "",
    ) -> None:
        """Creates a certificate signed by the CA `by`, by default for the user ann. For a root CA, `by` is `name`."""
        subject = subject or f"/CN={key_of or name if profile == 'authority' else 'ann'}"
        if key_of:
            (self.folder / f"{name}.key").write_bytes(self.read(key_of, "key"))
        else:
            self._run(f"openssl ecparam -genkey -noout -name prime256v1 -out {name}.key")
        self._run(f"openssl req -new -utf8 -key {name}.key -subj {subject} -out request")
        own = "-selfsign" if name == by else ""
        self._ca(
            by,
            f"-notext -preserveDN -in request -extensions {profile} {dates} {own} -out {name}.pem",
        )

    def cfssl(self, name: str, by: str, common_name: str, profile: str = "") -> None:
        """Creates a certificate with an RSA key."""
        request = {"CN": common_name, "key": {"algo": "rsa", "size": 2048}}
        (self.folder / "request").write_text(json.dumps(request))
        (self.folder / "config").write_text(json.dumps({"signing": CFSSL}))
        made = json.loads(
            self._run(
                f"cfssl gencert -ca {by}.pem -ca-key {by}.key -config config -profile={profile} request"
            )
        )
        (self.folder / f"{name}.pem").write_text(made["cert"])
        (self.folder / f"{name}.key").write_text(made["key"])

    def revoke(self, name: str, by: str) -> None:
        """Revokes a certificate, and writes the CRL of the CA `by` to BY.crl, and in DER format to BY.der."""
        self._ca(by, f"-revoke {name}.pem")
        self._ca(by, f"-gencrl -crlexts list -out {by}.crl")
        self._run(f"openssl crl -in {by}.crl -outform DER -out {by}.der")

    def read(self, names: str, suffix: str = "pem") -> bytes:
        """Returns the contents of several files, one after another."""
        return b"".join((self.folder / f"{name}.{suffix}").read_bytes() for name in names.split())

    def _ca(self, signer: str, arguments: str) -> None:
        (self.folder / f"{signer}.index").touch()
        (self.folder / "config").write_text(OPENSSL.format(signer=signer))
        self._run(f"openssl ca -batch -config config {arguments}")

    def _run(self, command: str) -> str:
        done = subprocess.run(
            command.split(), cwd=self.folder, capture_output=True, text=True, timeout=60
        )
        assert done.returncode == 0, (command, done.stderr)
        return done.stdout
