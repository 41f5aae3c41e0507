"""A real Keycloak with TLS, set up as docs/operate/sign-on.md describes."""

import json
import os
import ssl
import subprocess
import tarfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import httpx

from tests.clients.packages import maven, need
from tests.support.certificates import Authority
from tests.support.waiting import wait_until

CLIENT, JOB = "coordinator", "shop-deploy"
PASSWORD, SECRET = "the-password", "the:secret+of a/client"
GROUPS = ("shop-team", "mail-team")
LIFETIME_S = 1800
START_S = 600


def _mapper(kind: str, config: dict[str, str]) -> dict[str, object]:
    return {"name": kind, "protocol": "openid-connect", "protocolMapper": kind, "config": config}


GROUPS_CLAIM = {"claim.name": "groups", "full.path": "false", "id.token.claim": "true"}
JOB_AUDIENCE = {"included.custom.audience": "coordinator-prod", "access.token.claim": "true"}
REALM = {
    "realm": "main",
    "enabled": True,
    "oauth2DevicePollingInterval": 1,
    "groups": [{"name": name} for name in GROUPS],
    "clients": [
        {
            "id": CLIENT,
            "clientId": CLIENT,
            "secret": SECRET,
            "attributes": {
                "pkce.code.challenge.method": "S256",
                "oauth2.device.authorization.grant.enabled": "true",
            },
            "protocolMappers": [_mapper("oidc-group-membership-mapper", GROUPS_CLAIM)],
        },
        {
            "clientId": JOB,
            "secret": SECRET,
            "serviceAccountsEnabled": True,
            "protocolMappers": [_mapper("oidc-audience-mapper", JOB_AUDIENCE)],
        },
    ],
}


class Keycloak:
    """The realm `main` of a running Keycloak, and what its administrator does there."""

    def __init__(self, port: int, authority_file: Path) -> None:
        self.url = f"https://127.0.0.1:{port}"
        self.issuer = f"{self.url}/realms/main"
        self.ca = authority_file.read_text()

    def _request(self, method: str, path: str, **options) -> httpx.Response:
        verify = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        verify.load_verify_locations(cadata=self.ca)
        reply = httpx.request(method, self.url + path, verify=verify, timeout=120, **options)
        return reply.raise_for_status()

    def _token(self, realm: str, **form: str) -> str:
        path = f"/realms/{realm}/protocol/openid-connect/token"
        return self._request("POST", path, data=form).json()["access_token"]

    def _admin(self, method: str, path: str, document: object = None) -> httpx.Response:
        login = {"username": "admin", "password": PASSWORD}
        token = self._token("master", grant_type="password", client_id="admin-cli", **login)
        headers = {"Authorization": f"Bearer {token}"}
        return self._request(method, f"/admin/realms/main{path}", json=document, headers=headers)

    def is_ready(self) -> bool:
        with suppress(httpx.HTTPError):
            return self._admin("GET", "").is_success
        return False

    def allow_redirects(self, uris: Sequence[str]) -> None:
        self._admin("PUT", f"/clients/{CLIENT}", {"clientId": CLIENT, "redirectUris": uris})

    def add_person(self, name: str, *groups: str) -> str:
        """Adds a person who has PASSWORD, and returns her id."""
        person = {
            **dict.fromkeys(("username", "firstName", "lastName"), name),
            "email": f"{name}@example.com",
            "enabled": True,
            "groups": groups,
            "credentials": [{"type": "password", "value": PASSWORD}],
        }
        return self._admin("POST", "/users", person).headers["Location"].rpartition("/")[2]

    def leave_groups(self, person_id: str) -> None:
        for group in self._admin("GET", f"/users/{person_id}/groups").json():
            self._admin("DELETE", f"/users/{person_id}/groups/{group['id']}")

    def rotate_keys(self) -> None:
        """Replaces the key that signs ID tokens, and withdraws the old one."""
        kind = {"providerId": "rsa-generated", "providerType": "org.keycloak.keys.KeyProvider"}
        old = [
            each
            for each in self._admin("GET", "/components").json()
            if kind.items() <= each.items()
        ]
        assert old
        self._admin(
            "POST", "/components", {"name": "next", "config": {"priority": ["200"]}, **kind}
        )
        for each in old:
            self._admin("DELETE", f"/components/{each['id']}")

    def job_token(self) -> str:
        """Returns a JWT for the client JOB."""
        return self._token(
            "main", grant_type="client_credentials", client_id=JOB, client_secret=SECRET
        )


@contextmanager
def running(folder: Path, port: int, http_port: int) -> Iterator[Keycloak]:
    """Installs Keycloak into an empty folder, and runs it on loopback. In this mode, it insists on a port for HTTP."""
    need("java")
    (archive,) = (maven(Path(__file__).with_name("pom.xml"), "keycloak") / "lib").glob("*.tar.gz")
    with tarfile.open(archive) as packed:
        packed.extractall(folder, filter="data")
    (home,) = folder.glob("keycloak-*")
    (imports := home / "data" / "import").mkdir(parents=True)
    (imports / "main-realm.json").write_text(json.dumps(REALM))
    authority = Authority(folder)
    certificate, key = authority.issue("keycloak", "127.0.0.1")
    # With a local cache, and without health and metrics, Keycloak opens no port for a cluster or for management.
    options = {
        "cache": "local",
        "http-host": "127.0.0.1",
        "http-management-host": "127.0.0.1",
        "http-port": http_port,
        "https-port": port,
        "https-certificate-file": certificate,
        "https-certificate-key-file": key,
        "bootstrap-admin-username": "admin",
        "bootstrap-admin-password": PASSWORD,
    }
    command = [
        "timeout",
        str(LIFETIME_S),
        str(home / "bin" / "kc.sh"),
        "start-dev",
        "--import-realm",
    ]
    command += (f"--{name}={value}" for name, value in options.items())
    # Without the optimising compiler, Java starts with about half the CPU time.
    environment = os.environ | {"JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1"}
    keycloak, log = Keycloak(port, authority.file), folder / "log"
    with (
        log.open("w") as output,
        subprocess.Popen(command, env=environment, stdout=output, stderr=output) as process,
    ):
        try:
            wait_until(
                lambda: process.poll() is not None or keycloak.is_ready(), START_S, log.read_text, 1
            )
            assert process.poll() is None, log.read_text()
            yield keycloak
        finally:
            process.terminate()
