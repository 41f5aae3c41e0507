"""Parsing registrations, and XML."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coordinator.errors import RequestError
from coordinator.gateways.eureka.reports import read_report
from coordinator.gateways.eureka.xml_text import InvalidXml, read_xml, write_fields
from tests.eureka.api import registration
from tests.fuzz.eureka import XML_REGISTRATION


def test_xml_and_json_mean_the_same() -> None:
    fields = {"metadata": {"a_b": 1}, "countryId": None, "leaseInfo": {"durationInSecs": "5"}}
    as_json = json.dumps(registration("web", "a", **fields)).encode()
    assert read_report(XML_REGISTRATION, "WEB", 1) == read_report(as_json, "WEB", 1)


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"instanceId": None, "hostName": None}, "Missing instanceId"),
        ({"hostName": ""}, "Missing hostname"),
        ({"ipAddr": None}, "Missing ip address"),
        ({"dataCenterInfo": {"@class": "x"}}, "Missing dataCenterInfo Name"),
        ({"dataCenterInfo": {"name": "Moon"}}, "data_center"),
        ({"port": {"$": 70_000}}, "port"),
        ({"port": {"$": 1.5}}, "port: is not a whole number"),
        ({"metadata": {"a": {}}}, "a: is not text"),
        ({"leaseInfo": [1]}, "leaseInfo: is not an object"),
        ({"homePageUrl": "x" * 3_000}, "length"),
    ],
)
def test_invalid_fields(fields, message: str) -> None:
    with pytest.raises(RequestError, match=message):
        read_report(json.dumps(registration("web", "a", **fields)).encode(), "WEB", 1)


@pytest.mark.parametrize(
    "content",
    [
        b'<!DOCTYPE a [<!ENTITY e "x">]><a>&e;</a>',
        '<!DOCTYPE a [<!ENTITY e "x">]><a>&e;</a>'.encode("utf-16"),
        b'<?xml version="1.0" encoding="nothing"?><a/>',
        b"<a>" * 9 + b"</a>" * 9,
        b"<a>" + b"<b/>" * 1_000 + b"</a>",
    ],
    ids=["entity", "entity in UTF-16", "encoding", "deep", "many"],
)
def test_refused_xml(content: bytes) -> None:
    with pytest.raises(InvalidXml):
        read_xml(content)


texts = st.text("aZ09._-$@:<>&\"' \t\r\né😀")


@pytest.mark.ci
@given(st.dictionaries(texts.filter(bool), texts, min_size=1))
def test_metadata_survives_xml(metadata: dict[str, str]) -> None:
    assert read_xml(write_fields({"metadata": metadata}).encode()) == {"metadata": metadata}
