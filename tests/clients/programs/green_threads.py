"""A program in which greenlets increment a counter under a lock.

The arguments are an endpoint, the library (gevent or eventlet), and the moment at which the library monkey-patches.
"""

import importlib
import sys

endpoint, library, patched = sys.argv[1:]
if patched == "after":
    importlib.import_module("coordinator_client").connect  # noqa: B018  # This loads the client.
if library == "gevent":
    importlib.import_module("gevent.monkey").patch_all()
else:
    importlib.import_module("eventlet").monkey_patch()

import threading  # noqa: E402

from coordinator_client import connect  # noqa: E402

name = f"{library}-{patched}"


def count():
    for _ in range(3):
        with client.lock(name):
            client.put(name, str(int(client.get(name).text) + 1))


with connect(endpoint) as client:
    first = client.put(name, "0").revision + 1
    workers = [threading.Thread(target=count) for _ in range(3)]
    with client.watch(name, start_revision=first) as watch:
        for each in workers:
            each.start()
        count()
        seen = 0
        while seen < 12:
            seen += len(watch.next(60).events)
    for each in workers:
        each.join()
    told = threading.Event()
    with client.session(3, on_lost=lambda _: told.set()) as session:
        client.close_session(session.id)
        lost = session.lost.wait(60) and told.wait(60)
    print(f"counted {client.get(name).text}, saw {seen}, lost {lost}")
