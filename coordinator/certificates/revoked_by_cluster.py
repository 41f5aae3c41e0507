"""One node's view of the certificates that the cluster has revoked, and the file in which the node stores it."""

from collections.abc import Callable, Collection, Mapping
from pathlib import Path

import msgspec

from coordinator.errors import ConfigError
from coordinator_common.certificates.revoked import is_among, is_revocable_issuer
from coordinator_common.certificates.x509 import Certificate
from coordinator_common.files import private

CERTIFICATES_CACHED_MAX = 4_096
FILE = "revoked.json"
"""The file in the data folder with this node's copy of the cluster's revocation records, by certificate id."""


class RevokedByCluster:
    """The ids of the revoked certificates. One instance serves both client and member connections."""

    def __init__(self) -> None:
        self.ids: frozenset[str] = frozenset()
        self._callbacks: list[Callable[[], None]] = []

    def on_change(self, callback: Callable[[], None]) -> None:
        """Registers a function to call whenever more certificates are revoked."""
        self._callbacks.append(callback)

    def update(self, ids: Collection[str]) -> None:
        """Replaces the set of revoked ids, and runs the callbacks if any id is new."""
        before, self.ids = self.ids, frozenset(ids)
        if not self.ids <= before:
            for callback in self._callbacks:
                callback()

    def include(self, certificate: Certificate) -> bool:
        """Returns whether the certificate of a client or member is revoked."""
        return is_among(certificate.id, self.ids)

    def include_issuer(self, issuer: Certificate) -> bool:
        """Returns whether an authority in a chain is revoked."""
        return is_revocable_issuer(issuer) and self.include(issuer)


def read_remembered(data_dir: Path) -> dict[str, str]:
    """Reads the revocations that `remember` has saved in a node's data folder. Raises ConfigError."""
    file = data_dir / FILE
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, str])
    except FileNotFoundError, NotADirectoryError:
        return {}
    except OSError as error:
        raise ConfigError(f"can't read {file}: {error.strerror}") from None
    except ValueError, msgspec.DecodeError:
        raise ConfigError(
            f"{file} is damaged: delete it, and the node takes the revoked certificates from the cluster"
        ) from None


def remember(data_dir: Path, revoked: Mapping[str, str]) -> None:
    """Stores the revocations in a data folder, replacing the previous file. Raises OSError."""
    private.replace(data_dir / FILE, msgspec.json.encode(revoked))
