"""A cluster with users, and browser pages that are logged in."""

import pytest

from coordinator_client import connect
from tests.cluster.conftest import run_cluster
from tests.dashboard.conftest import log_in


@pytest.fixture(scope="module")
def nodes(browser, tmp_path_factory, request):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("COORDINATOR_WEBHOOK_NETWORKS", "127.0.0.0/8")
        yield from run_cluster(tmp_path_factory.mktemp("dashboard") / "cluster", request)


@pytest.fixture(scope="module")
def root(nodes):
    """Adds the users root and ann, who may write /shop/ and the service shop, and read the service mail and a lock."""
    nodes.wait_accounts()
    with connect(nodes.endpoints, user="root", password="top", timeout_s=60) as root:
        for name in ("root", "ann"):
            root.add_user(name, "top")
        root.grant_role("root", "root")
        root.add_role("shop")
        root.grant_role("ann", "shop")
        for prefix in ("/shop/", "/services/shop/"):
            root.grant_permission("shop", "read-write", prefix, prefix=True)
        for prefix in ("/services/mail/", "/locks/backup/"):
            root.grant_permission("shop", "read", prefix, prefix=True)
        root.enable_auth()
        yield root
        # Turn authentication off, because the fixture compares the nodes' states, which would require the role root.
        root.disable_auth()


def open_as(page, user, view):
    page.goto(f"/#/{view}")
    log_in(page, user)
    page.get_by_role("heading", name="Log in").wait_for(state="detached")
