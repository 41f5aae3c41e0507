"""Large, deep and repetitive registrations, filters and paths take steps and memory in proportion to their size."""

import contextlib
import random

import pytest

from coordinator.catalog.instances import PASSING, parse_instance, portable_id, portable_service
from coordinator.errors import RequestError
from coordinator.gateways.consul.documents import decode
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.filters import Filter
from coordinator.gateways.consul.services.replies import Service
from coordinator.gateways.consul.services.requests import AgentService
from coordinator.gateways.eureka.reports import read_report
from coordinator.gateways.zookeeper import requests
from coordinator.gateways.zookeeper.instances import registration_of
from coordinator.gateways.zookeeper.protocol import Op, ProtocolError
from coordinator.state.model import KeyValue
from coordinator.state.znodes.paths import is_path
from tests.support.thoroughness import share
from tests.unit.work.costs import MIB, measured
from tests.zookeeper import messages

pytestmark = pytest.mark.ci


def repeated(n: int, piece: str) -> str:
    return ",".join(piece.replace("#N", str(number)) for number in range(n))


def definition(fields: str) -> None:
    value = f'{{"address": "a", "port": 1, {fields}}}'.encode()
    parse_instance("web", "a", KeyValue(b"k", value, 2, 2, 1, 0), PASSING)


def consul(fields: str) -> None:
    decode(AgentService, f'{{"Name": "web", {fields}}}'.encode())


def eureka(fields: str) -> None:
    read_report(f"<instance>{fields}</instance>".encode(), "WEB", 1)


def curator(fields: str) -> None:
    registration_of("web", "a", f'{{"address": "a", {fields}}}'.encode())


def expression(text: str) -> None:
    Filter(text, Service)


def multi(frame: str) -> None:
    requests.decode(Op.MULTI, frame.encode("latin-1"))


def deletes(n: int) -> str:
    op, body = messages.multi(*[messages.delete(b"/a")] * n)
    return (messages.fields(1, op) + body).decode("latin-1")


def names(text: str) -> None:
    portable_service(text), portable_id(text), is_path(text.encode())


INPUTS = {
    "tags": (definition, lambda n: '"tags": [' + repeated(n, '"t#N"') + "]"),
    "full tags": (definition, lambda n: '"full": {"tags": [' + repeated(n, '"t #N"') + "]}"),
    "labels": (definition, lambda n: '"metadata": {' + repeated(n, '"k#N": "v"') + "}"),
    "checks": (definition, lambda n: '"checks": {' + repeated(n, '"c#N": {"kind": "ttl"}') + "}"),
    "levels": (definition, lambda n: '"own": ' + "[" * n + "]" * n),
    "Consul's checks": (consul, lambda n: '"Checks": [' + repeated(n, '{"TTL": "1s"}') + "]"),
    "Consul's duration": (consul, lambda n: '"Check": {"TTL": "' + "1s" * n + '"}'),
    "Consul's levels": (consul, lambda n: '"Proxy": ' + "[" * n + "]" * n),
    "brackets of a filter": (expression, lambda n: "(" * n + "Port == 1" + ")" * n),
    "negations of a filter": (expression, lambda n: "not " * (n // 2) + "Port == 1"),
    "terms of a filter": (expression, lambda n: " or ".join(["Port == 1"] * (n // 8))),
    "an open text of a filter": (expression, lambda n: 'ID == "' + "\\\\" * n),
    "elements": (eureka, lambda n: "<metadata>" + repeated(n, "<k#N>v</k#N>") + "</metadata>"),
    "levels of elements": (eureka, lambda n: "<a>" * n + "</a>" * n),
    "references": (eureka, lambda n: "<app>" + "&#49;" * n + "</app>"),
    "Curator's labels": (
        curator,
        lambda n: '"payload": {"metadata": {' + repeated(n, '"k#N": ""') + "}}",
    ),
    "a multi": (multi, deletes),
    "a deep path": (names, lambda n: "/a" * n),
    "a path of dots": (names, lambda n: "/" + "._" * n),
}


@pytest.mark.parametrize("kind", INPUTS)
@pytest.mark.parametrize("seed", range(share(10)))
def test_costs_are_linear(kind: str, seed: int) -> None:
    read, make = INPUTS[kind]
    errors = ConsulError, ProtocolError, RequestError
    # The first call fills caches.
    with contextlib.suppress(*errors):
        read(make(1))
    text = make(random.Random(f"{kind}{seed}").randrange(500, 4000))
    with measured(*errors, calls_max=1000 + 10 * len(text), bytes_max=MIB + 100 * len(text)):
        read(text)
