"""The order service. It finds the instances of the payment service through the cluster, and sends each order to one."""

import itertools
import socket
import sys
import threading
import time

import coordinator_client
from coordinator_client import ChangeType, Instance, ServiceView
from scripts.demo_programs.events import report

ORDER_PERIOD_S = 0.4
PAYMENT_TIMEOUT_S = 1.0


def report_changes(view: ServiceView) -> None:
    for change in view:
        if change.type is ChangeType.REMOVED:
            report(f"{change.instance.id} is gone: {change.cause.value}")
        elif change.type is ChangeType.ADDED:
            report(f"found {change.instance.id} at {change.instance.endpoint}")


def pay(order: str, instance: Instance) -> str:
    """Sends an order to a payment instance and returns its answer; raises OSError if there is none."""
    address = (instance.address, instance.port)
    with socket.create_connection(address, timeout=PAYMENT_TIMEOUT_S) as connection:
        connection.sendall(f"{order}\n".encode())
        answer = connection.makefile().readline().strip()
    if not answer:
        raise ConnectionError("no answer")
    return answer


def main(endpoints: str) -> None:
    with coordinator_client.connect(endpoints) as client, client.discover("payments") as view:
        report(f"watches the service payments, through node {client.endpoint}")
        threading.Thread(target=report_changes, args=(view,), daemon=True).start()
        view.wait_for(1)
        for number in itertools.count(1):
            instances = view.instances()
            if instances:
                instance = instances[number % len(instances)]
                try:
                    report(pay(f"order {number}", instance))
                except OSError:
                    report(f"order {number} was not paid: {instance.id} does not answer")
            else:
                report(f"order {number} was not paid: there is no payment instance")
            time.sleep(ORDER_PERIOD_S)


if __name__ == "__main__":
    main(sys.argv[1])
