"""The keys in which the leader records which version of its configuration each Spring program has loaded."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from coordinator.catalog.instances import Instance, portable_service
from coordinator.catalog.interface import Services
from coordinator.state.commands import UNREADABLE
from coordinator.state.model import KeyValue
from coordinator_common.configuration.reports import Version

RECORDS = b"/system/config/refreshes/"
"""The prefix of the records' keys. It is followed by `SERVICE/INSTANCE`."""
RECORD_BYTES_MAX = 64 * 1024
PATH = "refresh"
"""The entry in an instance's metadata that has the path for refresh requests."""
NO_KEYS = Version(0, 0)


class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """Describes the last successful request that told a Spring program to reload its configuration (a refresh).

    If a later request has failed, `error` says why.
    """

    url: str = ""
    versions: dict[str, Version] = {}
    """The versions that the program has loaded, by application name.

    The shared configuration counts as an application. An application that has no keys is left out.
    """
    revision: int = 0
    """The revision of the store just before the refresh request was sent."""
    registration: int = 0
    """The `mod_revision` of the instance's registration when it was refreshed.

    If that revision changes, the instance is refreshed again. 0 turns this comparison off.
    """
    error: str = ""

    def covers(self, instance: Instance, versions: Mapping[str, Version]) -> bool:
        """Returns whether this record shows that `instance` has loaded the configuration versions in `versions`."""
        return (
            not self.error
            and self.url in ("", url_of(instance))
            and self.registration in (0, instance.mod_revision)
            and all(self.versions.get(name, NO_KEYS) == each for name, each in versions.items())
        )


def record_key(service: str, id: str) -> bytes:
    """Returns the key that stores the `Record` of an instance's last refresh."""
    return RECORDS + f"{service}/{id}".encode()


def read_record(kv: KeyValue | None) -> Record:
    """Decodes the value of `kv`. Returns an empty `Record` if `kv` is None or its value is invalid."""
    try:
        return msgspec.json.decode(kv.value[:RECORD_BYTES_MAX], type=Record) if kv else Record()
    except UNREADABLE:
        return Record()


def refreshed_instances(services: Services, application: str) -> list[Instance]:
    """Returns the instances of an application that ask for refresh requests."""
    instances = services.service(portable_service(application))
    return [each for each in instances if PATH in each.metadata]


def url_of(instance: Instance) -> str:
    """Returns the URL for an instance's refresh requests, which may be invalid."""
    host = f"[{instance.address}]" if ":" in instance.address else instance.address
    # Spring Cloud Netflix announces `management.server.port` in this entry.
    text = instance.metadata.get("management.port", "")
    announced = int(text) if text.isdecimal() and len(text) <= 5 else 0
    port = instance.ports.get("management", announced or instance.port)
    return f"http://{host}:{port}/{instance.metadata[PATH].removeprefix('/')}"
