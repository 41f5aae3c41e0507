"""Two clients for each recipe of kazoo or of our library. See test_restored_clients.py."""

import contextlib
import os
import sys
import threading
import time

from kazoo.client import KazooClient

from coordinator_client import connect

RETRY = {"max_tries": -1, "max_delay": 0.5}


def repeat(action, *arguments):
    def run():
        while True:
            with contextlib.suppress(Exception):
                action(*arguments)
            time.sleep(0.2)

    threading.Thread(target=run).start()


def hold(recipe, lost):
    os.write(1, f"+ {recipe}\n".encode())
    lost.wait()
    os.write(1, f"- {recipe}\n".encode())


def of_kazoo(address, ttl_s, name):
    def use(action):
        client = KazooClient(address, ttl_s, connection_retry=RETRY, command_retry=RETRY)
        client.start(60)
        interrupted = threading.Event()
        client.add_listener(lambda state: state != "CONNECTED" and interrupted.set())

        def work(recipe=None):
            interrupted.clear()
            hold(recipe, interrupted) if recipe else interrupted.wait()
            while not client.connected:
                time.sleep(0.05)

        repeat(action, client, work)

    @use
    def lock(client, work):
        with client.Lock("/kazoo/lock"):
            work("lock")

    @use
    def semaphore(client, work):
        with client.Semaphore("/kazoo/semaphore"):
            work("semaphore")

    @use
    def election(client, work):
        client.Election("/kazoo/election").run(work, "election")

    parties = {}

    @use
    def group(client, work):
        parties.setdefault(client, client.Party("/kazoo/group", name)).join()
        work()


def of_library(address, ttl_s, name):
    client = connect(address, timeout_s=60)

    def lock(recipe, *arguments):
        with getattr(client, recipe)(recipe, *arguments, ttl_s=ttl_s) as held:
            hold(recipe, held.lost)

    repeat(lock, "lock")
    repeat(lock, "semaphore", 1)
    election = client.election("election", ttl_s=ttl_s)
    repeat(election.run, lambda _: hold("election", election.lost), name)

    @repeat
    def group():
        with client.register("library", "127.0.0.1", 80, id=name, ttl_s=ttl_s):
            threading.Event().wait()


if __name__ == "__main__":
    start = {"kazoo": of_kazoo, "library": of_library}[sys.argv[1]]
    for name in "ab":
        start(sys.argv[2], int(sys.argv[3]), name)
    threading.Event().wait()
