"""Uses the library etcd3-py, which sends JSON. Run as `python program_etcd3py.py HOST:PORT`; prints lines."""

import json
import sys
import threading
import time
from typing import Any

import etcd3

host, _, port = sys.argv[1].rpartition(":")
client: Any = etcd3.Client(host, int(port))


def report(**fields: Any) -> None:
    print(json.dumps(fields), flush=True)


def value(key: str) -> str:
    return str(client.range(key).kvs[0].value.decode())


client.put("/k/a", "1")
report(got=value("/k/a"))
txn = client.Txn()
txn.compare(txn.key("/k/a").value == b"1")
txn.success(txn.put("/k/b", "2"))
report(txn=bool(txn.commit().succeeded), read=value("/k/b"))
lease = client.lease_grant(30).ID
client.put("/k/l", "x", lease=lease)
left = client.lease_time_to_live(lease, keys=True)
report(granted=left.grantedTTL, keys=[key.decode() for key in left.keys])
client.lease_revoke(lease)
report(gone="kvs" not in client.range("/k/l"))
lock = client.Lock("name", lock_ttl=10)
report(locked=bool(lock.acquire(block=True, timeout=5)))
lock.release()
first = client.put("/k/compacted", "1").header.revision
last = client.put("/k/compacted", "2").header.revision
client.compact(last)
event = client.Watcher(key="/k/compacted", start_revision=last).watch_once(timeout=10)
report(compacted=event.value.decode())
watcher = client.Watcher(key="/k/w", prefix=True, start_revision=last + 1)
seen: list[str] = []
complete = threading.Event()


def note(event: Any) -> None:
    seen.append(event.key.decode())
    if len(seen) == 20:
        complete.set()


watcher.onEvent(note)
watcher.runDaemon()
for number in range(20):
    if number == 10:
        report(half=True)
        sys.stdin.readline()
    while True:
        try:
            client.put(f"/k/w{number:02}", str(number))
            break
        except etcd3.errors.Etcd3Exception:
            time.sleep(0.1)
complete.wait(20)
watcher.stop()
report(seen=seen)
