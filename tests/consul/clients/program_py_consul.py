"""Uses py-consul; see test_clients.py."""

import base64
import os
import sys
import threading
import time

import consul
import requests

host, port = os.environ["CONSUL_HTTP_ADDR"].split(":")
stopping = threading.Event()


def retried(call, *arguments, **options):
    while True:
        try:
            return call(*arguments, **options)
        except consul.ConsulException, requests.RequestException:
            time.sleep(0.1)


def try_calls():
    client = consul.Consul(host, int(port))
    assert client.kv.get("py/a")[1] is None
    assert client.kv.put("py/a", "1", flags=7, cas=0) and not client.kv.put("py/a", "2", cas=0)
    index, found = client.kv.get("py/a")
    assert (found["Value"], found["Flags"]) == (b"1", 7)
    threading.Timer(0.2, consul.Consul(host, int(port)).kv.put, ("py/a", "2")).start()
    assert client.kv.get("py/a", index=index)[1]["Value"] == b"2"
    value = base64.b64encode(b"3").decode()
    assert client.txn.put([{"KV": {"Verb": "set", "Key": "py/b/c", "Value": value}}])["Results"]
    assert client.kv.get("py/", keys=True, separator="/")[1] == ["py/a", "py/b/"]
    assert client.kv.delete("py/", recurse=True) and client.kv.get("py/", recurse=True)[1] is None
    session = client.session.create("once", behavior="delete", ttl=10, lock_delay=0)
    assert client.kv.put("py/own", "", acquire=session)
    assert client.session.info(session)[1]["Name"] == client.session.renew(session)["Name"]
    assert session in [each["ID"] for each in client.session.list()[1]]
    assert client.session.destroy(session) and client.kv.get("py/own")[1] is None
    fired = client.event.fire("deploy", "v2")
    assert [(e["ID"], e["Payload"]) for e in client.event.list("deploy")[1]] == [
        (fired["ID"], b"v2")
    ]
    assert client.status.leader() in client.status.peers()


def count():
    client = consul.Consul(host, int(port))
    session = retried(client.session.create, ttl=60, lock_delay=0)
    while not stopping.is_set():
        retried(client.session.renew, session)
        if not retried(client.kv.put, "lock", "", acquire=session):
            index, lock = retried(client.kv.get, "lock")
            if lock.get("Session"):
                retried(client.kv.get, "lock", index=index, wait="10s")
            continue
        number = int(retried(client.kv.get, "counter")[1]["Value"]) + 1
        retried(client.kv.put, "counter", str(number))
        os.write(1, b"%d\n" % number)
        retried(client.kv.put, "lock", "", release=session)
    retried(client.session.destroy, session)


try_calls()
workers = [threading.Thread(target=count) for _ in range(3)]
for worker in workers:
    worker.start()
sys.stdin.read()
stopping.set()
