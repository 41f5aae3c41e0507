"""An administrator with the library etcd3. Run as `python administration_etcd3.py HOST:PORT`; prints the results."""

import hashlib
import io
import json
import sys
from collections.abc import Callable
from typing import Any

import etcd3
import grpc

USERS = (("root", "p"), ("ann", "a"), (None, None))
host, _, port = sys.argv[1].rpartition(":")


def report(name: str, call: Callable[..., Any], *arguments: Any) -> None:
    try:
        result = call(*arguments)
    except Exception as error:
        # The library passes on the gRPC errors for which it has no class. Their full text has several lines, so take
        # only the details.
        text = error.details() if isinstance(error, grpc.RpcError) else str(error)
        result = [type(error).__name__, text]
    print(json.dumps({name: result}), flush=True)


def connect(user: str | None, password: str | None) -> Any:
    return etcd3.client(host=host, port=int(port), timeout=10, user=user, password=password)


def put(client: Any) -> bool:
    return client.put("/a/1", "x").header.revision > 0


def raise_alarm(client: Any) -> Any:
    return [(alarm.alarm_type, alarm.member_id) for alarm in client.create_alarm(7)]


def list_alarms(client: Any) -> Any:
    return [(alarm.alarm_type, alarm.member_id) for alarm in client.list_alarms()]


def disarm(client: Any) -> Any:
    return [(alarm.alarm_type, alarm.member_id) for alarm in client.disarm_alarm(7)]


def hash(client: Any) -> bool:
    return client.hash() > 0


def snapshot(client: Any) -> bool:
    file = io.BytesIO()
    client.snapshot(file)
    saved = file.getvalue()
    return hashlib.sha256(saved[:-32]).digest() == saved[-32:]


def status(client: Any) -> bool:
    found = client.status()
    return found.leader is not None and found.db_size > 0


def defragment(client: Any) -> None:
    client.defragment()


def log_in(user: str, password: str) -> None:
    connect(user, password).close()


for user, password in USERS:
    client = connect(user, password)
    for call in (put, hash, snapshot):
        report(f"{user} {call.__name__}", call, client)
    report(f"{user} defragment", defragment, client)
    if user == "root":
        # Only root makes these calls, because the rights of other users to make them depend on the version of etcd.
        for call in (status, raise_alarm, list_alarms, put, disarm, disarm, put):
            report(call.__name__, call, client)
    client.close()
for user, password in (("ann", "b"), ("nobody", "a"), ("", "")):
    report(f"log in as {user!r}", log_in, user, password)
