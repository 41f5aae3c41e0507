"""Registers with py-eureka-client, and prints the number of instances of `stock` until it is terminated."""

import signal
import sys
import time

from py_eureka_client import eureka_client

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
client = eureka_client.init(
    eureka_server=",".join(f"http://{address}/eureka" for address in sys.argv[1:]),
    app_name="orders",
    instance_host="localhost",
    instance_ip="127.0.0.1",
    instance_port=8080,
    renewal_interval_in_secs=1,
    duration_in_secs=20,
)
try:
    while True:
        print(f"stock={len(client.applications.get_application('STOCK').up_instances)}", flush=True)
        time.sleep(0.2)
finally:
    eureka_client.stop()
