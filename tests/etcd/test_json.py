"""Compares our JSON gateway with a real etcd's."""

import http.client
import json
import urllib.error
import urllib.request
from pathlib import Path

import pytest

from coordinator_client.testing.nodes import Nodes
from tests.etcd import peers
from tests.etcd.remote import strip

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not peers.installed(), reason="etcd is not installed: make test-etcd"),
]
CALLS = (
    ("kv/put", '{"key":"Zm9v","value":"YmFy"}'),
    ("kv/put", '{"key":"Zm9v","value":"YmFy","prevKv":true}'),
    ("kv/range", '{"key":"Zm9v"}'),
    ("kv/range", '{"key":"Zm9v","rangeEnd":"AA==","sort_order":"DESCEND","unknown":3}'),
    ("kv/range", '{"key":"bm9uZQ=="}'),
    ("kv/range", '{"key":"Zm9v","revision":"99"}'),
    ("kv/range", '{"key":"Zm9v","revision":99}'),
    ("kv/range", "{}"),
    (
        "kv/txn",
        '{"compare":[{"key":"Zm9v","target":"VALUE","result":"EQUAL","value":"YmFy"}],'
        '"success":[{"requestRange":{"key":"Zm9v"}},{"request_put":{"key":"Yg=="}}]}',
    ),
    ("kv/txn", '{"success":[{}]}'),
    ("kv/deleterange", '{"key":"Yg==","prev_kv":true}'),
    ("kv/compaction", '{"revision":"3"}'),
    ("kv/compaction", '{"revision":"3"}'),
    ("lease/grant", '{"ID":5,"TTL":60}'),
    ("lease/grant", '{"ID":"5","TTL":"60"}'),
    ("lease/keepalive", '{"ID":5}{"ID":6}'),
    ("kv/lease/leases", "{}"),
    ("lease/revoke", '{"ID":5}'),
    ("kv/lease/revoke", '{"ID":5}'),
    ("lease/timetolive", '{"ID":5}'),
    ("auth/authenticate", '{"name":"a","password":"b"}'),
    ("auth/user/list", "{}"),
    ("auth/user/add", "{}"),
    ("auth/enable", "{}"),
    ("election/leader", '{"name":"eA=="}'),
    ("cluster/member/remove", '{"ID":404}'),
    ("maintenance/transfer-leadership", '{"targetID":404}'),
    ("lease/grant", '{"ID":"-5","TTL":"60"}'),
    ("kv/put", '{"key":"bg==","lease":"-5"}'),
    ("kv/range", '{"key":"bg=="}'),
    ("lease/keepalive", '{"ID":"-5"}'),
    ("lease/leases", ""),
    ("lease/revoke", '{"ID":"-5"}'),
    ("kv/range", ""),
    ("kv/range", "null"),
    ("kv/txn", ""),
    ("auth/role/list", ""),
    ("lease/keepalive", ""),
)
PLAIN = (
    ("POST", "/v3/nothing"),
    ("GET", "/v3/nothing"),
    ("GET", "/v3/"),
    ("POST", "/v3beta/kv/range/"),
    ("GET", "/v3/kv/range"),
    ("PUT", "/v3/kv/put"),
)
NEWER_STATUS = {412: 400}
"""Maps HTTP statuses of etcd 3.4 to the statuses that etcd 3.5 and later return instead."""


def post(base: str, path: str, body: str) -> tuple[int, list[object]]:
    """Returns the status, and the lines of a reply without the fields that differ between servers."""
    try:
        with urllib.request.urlopen(f"{base}/v3/{path}", body.encode(), timeout=10) as answer:
            status, text = answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            status, text = error.code, error.read().decode()
    lines = [json.loads(line) for line in text.splitlines()]
    strip(lines)
    return NEWER_STATUS.get(status, status), lines


def ask(address: str, method: str, path: str) -> tuple[int, str | None, bytes]:
    """Returns status, content type and text of a reply that is not JSON."""
    connection = http.client.HTTPConnection(address, timeout=10)
    try:
        connection.request(method, path)
        answer = connection.getresponse()
        return answer.status, answer.getheader("Content-Type"), answer.read()
    finally:
        connection.close()


def test_answers_are_the_same(tmp_path: Path, server: str) -> None:
    with peers.etcd(tmp_path / "etcd", server) as theirs, Nodes(tmp_path / "ours", 1) as nodes:
        for path, body in CALLS:
            expected = post(f"http://{theirs}", path, body)
            found = post(f"http://{nodes[0].endpoint}", path, body)
            if server != peers.DEBIAN:
                if body == "null":  # etcd 3.7 takes it for invalid JSON.
                    expected = post(f"http://{theirs}", path, "")
                for line in found[1]:
                    # Older clients read the message from this field, which etcd 3.7 does not have.
                    if "message" in line:
                        assert line.pop("error") == line["message"]
            assert found == expected, (path, body)
        # These are the replies of a library, which differ in etcd 3.7.
        for method, path in PLAIN if server == peers.DEBIAN else ():
            assert ask(nodes[0].endpoint, method, path) == ask(theirs, method, path), (method, path)
