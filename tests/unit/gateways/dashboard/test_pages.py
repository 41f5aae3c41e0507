"""The files of the dashboard, as a browser gets them."""

import contextlib
import re
from collections.abc import AsyncIterator

import aiohttp
import pytest

from coordinator.gateways.dashboard.pages import FOLDER, TYPES, Dashboard, files
from tests.support.bus import Bus
from tests.support.hosting import Hosted, trial

MEMBERS = ["10.0.0.1:2379", "db-2.internal:2379", "[::1]:2379", "10.0.0.1:2379; script-src *", ""]


@pytest.fixture
async def client() -> AsyncIterator[aiohttp.ClientSession]:
    async with serving(encrypted_only=False) as client:
        yield client


@contextlib.asynccontextmanager
async def serving(*, encrypted_only: bool) -> AsyncIterator[aiohttp.ClientSession]:
    """Serves the dashboard on a port of its own."""
    dashboard = Dashboard(lambda: MEMBERS, encrypted_only=encrypted_only)
    async with (
        Bus("a") as bus,
        Hosted(bus.nodes[0], trial(lambda host: dashboard.register(host.http()))) as hosted,
        aiohttp.ClientSession(f"http://127.0.0.1:{hosted.port}") as client,
    ):
        yield client


async def test_page_loads_all_that_it_names(client):
    async with client.get("/") as response:
        page = await response.text()
        assert (response.status, response.content_type) == (200, "text/html")
    named = re.findall(r'(?:src|href)="([^"]+)"', page)
    assert len(named) > 3
    for name in named:
        async with client.get(f"/{name}") as response:
            assert response.status == 200
            assert response.headers["X-Content-Type-Options"] == "nosniff"
            assert "immutable" in response.headers["Cache-Control"]


async def test_every_import_of_a_module_exists():
    for path in FOLDER.rglob("*.js"):
        text = path.read_text(encoding="utf-8")
        for name in re.findall(r'^(?:import|\}) .*from "([^"]+)"', text, re.MULTILINE):
            assert name.startswith("."), f"{path.name} loads {name} from elsewhere"
            assert (path.parent / name).is_file(), f"{path.name} imports {name}"


def test_every_file_has_a_type():
    assert {path.suffix for path in FOLDER.rglob("*") if path.is_file()} == set(TYPES)


async def test_policy_admits_only_this_node_and_the_addresses_of_members(client):
    async with client.get("/") as response:
        policy = response.headers["Content-Security-Policy"]
    parts = dict(part.split(" ", 1) for part in policy.split("; "))
    assert parts["default-src"] == "'none'"
    assert parts["script-src"] == parts["style-src"] == "'self'"
    assert parts["frame-ancestors"] == "'none'"
    assert parts["connect-src"] == "'self' http://10.0.0.1:2379 http://db-2.internal:2379"


async def test_known_files_are_not_sent_again(client):
    async with client.get("/") as response:
        tag = response.headers["ETag"]
        assert response.headers["Cache-Control"] == "no-cache"
    async with client.get("/", headers={"If-None-Match": tag}) as response:
        assert (response.status, await response.read()) == (304, b"")
        # A browser replaces its cached policy with the policy of this response.
        assert "connect-src" in response.headers["Content-Security-Policy"]
    async with client.get("/", headers={"If-None-Match": '"other"'}) as response:
        assert response.status == 200
    async with client.head("/") as response:
        assert (response.status, await response.read()) == (200, b"")


async def test_compression(client):
    name = next(name for name in files() if name.endswith("main.js"))
    sizes = {}
    for encoding in ("gzip", "identity"):
        async with client.get(f"/{name}", headers={"Accept-Encoding": encoding}) as response:
            sizes[encoding] = int(response.headers["Content-Length"])
            assert await response.read() == files()[name].content
    assert sizes["gzip"] < sizes["identity"]


@pytest.mark.parametrize("path", ["/assets/x/main.js", "/assets/../pages.py", "/index.html"])
async def test_nothing_else_is_served(client, path):
    async with client.get(path) as response:
        assert response.status == 404


async def test_no_page_without_encryption_where_clients_need_it():
    async with serving(encrypted_only=True) as client, client.get("/") as response:
        assert response.status == 403
        assert "use https" in await response.text()


@pytest.mark.parametrize("path", ["/ui", "/ui/", "/ui/dc1/services"])
async def test_the_paths_of_consuls_dashboard_lead_to_the_page(client, path):
    async with client.get(path) as response:
        assert (response.status, response.url.path) == (200, "/")
