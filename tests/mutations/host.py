"""Mutations of the code in `coordinator/server/` that hosts the gateways."""

from tests.mutations.mutation import Mutation

HOST = "tests/unit/server/test_host.py"
TASKS = "tests/unit/server/test_tasks.py"


def of_host(name: str, module: str, old: str, new: str, test: str = HOST) -> Mutation:
    """A mutation of `coordinator/server/<module>.py`."""
    return Mutation(name, f"coordinator/server/{module}.py", old, new, test)


MUTATIONS = [
    of_host("the-ports-of-gateways-have-tls", "host", "self._encryption if tls else None", "None"),
    Mutation(
        "gateways-refuse-revoked-certificates",
        "coordinator/net/acceptor.py",
        "encryption.refuses(transport, new=True, host=host)",
        "False",
        HOST,
    ),
    of_host(
        "gateways-cut-off-revoked-certificates",
        "host",
        "self._close_revoked(encryption)",
        "None",
    ),
    of_host(
        "connections-end-with-their-password",
        "host",
        "port.credentials_changed(concerned.credentials)",
        "pass",
    ),
    of_host("optional-logins-end-too", "ports", " or client.identified", ""),
    of_host(
        "strangers-are-cut-off",
        "ports",
        "        report_closed(self._peer, excess)\n        transport.abort()\n",
        "",
    ),
    of_host(
        "connections-of-gateways-are-limited",
        "ports",
        "len(port.connections) >= port.endpoint.connections_max",
        "False",
    ),
    of_host(
        "http-gateways-check-the-sender", "sites", "        self._check(request, reads=reads)\n", ""
    ),
    Mutation(
        "an-old-password-is-not-remembered",
        "coordinator/access/logins.py",
        "login and self._verifier.user_of(accounts, login.token) == name",
        "login",
        HOST,
    ),
    of_host(
        "a-failed-node-saves-no-snapshot",
        "server",
        "if self._serving and not self._failed.done():",
        "if self._serving:",
        "tests/unit/server/test_server.py::test_a_sound_node_takes_a_snapshot_when_it_stops",
    ),
    of_host("a-failed-task-starts-again", "tasks", "if task.cancelling():\n", "if True:\n", TASKS),
    of_host(
        "a-task-of-the-leader-ends-with-its-term",
        "tasks",
        "while self._term_led() == term:",
        "while True:",
        TASKS,
    ),
    of_host(
        "a-new-node-waits-for-its-version",
        "server",
        "if self.node.founding:",
        "if False:",
        "tests/unit/server/test_readiness.py",
    ),
    of_host(
        "a-waiting-node-refuses-http",
        "host",
        "server.listener.closed = self._refusal",
        "pass",
        "tests/unit/server/test_readiness.py",
    ),
]
