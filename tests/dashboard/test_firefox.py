"""The main pages work in Firefox: a login, live updates, saving and sealing, without errors in the console."""

import json
from contextlib import closing

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)

from coordinator_client import connect
from tests.cluster.harness import Cluster
from tests.dashboard.actions import FLAG
from tests.dashboard.firefox import find_firefox, open_firefox

pytestmark = [pytest.mark.full, pytest.mark.xdist_group("dashboard"), pytest.mark.timeout(300)]

DOCUMENT = "/config/shop/default.yaml"
PAGES = {
    "cluster": "n1",
    "services": "mail",
    "services/mail": "10.0.0.7",
    "graph": "No such use",
    "machines": "10.0.0.7",
    "sessions": "/locks/backup/",
    "sessions/locks": "host-1",
    "config": "shop",
    "flags": "dark-mode",
    "flags/dark-mode": "Who gets what",
    "channels": "Messages of all nodes",
    "webhooks": "You have no webhooks",
    "access": "Check access",
    "access/audit": "login",
    "keys?key=/colour": "red",
}
"""A text that each page shows once it has loaded."""


@pytest.fixture
def program():
    return find_firefox()


@pytest.fixture
def node(program, tmp_path):
    with closing(Cluster(tmp_path / "cluster")) as cluster:
        cluster.start(1)
        cluster.wait_accounts()
        yield cluster.endpoints[0]


@pytest.fixture
def root(node):
    with connect(node, user="root", password="top", timeout_s=60) as root:
        root.add_user("root", "top")
        root.grant_role("root", "root")
        root.enable_auth()
        root.put("/colour", "red")
        root.put("/flags/dark-mode", json.dumps(FLAG))
        root.put("/services/mail/instances/a", json.dumps({"address": "10.0.0.7", "port": 80}))
        root.put(DOCUMENT, "password: old")
        with root.lock("backup", ttl_s=60, owner="host-1"):
            yield root


async def test_the_main_pages_work(program, node, root, tmp_path):
    private = rsa.generate_private_key(65537, 3072)
    public = private.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    key_file = tmp_path / "shop.key"
    key_file.write_bytes(private.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
    async with open_firefox(program, tmp_path / "profile") as firefox:

        async def save():
            await firefox.click("button", "Review changes")
            await firefox.click("button:enabled", "Save")
            await firefox.wait_for("body", "Saved as revision")

        await firefox.goto(f"http://{node}/")
        await firefox.type("[name=user]", "root")
        await firefox.type("[name=password]", "top\n")
        await firefox.wait_for("#top .user")
        for route, text in PAGES.items():
            await firefox.goto(f"http://{node}/#/{route}")
            await firefox.wait_for(f"main.{route.replace('?', '/').split('/')[0]}", text)

        root.put("/colour", "green")
        await firefox.wait_for("main", "green")
        await firefox.click("button", "Edit")
        await firefox.type("textarea", "ish")
        await save()
        assert root.get("/colour").text == "greenish"
        await firefox.click(".notice button")

        await firefox.goto(f"http://{node}/#/config/shop?document=default.yaml")
        await firefox.click("main.config button", "Edit")
        await firefox.click("button", "Seal a value")
        await firefox.type("[name=secret]", "Tr0ub4dor")
        await firefox.type("[name=pem]", public.decode())
        await firefox.click("dialog .primary")
        await firefox.wait_for("body:not(:has(dialog))")
        await save()
        assert "Tr0ub4dor" not in root.get(DOCUMENT).text
        with root.config("shop", key_file=key_file) as config:
            assert config.current == {"password": "Tr0ub4dor"}

        await firefox.goto(f"http://{node}/#/events")
        await firefox.wait_for("main.events", "/colour")
        root.put("/live", "now")
        await firefox.wait_for("main.events", "/live")

        # The last entry proves that the console is heard.
        await firefox.call("() => console.error('end')")
        await firefox.call("() => new Promise((resolve) => setTimeout(resolve))")
        assert firefox.errors == ["end"]
