"""People and a job sign on with a real Keycloak, to three nodes with TLS behind the shipped nginx."""

import os
import re
import signal
import subprocess
import sys
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from coordinator_client import Client
from tests.cluster.proxies import proxy, tls_edits
from tests.cluster.secured import OPTIONAL, Secured, secured
from tests.dashboard.actions import edit, save
from tests.dashboard.checks import check_view
from tests.dashboard.conftest import browser, visit_with_tls  # noqa: F401
from tests.sign_on import keycloak
from tests.support.ports import find_free_ports

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

SHOP, MAIL = "/config/shop/default.yaml", "/config/mail/default.yaml"


@dataclass
class World:
    provider: keycloak.Keycloak
    cluster: Secured
    root: Client
    balancer: str
    """The address of the dashboard at nginx."""
    grpc_balancer: str

    def author(self, key: str) -> str:
        return self.root.history(key)[0].author


@pytest.fixture(scope="module")
def shared(browser, tmp_path_factory):  # noqa: F811
    folder, ports = tmp_path_factory.mktemp("cluster"), find_free_ports(2)
    with (
        keycloak.running(tmp_path_factory.mktemp("keycloak"), *find_free_ports(2)) as provider,
        secured(folder, 3, auth_from_start=True, **OPTIONAL) as cluster,
        cluster.connect(*cluster.of_root) as root,
        proxy("nginx-shipped", cluster, folder, ports, tls_edits(cluster.authority)) as grpc,
    ):
        world = World(provider, cluster, root, f"127.0.0.1:{ports[1]}", grpc)
        dashboards = [f"https://{each}" for each in (world.balancer, *cluster.endpoints[:2])]
        provider.allow_redirects([f"{each}/" for each in dashboards])
        for key in SHOP, MAIL:
            root.put(key, "port: 80\n")
        trusted = {"issuer": provider.issuer, "ca": provider.ca}
        people = {
            "client_id": keycloak.CLIENT,
            "client_secret_env": "OIDC_SECRET",
            "dashboards": dashboards,
            "groups": {"shop-team": ["shop"], "mail-team": ["mail"]},
        }
        job = {"audience": "coordinator-prod", "claims": {"azp": keycloak.JOB}, "roles": ["shop"]}
        section = {"people": trusted | people, "jobs": {"deploy": trusted | job}}
        roles = {team: {"app": team} for team in ("shop", "mail")}
        (file := folder / "access.yaml").write_text(
            yaml.safe_dump({"roles": roles, "sign_on": section})
        )
        apply = [sys.executable, "-m", "coordctl", "--timeout=30", "access", "apply", file]
        variables = {"COORDINATOR_ENDPOINTS": cluster.endpoints[0], "OIDC_SECRET": keycloak.SECRET}
        subprocess.run(apply, env=os.environ | variables, check=True, timeout=120)
        yield world


@pytest.fixture
def world(shared):
    yield shared
    shared.cluster.recover()


@contextmanager
def visit(browser, address):  # noqa: F811
    with visit_with_tls(browser, address) as page:
        # The browser caches nothing from a server that it does not trust, and Keycloak is slow at first.
        page.context.set_default_timeout(120_000)
        yield page


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def log_in_at_keycloak(page, name):
    page.locator("#username").fill(name)
    page.locator("#password").fill(keycloak.PASSWORD)
    page.locator("#kc-login").click()


def wait_for_user(page, name):
    page.locator(".user").get_by_text(name).wait_for()


def change_setting(page, text):
    edit(page, SHOP, text)
    with page.expect_response(lambda response: response.request.method == "PUT" and response.ok):
        save(page)


def test_a_person_works_in_the_dashboard_until_she_leaves_her_group(world, browser):  # noqa: F811
    person = world.provider.add_person("ann", "shop-team")
    with visit(browser, world.cluster.endpoints[0]) as page:
        page.goto(place := f"/#/keys?key={SHOP}")
        button(page, "Single sign-on").wait_for()
        check_view(page, "sign-on")
        button(page, "Single sign-on").click()
        with page.expect_request(re.compile("[?&]code=")) as returned:
            log_in_at_keycloak(page, "ann")
        wait_for_user(page, "ann")
        assert page.url == f"https://{world.cluster.endpoints[0]}{place}"
        change_setting(page, "port: 81\n")
        # The local user ann has the role root.
        assert world.author(SHOP).startswith("sso~ann~")
        page.goto(f"/#/keys?key={MAIL}")
        page.get_by_text("may not read").first.wait_for()

        with visit(browser, world.cluster.endpoints[0]) as other:
            other.goto(returned.value.url)
            other.get_by_role("alert").get_by_text("has not begun this sign-on").wait_for()

        world.provider.leave_groups(person)
        button(page, "Log out").click()
        button(page, "Single sign-on").click()
        page.get_by_role("alert").get_by_text("group").wait_for()
        assert not page.locator(".user").count()


