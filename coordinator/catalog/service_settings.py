"""Parses the settings of a service, by the rules of docs/reference/keys.md. Parsing never raises an exception."""

import msgspec

from coordinator.catalog.instances import PASSING, Instance, parse_fields
from coordinator.state.model import KeyValue
from coordinator_common.services.service_reader import parse_object, read_proxies


class ServiceSettings(msgspec.Struct, frozen=True, gc=False):
    """The settings of a whole service. The setting `guard` (self-preservation) is not here: guard.py parses it."""

    proxies: tuple[Instance, ...] = ()
    """The endpoints that clients use in place of the instances, sorted by id; empty if there are none."""


NO_SETTINGS = ServiceSettings()


def parse_settings(service: str, kv: KeyValue) -> ServiceSettings:
    """Returns the settings in the value of a settings key. Invalid settings are ignored."""
    settings = parse_object(kv.value)
    if not settings:
        return NO_SETTINGS
    proxies = (
        parse_fields(service, id, fields, kv, PASSING, proxy=True)
        for id, fields in sorted(read_proxies(settings).items())
    )
    return ServiceSettings(tuple(filter(None, proxies)))
