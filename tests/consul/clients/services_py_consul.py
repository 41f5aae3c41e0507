"""Uses the services of py-consul; see test_service_clients.py."""

import os
import sys
import threading
import time

import consul
import requests

host, port = os.environ["CONSUL_HTTP_ADDR"].split(":")
client = consul.Consul(host, int(port))
service = client.agent.service
check = consul.Check.ttl("60s")
assert service.register("Order_Service", "h:1", port=81, tags=["secure=false"], check=check)
assert service.maintenance("h:1", "true", "why") and service.maintenance("h:1", "false")
assert client.agent.services()["h:1"]["Tags"] == ["secure=false"]
assert client.catalog.service("order_service")[1][0]["ServicePort"] == 81
reader = threading.Thread(target=sys.stdin.read)
reader.start()
while reader.is_alive():
    try:
        assert client.agent.check.ttl_pass("service:h:1")
        index, found = client.health.service("order_service", passing=True)
        client.health.service("order_service", index=index, wait="100ms")
        print(len(found), flush=True)
    except consul.ConsulException, requests.RequestException:
        time.sleep(0.1)
assert consul.Consul(host, int(port)).agent.service.deregister("h:1")
