"""The keys in which the leader records which version of its configuration each Spring program has loaded."""

from collections.abc import Mapping

from coordinator.catalog.instances import Instance, portable_service
from coordinator.catalog.interface import Services
from coordinator.catalog.refreshes import PATH, Attempt
from coordinator_common.addresses import bracketed
from coordinator_common.configuration.reports import Version

NO_KEYS = Version(0, 0)


class Record(Attempt, frozen=True, omit_defaults=True):
    """Describes the last successful request that told a Spring program to reload its configuration (a refresh).

    If a later request has failed, `error` says why.
    """

    url: str = ""
    """Where the request was accepted. It is empty if the program needed none, as it started with these versions."""
    versions: Mapping[str, Version] = {}
    """The versions that the program has loaded, by application name.

    The shared configuration counts as an application. An application that has no keys is left out.
    """
    revision: int = 0
    """The revision of the store just before the refresh request was sent."""
    registration: int = 0
    """The `mod_revision` of the instance's registration when it was refreshed.

    A later registration may be that of another process. 0 turns this comparison off.
    """

    def covers(self, instance: Instance, versions: Mapping[str, Version]) -> bool:
        """Returns whether this record shows that `instance` has loaded the configuration versions in `versions`."""
        # A Eureka client rewrites its registration after a refresh, and with each change of its status.
        registered = instance.create_revision if uses_eureka(instance) else instance.mod_revision
        return (
            not self.error
            and self.url in ("", *urls_of(instance))
            and not 0 < self.registration < registered
            and all(self.versions.get(name, NO_KEYS) == each for name, each in versions.items())
        )


def refreshed_instances(services: Services, application: str) -> list[Instance]:
    """Returns the instances of an application that ask for refresh requests."""
    instances = services.service(portable_service(application))
    return [each for each in instances if PATH in each.metadata]


def uses_eureka(instance: Instance) -> bool:
    """Returns whether an instance has registered through Eureka's API."""
    return instance.interface == "eureka"


def urls_of(instance: Instance) -> list[str]:
    """Returns the URLs to try for an instance's refresh, in order. They may be invalid."""
    host = bracketed(instance.address)
    ports = [instance.ports.get("management", instance.port)]
    # Spring Cloud Netflix always announces this entry. It comes last because it knows nothing of mapped ports, so
    # another program may be listening there.
    text = instance.metadata.get("management.port", "")
    if "management" not in instance.ports and text.isdecimal() and len(text) <= 5:
        ports.append(int(text))
    path = instance.metadata[PATH].removeprefix("/")
    return [f"http://{host}:{port}/{path}" for port in dict.fromkeys(ports)]
