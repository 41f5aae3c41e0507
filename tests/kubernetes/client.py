"""Writes keys or calls the guide's service until its input is closed. Usage: client.py write|call NAMESPACE

It prints a line for each attempt: `ok` with the key or the instance, or `failed` with the error.
"""

import select
import sys
import time
import uuid
from urllib.request import urlopen

from coordinator_client import CoordinatorError, Tls, connect

TIMEOUT_S = 60


def ended(wait_s):
    return bool(select.select([sys.stdin], [], [], wait_s)[0])


def write(client):
    while not ended(0.2):
        key, began = f"/written/{uuid.uuid4()}", time.monotonic()
        client.put(key, "")
        print("ok", key, f"{time.monotonic() - began:.1f} s", flush=True)


def call(client):
    with client.discover("shop", healthy=True) as view:
        balancer = view.balancer()
        while not ended(0.05):
            with balancer.pick() as chosen:
                urlopen(f"http://{chosen.endpoint}/", timeout=TIMEOUT_S).read()
                print("ok", chosen.endpoint, flush=True)


def main(work, namespace):
    nodes = [f"coordinator-{n}.coordinator-nodes.{namespace}.svc:2379" for n in range(3)]
    tls = Tls("certs/ca.pem", "certs/user-root.pem", "certs/user-root.key")
    while not ended(0.2):
        try:
            with connect(nodes, tls=tls, timeout_s=TIMEOUT_S) as client:
                {"write": write, "call": call}[work](client)
        except (CoordinatorError, OSError) as error:
            print("failed", repr(error), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
