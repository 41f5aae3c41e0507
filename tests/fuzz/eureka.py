"""Fuzz target: registrations of Eureka's clients, in JSON and XML."""

import json
from xml.etree import ElementTree

import msgspec

from coordinator.errors import RequestError
from coordinator.gateways.eureka.details import Details
from coordinator.gateways.eureka.reports import read_report
from coordinator.gateways.eureka.xml_text import write_fields
from tests.eureka.api import registration
from tests.fuzz.target import Target

XML_REGISTRATION = b"""<?xml version="1.0" encoding="UTF-8"?>
<instance>
  <instanceId>a</instanceId><app>web</app><hostName>localhost</hostName><ipAddr>127.0.0.1</ipAddr>
  <port enabled="true">8080</port><vipAddress><![CDATA[web]]></vipAddress>
  <dataCenterInfo class="x"><name>MyOwn</name></dataCenterInfo>
  <leaseInfo><durationInSecs>5</durationInSecs></leaseInfo>
  <metadata><a__b>&#49;</a__b></metadata>
</instance>"""


def check_registration(content: bytes) -> None:
    """Checks that a registration is refused, or can be stored, read again, and written as XML."""
    try:
        report = read_report(content, "WEB", 1)
    except RequestError:
        return
    assert msgspec.json.decode(msgspec.json.encode(report.details), type=Details) == report.details
    ElementTree.fromstring(write_fields({"metadata": report.metadata}))


def seeds() -> list[bytes]:
    amazon = {"name": "Amazon", "metadata": {"instance-id": "i-1"}}
    fields = {"dataCenterInfo": amazon, "metadata": {"a": 1}, "lastDirtyTimestamp": "5"}
    return [
        XML_REGISTRATION,
        b'<!DOCTYPE a [<!ENTITY e "x">]><instance>&e;</instance>',
        json.dumps(registration("web", "a")).encode(),
        json.dumps(registration("web", "", **fields)).encode(),
    ]


TARGETS = [Target("eureka", check_registration, seeds)]
