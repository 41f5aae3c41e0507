"""Starts agents, and the web servers that they check."""

import contextlib
import json
import selectors
import socket
import threading

from tests.consul.conftest import api_of
from tests.consul.processes import COORDINATOR
from tests.consul.servers import Api
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until


def start_agent(processes, cluster, name, **content):
    http, dns = find_free_ports(2)
    file, api = processes.folder / f"{name}.json", Api(f"127.0.0.1:{http}", f"127.0.0.1:{dns}")
    own = {"node_name": name, "data_dir": name, "ports": {"http": http, "dns": dns}}
    file.write_text(json.dumps(own | content))
    nodes = ",".join(api_of(cluster, number).address for number in (1, 2, 3))
    processes.start(name, *COORDINATOR, "agent", "-config-file", file, "--nodes", nodes)
    wait_until(lambda: "is ready" in processes.log(name), 60, lambda: processes.log(name))
    return api


@contextlib.contextmanager
def repeating(work):
    """Calls a function again and again, in a thread."""
    stopped = threading.Event()

    def repeat():
        while not stopped.wait(0.005):
            work()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


@contextlib.contextmanager
def web_servers(places):
    """Answers each request with the address that it came to."""

    def serve():
        for key, _ in selector.select(0.1):
            with key.fileobj.accept()[0] as connection, contextlib.suppress(OSError):
                connection.recv(4096)
                connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + key.data.encode())

    with contextlib.ExitStack() as stack, selectors.DefaultSelector() as selector:
        for place in places:
            listener = stack.enter_context(socket.create_server(place))
            selector.register(listener, selectors.EVENT_READ, place[0])
        with repeating(serve):
            yield


SERVICE_FIELDS = "ID", "Service", "Tags", "Address", "Meta", "Port", "Weights", "TaggedAddresses"
CHECK_FIELDS = "Name", "Status", "Notes", "ServiceID", "ServiceName", "Type"
