"""Data folders have ids, so that a member that lost its data can't take part as if it still had it.

The initial members of a cluster compute their member ids from their names and the cluster token, a configured string
that they share. So if an initial member is started with an empty data folder, the other members take it for the same
member, although it has forgotten its votes and the entries that it acknowledged. Therefore each data folder gets a
random id, and each member stores the folder id that it has seen for each other member. The folder ids are in a file of
their own, because earlier releases refuse an `identity.json` with unknown fields.
"""

import secrets

import msgspec

from coordinator.consensus.codec import Id
from coordinator.consensus.disk import Disk, replace_file
from coordinator.consensus.json_format import check_format
from coordinator.errors import DamageError

FOLDERS = "folders.json"
_FORMAT_VERSION = 1


class _Content(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    format: int
    cluster_key: int
    own: Id
    members: dict[int, Id]
    """The folder ids of the other members, by member id."""


class FolderIds:
    """The ids of this member's data folder and of the other members' data folders."""

    def __init__(self, disk: Disk, cluster_key: int, *, new: bool) -> None:
        """`new` is true if no member has stored its identity in the folder yet. Raises DamageError or OSError."""
        self._disk = disk
        self._cluster_key = cluster_key
        found = None if new else read_folder_ids(disk)
        if found is not None and found.cluster_key != cluster_key:
            # The ids were stored for another cluster, and a new cluster has since been created from this folder's data.
            # So the stored ids no longer apply.
            found = None
        self.own = secrets.randbits(63) or 1 if found is None else found.own
        self.members = {} if found is None else dict(found.members)

    def store(self) -> None:
        """Stores the ids. Must be called at each start, before other members connect. Raises OSError.

        The file is written even if nothing has changed. The reason is that after a crash or a failed sync, the content
        that was read may exist only in the operating system's cache, and not on disk.
        """
        self.write(self.encode())

    def encode(self) -> bytes:
        """Returns the content that the file must have for the ids that are known now."""
        content = _Content(_FORMAT_VERSION, self._cluster_key, self.own, self.members)
        return msgspec.json.encode(content) + b"\n"

    def write(self, content: bytes) -> None:
        """Replaces the file; it is on disk when this returns. Raises OSError."""
        replace_file(self._disk, FOLDERS, content)


def read_folder_ids(disk: Disk) -> _Content | None:
    """Returns the content of the file; None if there is none, as in folders of earlier releases.

    Raises DamageError or OSError.
    """
    if FOLDERS not in disk.names():
        return None
    try:
        check_format(FOLDERS, raw := disk.read(FOLDERS), _FORMAT_VERSION)
        content = msgspec.json.decode(raw, type=_Content)
        if content.format != _FORMAT_VERSION:
            raise ValueError(f"it has format {content.format}")
    except (ValueError, RecursionError) as error:
        raise DamageError(f"{FOLDERS} can't be read: {error}", FOLDERS) from None
    return content
