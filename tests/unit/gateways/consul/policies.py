"""The rules of policies, and a client that may manage them."""

import pytest

from coordinator.work.workers import Workers

READS = 'key_prefix "" { policy = "read" }\n'
WRITES = 'key_prefix "app/" { policy = "write" }\n'


def rule(resource, name, policy):
    return f'{resource} "{name}" {{ policy = "{policy}" }}\n'


@pytest.fixture
async def admin(consul, monkeypatch):
    """Sends a request as root. Rules are read in this process, as a worker takes long to start."""

    async def run(self, user, function, *arguments, limit_s):
        return function(*arguments)

    monkeypatch.setattr(Workers, "run", run)
    root = await consul.user("root")

    async def ask(method, path, **body):
        return await consul.ask(method, f"acl/{path}", body or None, **root)

    return ask
