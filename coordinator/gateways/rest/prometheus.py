"""The instances of the catalog as targets of Prometheus's HTTP service discovery (`http_sd_configs`)."""

from __future__ import annotations

import re
from typing import Annotated

import msgspec
from aiohttp import web
from msgspec import Meta, Struct

from coordinator.catalog.instances import Instance, portable_service
from coordinator.catalog.reading import listing
from coordinator.gateways.rest.subscribers import using
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.work.steps import TimeSlicer

LABEL_PREFIX = "__meta_coordinator_"

_UNFIT_IN_LABEL = re.compile(r"[^A-Za-z0-9_]")


class TargetsQuery(Struct, kw_only=True):
    """Parameters for listing targets."""

    service: Annotated[str, Meta(description="Only instances of this service.")] = ""
    healthy: Annotated[
        bool,
        Meta(
            description="Only healthy instances, or else those that the guard (self-preservation) keeps."
        ),
    ] = False
    tag: Annotated[str, Meta(description="Only instances with this tag.")] = ""
    zone: Annotated[str, Meta(description="Only instances in this zone.")] = ""
    port: Annotated[
        str, Meta(description="Only instances with a port of this name, which is then the target.")
    ] = ""


async def list_targets(call: HttpCall, query: TargetsQuery) -> web.StreamResponse:
    """Returns instances as targets for Prometheus's `http_sd_configs`.

    docs/operate/monitoring.md lists their labels. The node answers from its own state, also without a majority.
    """
    catalog = call.caller.catalog
    # An empty list would make Prometheus drop its targets, while an error leaves them.
    call.node.require_user()
    await listing.catch_up(call.node, catalog, call.deadline_s(), local=True)
    with using(call, service := portable_service(query.service)):
        names = [service] if service else catalog.services()
    matches = listing.InstanceFilter(query.healthy, query.tag, query.zone)
    groups, slicer = [], TimeSlicer(call.node.user)
    for instances in [catalog.service(name) for name in names]:
        listed = matches.among(instances)
        for instance in instances:
            port = instance.ports.get(query.port) if query.port else instance.port
            if port and listed(instance):
                groups.append(_group(instance.address, port, _labels(instance)))
            if slicer.due:
                await slicer.pause()
    return web.Response(body=b"[%b]" % b",".join(groups), content_type="application/json")


def _labels(instance: Instance) -> dict[str, str]:
    return {
        "service": instance.service,
        "instance": instance.full_id,
        "address": instance.address,
        "state": instance.state.status,
        # With commas at both ends, so that one expression finds a tag at any place.
        "tags": f",{','.join(instance.tags)}," if instance.tags else "",
        "zone": instance.zone or "",
        "version": instance.version or "",
        **{f"port_{name}": str(number) for name, number in instance.ports.items()},
        **{f"metadata_{key}": value for key, value in instance.metadata.items()},
    }


def _group(address: str, port: int, labels: dict[str, str]) -> bytes:
    host = f"[{address}]" if ":" in address else address
    named = {
        # A definition may contain half of a surrogate pair, which has no UTF-8.
        LABEL_PREFIX + _UNFIT_IN_LABEL.sub("_", name): value.encode(errors="replace").decode()
        for name, value in labels.items()
    }
    return msgspec.json.encode({"targets": [f"{host}:{port}"], "labels": named})


ENDPOINTS = (
    Endpoint("GET", "/prometheus/targets", list_targets, media_types=("application/json",)),
)