def test_a_draft_outlasts_the_login_and_the_providers_keys(world, browser):  # noqa: F811
    world.provider.add_person("bea", "shop-team")
    with visit(browser, world.balancer) as page:
        page.goto(f"/#/keys?key={SHOP}")
        button(page, "Single sign-on").click()
        log_in_at_keycloak(page, "bea")
        button(page, "Edit").click()
        page.get_by_role("textbox", name="Value").fill("port: 82\n")

        world.provider.rotate_keys()
        (user,) = (each for each in world.root.users() if "~bea~" in each)
        world.root.delete_user(user)
        with page.context.expect_page() as opened:
            button(page, "Single sign-on").click()
        # Keycloak still knows the browser, so the tab returns at once.
        opened.value.wait_for_event("close")
        assert page.get_by_role("textbox", name="Value").input_value() == "port: 82\n"
        button(page, "Review changes").click()
        with page.expect_response(lambda reply: reply.request.method == "PUT" and reply.ok):
            save(page)
        assert world.author(SHOP) == user


def test_another_node_finishes_in_the_browser(world, browser):  # noqa: F811
    world.provider.add_person("cleo", "shop-team")
    cluster = world.cluster
    cluster.kill(3)
    with visit(browser, world.balancer) as page:
        page.goto("/")
        button(page, "Single sign-on").click()
        page.locator("#username").wait_for()
        # Kill both nodes that may have begun the sign-on.
        cluster.restart(3)
        cluster.kill(1)
        cluster.restart(1)
        cluster.kill(2)
        log_in_at_keycloak(page, "cleo")
        wait_for_user(page, "cleo")
        change_setting(page, "port: 83\n")
    assert world.author(SHOP).startswith("sso~cleo~")


def test_an_address_that_the_file_does_not_list_begins_nothing(world, browser):  # noqa: F811
    with visit(browser, world.cluster.endpoints[2]) as page:
        page.goto("/")
        button(page, "Single sign-on").click()
        page.get_by_role("alert").get_by_text("is not set up for this address").wait_for()


class Terminal:
    """Runs `coordctl` for somebody who has only the certificate of the cluster's CA."""

    def __init__(self, world: World, folder: Path, endpoints: str = "") -> None:
        self._environment = {
            **{name: value for name, value in os.environ.items() if "COORDINATOR_" not in name},
            "COORDINATOR_ENDPOINTS": endpoints or ",".join(world.cluster.endpoints),
            "COORDINATOR_CACERT": str(world.cluster.authority.file),
            "COORDINATOR_TOKENS": str(folder / "tokens.json"),
        }

    def _start(self, *words):
        command = ["timeout", "300", sys.executable, "-m", "coordctl", "--timeout=30", *words]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        return subprocess.Popen(command, env=self._environment, text=True, **pipes)

    def run(self, *words, given=""):
        """Returns the exit code and all output."""
        process = self._start(*words)
        output = "".join(process.communicate(given))
        return process.returncode, output

    @contextmanager
    def logging_in(self):
        """Yields the process of `coordctl login`, and the address that contains its code."""
        with self._start("login") as process:
            try:
                assert "enter the code" in process.stderr.readline()
                yield process, process.stderr.readline().split()[-1]
            finally:
                process.terminate()


def answer(browser, url, name, choice="#kc-login"):  # noqa: F811
    """Confirms a code at Keycloak, or declines."""
    with browser.new_context(ignore_https_errors=True) as context:
        context.set_default_timeout(120_000)
        page = context.new_page()
        page.goto(url)
        log_in_at_keycloak(page, name)
        page.locator("#kc-cancel").wait_for()
        with page.expect_navigation():
            page.locator(choice).click()


def test_a_person_works_with_coordctl_until_she_leaves_her_group(world, browser, tmp_path):  # noqa: F811
    person = world.provider.add_person("dora", "shop-team")
    terminal = Terminal(world, tmp_path)
    with terminal.logging_in() as (process, url):
        world.cluster.kill(1)
        answer(browser, url, "dora")
        assert process.wait() == 0, process.stderr.read()
        assert "logged in as sso~dora~" in process.stdout.read()
    assert terminal.run("config", "set", "shop", "port=84")[0] == 0
    assert world.author(SHOP).startswith("sso~dora~")
    code, output = terminal.run("get", MAIL)
    assert code == 1 and "permission denied" in output

    world.root.delete_user(world.author(SHOP))
    code, output = terminal.run("get", SHOP)
    assert code == 1 and output.count("coordctl login") == 1
    world.provider.leave_groups(person)
    with terminal.logging_in() as (process, url):
        answer(browser, url, "dora")
        assert process.wait() == 1 and "group" in process.stderr.read()


def test_a_declined_or_interrupted_login_stores_nothing(world, browser, tmp_path):  # noqa: F811
    world.provider.add_person("eve", "shop-team")
    terminal = Terminal(world, tmp_path, world.grpc_balancer)
    with terminal.logging_in() as (process, url):
        answer(browser, url, "eve", "#kc-cancel")
        assert process.wait() == 1 and "access_denied" in process.stderr.read()
    with terminal.logging_in() as (process, _):
        process.send_signal(signal.SIGINT)
        assert process.wait() == 130 and "Traceback" not in process.stderr.read()
    assert not (tmp_path / "tokens.json").exists()


def test_a_job_exchanges_its_jwt(world, tmp_path):
    terminal = Terminal(world, tmp_path)
    code, output = terminal.run("login", "--jwt-file", "-", given=world.provider.job_token())
    assert code == 0, output
    assert terminal.run("config", "set", "shop", "port=85")[0] == 0
    assert world.author(SHOP).startswith("job~deploy~")
    assert terminal.run("get", MAIL)[0] == 1
