"""The certificates of a local cluster with TLS, which are created in its folder."""

from pathlib import Path

from coordinator.errors import ConfigError
from coordinator.tools.certs.folder import AUTHORITY, CertificateFolder, Pair
from coordinator.tools.localcluster.layout import HOST, ClusterError, Node
lazy from coordinator.tools.certs.authority import Use, create_authority
lazy from coordinator_common.certificates.tls import Tls

FOLDER = "certs"
DAYS = 3650
USER = "admin"


def prepare(folder: Path, node: Node) -> None:
    """Creates the CA, the node's certificate and the certificate of `USER`, unless they exist. Raises ClusterError."""
    place = CertificateFolder(folder / FOLDER)
    try:
        if not _exists(place.pair(AUTHORITY)):
            place.store(AUTHORITY, create_authority(DAYS), replace=True)
        wanted = ((Use.NODE, node.name, (HOST, "localhost")), (Use.USER, USER, ()))
        for use, name, hosts in wanted:
            file = f"{use.name.lower()}-{name}"
            if not _exists(place.pair(file)):
                issued = place.authority().issue(use, name, hosts, DAYS)
                place.store(file, issued, replace=True)
    except ConfigError as error:
        raise ClusterError(str(error)) from None


def _exists(pair: Pair) -> bool:
    return pair.certificate.exists() and pair.key.exists()


def serve_options(node: Node) -> list[str]:
    """Returns the options of `coordinator serve` that turn on TLS for clients and for other nodes."""
    place = CertificateFolder(Path(node.data_dir).parent / FOLDER)
    authority, own = place.pair(AUTHORITY).certificate, place.pair(f"node-{node.name}")
    return [
        f"--tls-cert-file={own.certificate}",
        f"--tls-key-file={own.key}",
        f"--tls-client-ca-file={authority}",
        f"--peer-tls-cert-file={own.certificate}",
        f"--peer-tls-key-file={own.key}",
        f"--peer-tls-ca-file={authority}",
    ]


def client_tls(folder: Path) -> Tls:
    """Returns the TLS settings for clients of the cluster."""
    place = CertificateFolder(folder / FOLDER)
    user = place.pair(f"user-{USER}")
    return Tls(place.pair(AUTHORITY).certificate, user.certificate, user.key)
