"""Parses the settings of a service, by the rules of docs/reference/keys.md. Nothing here raises."""

from __future__ import annotations

import msgspec

from coordinator.catalog.instances import PASSING, Instance, parse_fields
from coordinator.state.model import KeyValue
from coordinator_common.service_reader import parse_object, read_proxies


class ServiceSettings(msgspec.Struct, frozen=True, gc=False):
    """The settings of a whole service. Those for the guard are read by guard.py."""

    proxies: tuple[Instance, ...] = ()
    """The endpoints that clients use in place of the instances, in order of registration; empty: there are none."""


NO_SETTINGS = ServiceSettings()


def parse_settings(service: str, kv: KeyValue) -> ServiceSettings:
    """Returns the settings in the value of a settings key. Invalid ones are ignored."""
    settings = parse_object(kv.value)
    if not settings:
        return NO_SETTINGS
    proxies = (
        parse_fields(service, id, fields, kv, PASSING, proxy=True)
        for id, fields in sorted(read_proxies(settings).items())
    )
    return ServiceSettings(tuple(filter(None, proxies)))
