"""Parses the settings of a service, by the rules of docs/reference/keys.md. Nothing here raises."""

from __future__ import annotations

from typing import Any

import msgspec

from coordinator.catalog.instances import PASSING, Instance, parse_fields, parse_object
from coordinator.state.model import KeyValue
from coordinator_client._shared.service_rules import PROXIES_MAX, is_id, proxy_id


class ServiceSettings(msgspec.Struct, frozen=True, gc=False):
    """The settings of a whole service. Those for the guard are read by guard.py."""

    proxies: tuple[Instance, ...] = ()
    """The endpoints that clients use in place of the instances, in order of registration; empty: there are none."""


NO_SETTINGS = ServiceSettings()


def parse_settings(service: str, kv: KeyValue) -> ServiceSettings:
    """Returns the settings in the value of a settings key. Invalid ones are ignored."""
    fields = parse_object(kv.value)
    return ServiceSettings(_proxies(service, fields, kv)) if fields else NO_SETTINGS


def _proxies(service: str, fields: dict[str, Any], kv: KeyValue) -> tuple[Instance, ...]:
    entries = fields.get("proxies")
    found: dict[str, Instance] = {}
    for entry in entries[:PROXIES_MAX] if isinstance(entries, list) else ():
        proxy = _proxy(service, entry, kv)
        if proxy is not None:
            found.setdefault(proxy.id, proxy)
    return tuple(sorted(found.values(), key=lambda proxy: proxy.place))


def _proxy(service: str, fields: object, kv: KeyValue) -> Instance | None:
    if not isinstance(fields, dict):
        return None
    id = fields.get("id")
    if id is None:
        id = proxy_id(fields.get("address"), fields.get("port"))
    if not is_id(id) or not fields.get("port"):
        return None
    return parse_fields(service, id, fields, kv, PASSING, proxy=True)
