"""Every command and view shows a service's name as it was registered, whichever interface registered it."""

import json
import re
import shlex
from contextlib import ExitStack
from urllib.parse import quote
from urllib.request import Request, urlopen

import pytest
from click.testing import CliRunner
from rich.cells import cell_len

from coordctl.commands import root
from coordinator_client import connect
from coordinator_common.services.service_rules import portable_service
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.ci, pytest.mark.timeout(300), pytest.mark.xdist_group("dashboard")]

PYTHON, HTTP, CONSUL, DEAD, STOPPED = NAMES = ("결제", "주문 API", "배송", "환불", "<b>정산")
HASHES = re.compile("|".join(portable_service(name)[-12:] for name in NAMES))
HOST = "10.0.0.7"
STORED = re.compile(r"/services/\S+|\{.*")
"""Keys and values, which are shown as they are."""


def send(url, body):
    headers = {"Content-Type": "application/json"}
    urlopen(Request(url, json.dumps(body).encode(), headers, method="PUT")).close()


@pytest.fixture(scope="module")
def fleet(nodes):
    """Returns a function that runs `coordctl`. The service PYTHON follows all the others."""

    def run(*words, code=0, charset="utf-8"):
        shared = ("--endpoints", nodes.endpoints[0], "--timeout", "60")
        done = CliRunner(charset=charset).invoke(root, [*shared, *words], catch_exceptions=False)
        assert done.exit_code == code, done.output
        return done.output

    with ExitStack() as stack:
        nodes.wait_accounts()
        client = stack.enter_context(connect(nodes.endpoints[0], timeout_s=60))
        stack.enter_context(client.register(PYTHON, HOST, 80, id="a", ttl_s=300))
        instance = {"address": HOST, "port": 81, "ttl_s": 300}
        send(f"http://{nodes.endpoints[0]}/api/v1/services/{quote(HTTP)}/b", instance)
        service = {"Name": CONSUL, "ID": "c", "Address": HOST, "Port": 82}
        send(f"http://{nodes.nodes[0].gateways['consul']}/v1/agent/service/register", service)
        with client.register(DEAD, HOST, 83, id="d") as failing:
            failing.set_state("critical")
        client.register(STOPPED, HOST, 84, id="e").open().close()
        for name in NAMES[1:]:
            stack.enter_context(client.discover(name))
        wait_until(lambda: client.get(f"/system/dead/services/{portable_service(DEAD)}"), 60)
        client.add_role("team")
        assert PYTHON in run("role", "grant", "team", "--discover", PYTHON)
        yield run


@pytest.mark.parametrize(
    ("command", "names"),
    [
        ("services", (PYTHON, HTTP, CONSUL, DEAD)),
        ("services --watch --count 3", (PYTHON, HTTP, CONSUL)),
        ("subscribers", NAMES),
        (f"subscribers {portable_service(DEAD)}", (PYTHON, DEAD)),
        (f"machine show {HOST}", (PYTHON, HTTP, CONSUL)),
        (f"machine drain {HOST} --off", (PYTHON, HTTP, CONSUL)),
        ("session list", (PYTHON, HTTP)),
        ("role get team", (PYTHON,)),
    ],
)
def test_commands(fleet, command, names):
    printed = fleet(*shlex.split(command))
    assert all(name in printed for name in names) and not HASHES.search(printed), printed


def test_doctor(fleet):
    printed = fleet("doctor")
    assert f"dismiss '{DEAD}'" in printed and not HASHES.search(printed), printed


def test_the_table_is_aligned_and_its_names_are_accepted(fleet):
    header, *rows = fleet("services").splitlines()
    for row in rows:
        name, gap = re.match(r"(.*?)(  +)", row).groups()
        assert cell_len(name + gap) == header.index("INSTANCES")
        assert not HASHES.search(fleet("services", name, code=3 if name == DEAD else 0))


def test_programs_and_terminals_without_these_letters_get_the_portable_name(fleet):
    listed = json.loads(fleet("-o", "json", "services"))
    assert portable_service(PYTHON) in [each["name"] for each in listed["services"]]
    assert [each["name"] for each in listed["dead"]] == [portable_service(DEAD)]
    assert portable_service(PYTHON) in fleet("services", charset="ascii")


@pytest.mark.parametrize(
    ("view", "names"),
    [
        ("", (DEAD, PYTHON)),
        ("services", NAMES),
        (f"services?search={quote(CONSUL)}", (CONSUL,)),
        (f"services/{portable_service(DEAD)}", NAMES),
        (f"services/{quote(DEAD)}", (*NAMES, "lost all its instances")),
        ("graph", NAMES),
        (f"graph?service={quote(HTTP)}", (PYTHON, HTTP)),
        (f"machines?search={quote(CONSUL)}", (PYTHON, HTTP, CONSUL)),
        (f"machines?machine={HOST}", (PYTHON, HTTP, CONSUL)),
        ("events", NAMES),
        ("sessions", (PYTHON, HTTP)),
        ("access/roles", (PYTHON,)),
    ],
)
def test_views(page, fleet, view, names):
    page.goto(f"/#/{view}")
    for name in names:
        page.locator("main", has_text=name).wait_for()
    assert not HASHES.search(STORED.sub("", page.locator("main").inner_text()))


def test_consuls_address_leads_to_the_dashboard(page, nodes):
    page.goto(f"http://{nodes.nodes[0].gateways['consul']}/ui/")
    assert page.url.startswith(f"http://{nodes.endpoints[0]}/")
