"""An application for WSGI servers and Celery that creates its client at import, as the manual advises.

Each job waits until three workers are running a job, and writes its observations to a file in the folder RESULTS.
"""

import json
import os
import threading
import time
import uuid
from pathlib import Path

from coordinator_client import connect

PREFIX, RESULTS = os.environ["PREFIX"], Path(os.environ["RESULTS"])

client = connect(timeout_s=30)
client.put(f"{PREFIX}started")
cache = client.cache(PREFIX).open()
lock_name = PREFIX.strip("/")


def hold_the_gil():
    while not any(RESULTS.glob("*.json")):
        sum(range(1_000_000))


# This thread keeps the GIL busy, as the client's threads do when keys change all the time.
if "BUSY" in os.environ:
    threading.Thread(target=hold_the_gil, daemon=True).start()


def wait_for_many_locks():
    """Crashes if Python still lists the parent's threads as waiting, because the locks use every row of its table."""
    for lock in [threading.Lock() for _ in range(1000)]:
        with lock:
            lock.acquire(timeout=0.000_01)


def job():
    name = uuid.uuid4().hex
    (RESULTS / f"{os.getpid()}.worker").touch()
    while len([*RESULTS.glob("*.worker")]) < 3:
        time.sleep(0.01)
    written = [client.put(f"{PREFIX}{name}/{number}") for number in range(5)]
    with client.lock(lock_name) as lock:
        began = time.monotonic()
        cache.wait_for_revision(client.put(f"{PREFIX}{name}/locked").revision, 30)
        tenure = began, time.monotonic(), lock.fence
    wait_for_many_locks()
    seen = {
        "written": [each.key.decode() for each in written],
        "tenure": tenure,
        "follows": f"{PREFIX}{name}/locked" in cache and not cache.stale,
    }
    (RESULTS / f"{name}.new").write_text(json.dumps(seen))
    (RESULTS / f"{name}.new").rename(RESULTS / f"{name}.json")


def application(environ, start_response):
    job()
    start_response("200 OK", [("Content-Length", "0")])
    return []


if "JOBS" in os.environ:
    from celery import Celery, signals

    celery = Celery(broker="memory://")
    celery.conf.worker_prefetch_multiplier = 2
    task = celery.task(job)

    @signals.worker_ready.connect
    def send(**_):
        for _ in range(int(os.environ["JOBS"])):
            task.delay()
