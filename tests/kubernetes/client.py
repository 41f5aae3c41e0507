"""Uses the cluster until its input is closed. Usage: client.py write|call|hold NAMESPACE

It prints a line for each attempt: `ok` with the key or the instance, or `failed` with what has failed and why.
"""

import select
import ssl
import sys
import time
import uuid
from contextlib import suppress
from http.client import HTTPException
from urllib.request import urlopen

from coordinator_client import CoordinatorError, SessionLost, Tls, connect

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


def hold(namespace):
    """Keeps a registration, a view and a lock, and makes HTTPS calls without retries.

    Like an application, it goes through the Service, is not root, and uses all defaults.
    """
    service = f"coordinator.{namespace}.svc:2379"
    files = ("certs/ca.pem", "certs/user-canary.pem", "certs/user-canary.key")
    context = ssl.create_default_context(cafile=files[0])
    context.load_cert_chain(*files[1:])

    def report(part, problem):
        print("failed" if problem else "ok", part, time.strftime("%X"), problem or "", flush=True)

    with (
        suppress(SessionLost),
        connect([service], tls=Tls(*files)) as client,
        client.register("canary", "127.0.0.1", 8000) as registration,
        client.discover("canary") as view,
        client.lock("canary") as lock,
    ):

        def listed():
            return [each for each in view.instances() if each.id == registration.instance.id]

        (first,) = listed()
        while not ended(0.2):
            if [each.create_revision for each in listed()] != [first.create_revision]:
                report("instance", "it was removed")
            if not lock.held:
                report("lock", "it was lost")
            try:
                url = f"https://{service}/api/v1/services/canary"
                urlopen(url, context=context, timeout=TIMEOUT_S).read()
                report("https", None)
            except (OSError, HTTPException) as error:
                report("https", repr(error))
        # Even after an outage, a change of the registration must arrive in the view.
        registration.wait_registered(TIMEOUT_S)
        registration.set_state("passing", "last")
        deadline = time.monotonic() + TIMEOUT_S
        while [each.state.note for each in listed()] != ["last"]:
            assert time.monotonic() < deadline
            time.sleep(0.2)
        report("instance", listed()[0].create_revision != first.create_revision)


def main(work, namespace):
    if work == "hold":
        return hold(namespace)
    nodes = [f"coordinator-{n}.coordinator-nodes.{namespace}.svc:2379" for n in range(3)]
    tls = Tls("certs/ca.pem", "certs/user-root.pem", "certs/user-root.key")
    while not ended(0.2):
        try:
            with connect(nodes, tls=tls, timeout_s=TIMEOUT_S) as client:
                {"write": write, "call": call}[work](client)
        except (CoordinatorError, OSError) as error:
            print("failed", work, repr(error), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
