"""Keeps the clients of a test away from the developer's own clusters. Only the plugin for pytest turns this on."""

from collections.abc import Iterable

collecting = False
"""Whether pytest is importing the tests, and with them the application."""
used_at_import: set[str] = set()
"""The endpoints of the clients that were made while `collecting` was set."""
test_nodes: set[str] = set()
"""The endpoints of the nodes that `testing.Nodes` has started in this process. Tests may always call them."""
protected: set[str] = set()
"""The normalized endpoints that the current test must not call. The set is empty unless the test uses a fixture."""


def normalized(endpoint: str) -> str:
    """Returns an endpoint in a form in which the usual names of this machine are equal."""
    host, _, port = endpoint.lower().rpartition(":")
    return f"{'127.0.0.1' if host in ('localhost', '[::1]', '0.0.0.0') else host}:{port}"


def refusal(endpoints: Iterable[str]) -> str:
    """Returns why a client with these endpoints must make no calls now. The result is empty if it may make calls."""
    for endpoint in map(normalized, endpoints):
        if endpoint in protected and endpoint not in test_nodes:
            return (
                f"this test uses a fixture of Coordinator, but the client would call your own cluster at {endpoint}: "
                "call connect() without endpoints, and import the application inside a fixture that takes "
                "coordinator_node or coordinator_cluster (docs/guides/testing.md)"
            )
    return ""
