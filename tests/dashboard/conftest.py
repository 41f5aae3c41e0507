"""A real browser that shows the dashboard of real nodes."""

import importlib.util
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager

import pytest

from tests.cluster.conftest import run_cluster
from tests.cluster.harness import Cluster

BROWSERS = ("chromium", "chromium-browser", "google-chrome")
PACKAGES = ("playwright", "axe_playwright_python")
ARGUMENTS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-quic",
    "--disable-sync",
)
"""Command-line flags that stop the browser from connecting to its vendor's servers."""

TIMEOUT_MS = 20_000

OTHER_DOCUMENT = "/livez"
"""A path that has the same origin as the dashboard, but is not part of it."""

EXPECTED = (
    "the server responded with a status of 4",
    "the server responded with a status of 503",
    "net::ERR_CONNECTION_CLOSED",
    "net::ERR_CONNECTION_REFUSED",
    "net::ERR_CONNECTION_RESET",
    "net::ERR_EMPTY_RESPONSE",
    "net::ERR_INCOMPLETE_CHUNKED_ENCODING",
    "net::ERR_SOCKET_NOT_CONNECTED",
)
"""Browser errors that are ignored because tests cause them on purpose, for example by killing nodes."""


def find_browser() -> str | None:
    """Returns the path of a browser, or None if no browser is installed."""
    return next(filter(None, map(shutil.which, BROWSERS)), None)


@pytest.fixture(scope="module")
def browser() -> Iterator[object]:
    """Runs a browser for one test file only, because this thread can't run another event loop meanwhile."""
    path = find_browser()
    if path is None or not all(map(importlib.util.find_spec, PACKAGES)):
        pytest.skip(
            "a browser, Playwright or axe-core is missing: run `make browser` to install them"
        )
    api = importlib.import_module("playwright.sync_api")
    api.expect.set_options(timeout=TIMEOUT_MS)
    with api.sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=ARGUMENTS)
        yield browser
        browser.close()


@pytest.fixture(scope="module")
def nodes(
    browser: object, tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[Cluster]:
    """Three nodes that the tests of a file share and must not disrupt. They start only if there is a browser."""
    yield from run_cluster(tmp_path_factory.mktemp("dashboard") / "cluster", request)


def log_in(page, user: str, password: str = "top") -> None:
    """Fills in the form for the login, and sends it."""
    page.get_by_label("User", exact=True).fill(user)
    page.get_by_label("Password").fill(password)
    page.get_by_role("button", name="Log in").click()


class Tab:
    """A page of the browser, and the errors that the browser reported about it."""

    def __init__(self, context) -> None:
        context.set_default_timeout(TIMEOUT_MS)
        self.page = context.new_page()
        self._errors: list[str] = []
        self.page.on("pageerror", lambda error: self._errors.append(str(error)))
        self.page.on(
            "console",
            lambda message: (
                message.type in ("error", "warning") and self._errors.append(message.text)
            ),
        )
        self.page.on("dialog", self._answer)

    def _answer(self, dialog) -> None:
        # The dashboard opens no other native dialog, so such a dialog means that a stored value ran as a script.
        if dialog.type != "beforeunload":
            self._errors.append(f"{dialog.type}: {dialog.message}")
        dialog.accept()

    def check(self) -> None:
        """Fails if the browser reported an unexpected error since the last check."""
        errors = [each for each in self._errors if not any(text in each for text in EXPECTED)]
        self._errors.clear()
        assert not errors


@contextmanager
def visit(browser, address: str, **options) -> Iterator[object]:
    """Opens the dashboard of a node. Afterwards, the browser must not have reported any error."""
    context = browser.new_context(base_url=f"http://{address}", **options)
    tab = Tab(context)
    try:
        yield tab.page
    finally:
        context.close()
    tab.check()


@contextmanager
def visit_with_tls(browser, address):
    # The browser has no option to trust the test's CA.
    with closing(
        browser.new_context(base_url=f"https://{address}", ignore_https_errors=True)
    ) as context:
        tab = Tab(context)
        yield tab.page
    tab.check()


@pytest.fixture(scope="module")
def tab(browser, nodes) -> Iterator[Tab]:
    """A tab that most tests of a file share, because loading the first page in a new tab takes 2 s of CPU time."""
    context = browser.new_context(base_url=f"http://{nodes.nodes[0].client}")
    yield Tab(context)
    context.close()


@pytest.fixture
def page(tab) -> Iterator[object]:
    """The dashboard of the first node, without anything that earlier tests did there."""
    yield tab.page
    # Navigate away, so that the next test loads the dashboard anew.
    tab.page.goto(OTHER_DOCUMENT)
    tab.page.evaluate("localStorage.clear()")
    tab.check()
