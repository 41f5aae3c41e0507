"""Takes the pictures of docs/operate/dashboard.md, from a cluster with made-up services and changes.

For example, `python -m tests.dashboard.pictures 300 cluster key` makes changes for 300 seconds, and then takes only the
pictures `cluster` and `key`.
"""

import json
import math
import random
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.request import Request, urlopen

from playwright.sync_api import sync_playwright

from coordinator_client import connect
from scripts.environment import ROOT
from tests.cluster.harness import Cluster
from tests.dashboard.conftest import ARGUMENTS, find_browser

FOLDER = ROOT / "docs/images/dashboard"
LIFE_S = 300
"""How long changes are made before the pictures are taken, so that the charts have data."""
PASSWORD = "top"
PHONE = {
    "viewport": {"width": 390, "height": 780},
    "is_mobile": True,
    "has_touch": True,
    "device_scale_factor": 2,
}
DESK = {"viewport": {"width": 1280, "height": 700}, "device_scale_factor": 1.5}
TALL = DESK | {"viewport": {"width": 1280, "height": 740}}
TALLER = DESK | {"viewport": {"width": 1280, "height": 860}}

CHECKOUT = {
    "currency": "EUR",
    "free_shipping_from": 49.9,
    "payment_methods": ["card", "invoice", "transfer"],
    "features": {"express": True, "gift_wrap": False},
    "limits": {"items": 200, "retries": 3},
}
KEYS = {
    "/config/mail/host": "smtp.internal",
    "/config/mail/port": "587",
    "/config/mail/welcome": "Hello {{name}},\nthank you for your order.\n",
    "/config/shop/banner": "Free shipping this week",
    "/config/shop/colour": "teal",
    "/config/shop/languages": "de, en, fr",
    "/jobs/backup": "03:30",
    "/jobs/report": "06:00",
}
DOCUMENTS = {
    "application/default.yaml": "currency: EUR\nlog-level: info\n",
    "orders/default.yaml": "port: 8080\nworkers: 4\ndatabase:\n  host: db.internal\n  pool: 10\n",
    "orders/prod.yaml": "workers: 16\ndatabase:\n  pool: 40\n",
    "payments/default.yaml": "port: 8090\nretries: 3\n",
}
SCHEMA = {"properties": {"port": {"type": "integer", "maximum": 65535}}, "required": ["port"]}
FLAGS = {
    "dark-mode": {"variants": {"on": True, "off": False}, "defaultVariant": "on"},
    "new-checkout": {
        "variants": {"on": True, "off": False},
        "defaultVariant": "off",
        "targeting": {"if": [{"ends_with": [{"var": "email"}, "@example.com"]}, "on"]},
        "rollout": {
            "variant": "on",
            "percent": 25,
            "steps": [{"percent": 50, "after_s": 86400}, {"percent": 100, "after_s": 86400}],
            "gates": [
                {"service": "payments", "healthy_min": 2},
                {"metric": "errors", "max": 0.05},
            ],
        },
    },
    "search-engine": {
        "variants": {"old": "bm25", "new": "hybrid"},
        "defaultVariant": "old",
        "rollout": {"variant": "new", "percent": 5},
        "state": "DISABLED",
    },
}
CHANNELS = {"mail.sent": 1, "news": 3, "orders.created": 2, "stock.changed": 4}
"""Maps each channel to its number of subscribers."""
SERVICES = {
    "auth": ("native", ("1.12.0",) * 3, ("public",)),
    "billing": ("consul", ("5.0.2",) * 2, ("pci",)),
    "inventory": ("eureka", ("3.1.0",) * 3, ()),
    "mail": ("native", ("0.9.4",) * 2, ("batch",)),
    "payments": ("native", ("2.4.1", "2.4.0") * 2 + ("2.4.1",), ("pci", "public")),
    "reports": ("native", ("1.3.0",), ("batch",)),
    "search": ("consul", ("7.2.0",) * 4, ("public",)),
    "shop": ("native", ("4.8.0",) * 4 + ("4.9.0",) * 2, ("public", "web")),
}
"""Maps each service to the interface that registers it, the versions of its instances, and its tags."""
USES = {
    "storefront": ("cart", "checkout", "search"),
    "cart": ("inventory", "pricing"),
    "checkout": ("pricing", "payments"),
}


def register_fleet(cluster, client, stack):
    """Spreads the instances of SERVICES over six machines."""
    gateways, token = cluster.nodes[0].gateways, client.issue_token("release", PASSWORD).token
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

    def send(method, interface, path, document):
        url = f"http://{gateways[interface]}{path}"
        urlopen(Request(url, json.dumps(document).encode(), headers, method=method)).close()

    for place, (service, (interface, versions, tags)) in enumerate(SERVICES.items()):
        for number, version in enumerate(versions, 1):
            host, id, port = (place + number) % 6 + 1, f"{service}-{number}", 8080 + place
            address, name = f"10.0.1.{10 + host}", f"app-{host}"
            metadata = {"zone": f"eu-1{'abc'[host % 3]}", "version": version}
            if interface == "consul":
                fields = {
                    "ID": id,
                    "Service": service,
                    "Port": port,
                    "Tags": tags,
                    "Meta": metadata,
                }
                node = {"Node": name, "Address": address, "Service": fields}
                send("PUT", interface, "/v1/catalog/register", node)
            elif interface == "eureka":
                fields = {
                    "instanceId": id,
                    "app": service,
                    "hostName": name,
                    "ipAddr": address,
                    "port": {"$": port, "@enabled": "true"},
                    "metadata": metadata,
                    "dataCenterInfo": {"name": "MyOwn"},
                    "leaseInfo": {"durationInSecs": 3600},
                }
                send("POST", interface, f"/eureka/apps/{service}", {"instance": fields})
            else:
                stack.enter_context(
                    client.register(service, address, port, id=id, tags=tags, ttl_s=60, **metadata)
                )


def add_callers(cluster, stack):
    """Adds programs that use services, and lets the service `pricing` die."""
    for number, (service, used) in enumerate(USES.items()):
        client = stack.enter_context(connect(cluster.endpoints, user="release", password=PASSWORD))
        stack.enter_context(
            client.register(service, "10.0.1.11", 9000 + number, version="1.0.3", ttl_s=60)
        )
        for name in used:
            stack.enter_context(client.discover(name))
    with connect(cluster.endpoints, user="release", password=PASSWORD) as client:
        for host in (11, 12, 13):
            client.register("pricing", f"10.0.1.{host}", 8100).open()


def fill(cluster, stack):
    """Creates users, keys and services; returns a client for each user."""
    cluster.wait_accounts()
    root = stack.enter_context(connect(cluster.endpoints, user="root", password=PASSWORD))
    for name in ("root", "ops", "release"):
        root.add_user(name, PASSWORD)
        root.grant_role(name, "root")
    root.enable_auth()
    users = {
        name: stack.enter_context(connect(cluster.endpoints, user=name, password=PASSWORD))
        for name in ("ops", "release")
    }
    ops, release = users.values()
    for key, value in KEYS.items():
        random.choice((ops, release)).put(key, value)
    for author, retries in ((release, 3), (ops, 5), (release, 8)):
        CHECKOUT["limits"]["retries"] = retries
        author.put("/config/shop/checkout", json.dumps(CHECKOUT, indent=2) + "\n")
    for name, text in DOCUMENTS.items():
        release.put(f"/config/{name}", text)
    ops.put("/system/schemas/config/orders/default.yaml", json.dumps(SCHEMA))
    ops.put("/config/orders/prod.yaml", DOCUMENTS["orders/prod.yaml"].replace("40", "60"))
    register_fleet(cluster, release, stack)
    add_callers(cluster, stack)
    for name, definition in FLAGS.items():
        ops.put(f"/flags/{name}", json.dumps(definition))
    for channel, count in CHANNELS.items():
        for _ in range(count):
            stack.enter_context(ops.subscribe(channel))
    ops.set_instance_state("payments", "payments-2", "draining", "new release")
    release.set_instance_state("payments", "payments-4", "critical", "connection refused")
    ops.deregister("payments", "payments-5")
    ops.set_instance_state("shop", "shop-1", "draining", "new release")
    release.set_instance_state("reports", "reports-1", "critical", "out of memory")
    # The TTLs are longer than the outage that the last picture shows.
    stack.enter_context(release.lock("nightly-report", ttl_s=60, owner="reports-1 pid 4711"))
    for host in ("worker-1", "worker-2"):
        stack.enter_context(ops.semaphore("uploads", 5, ttl_s=60, owner=f"{host} pid 812"))
    stack.enter_context(ops.election("scheduler", ttl_s=60)).campaign("10.0.9.4:7000")
    return users


def live(users, stopping):
    """Writes keys below /stock/ and publishes messages at a varying rate, until `stopping` is set."""
    began = time.monotonic()
    while not stopping.is_set():
        author = random.choice(list(users.values()))
        product = random.randint(1000, 1030)
        author.put(f"/stock/{product}", str(random.randint(1, 500)))
        author.publish(random.choice(list(CHANNELS)), f"product {product}")
        rate = 40 + 25 * math.sin((time.monotonic() - began) / 25)
        stopping.wait(random.expovariate(rate))


class Camera:
    """Takes pictures of the page, as the user ops sees it."""

    def __init__(self, browser, address, wanted):
        """`wanted` names the pictures to take. If it is empty, all pictures are taken."""
        self._browser = browser
        self._address = address
        self._wanted = wanted

    def take(self, name, view, screen, theme="light", act=lambda page: None):
        if self._wanted and name not in self._wanted:
            return
        with closing(self._browser.new_context(color_scheme=theme, **screen)) as context:
            page = context.new_page()
            page.goto(f"http://{self._address}/#/{view}")
            page.get_by_label("User").fill("ops")
            page.get_by_label("Password").fill(PASSWORD)
            page.get_by_role("button", name="Log in").click()
            page.get_by_role("heading", name="Log in").wait_for(state="detached")
            act(page)
            page.mouse.move(0, 0)
            page.wait_for_timeout(2000)
            file = FOLDER / f"{name}.png"
            page.screenshot(path=file)
            if program := shutil.which("pngquant"):
                subprocess.run([program, "--force", "--skip-if-larger", "--output", file, file])
            print(f"{file.relative_to(ROOT)}  {file.stat().st_size // 1024} KiB", flush=True)


def make_conflict(release):
    """Returns a function that causes an edit conflict on the page."""

    def act(page):
        page.get_by_role("button", name="Edit").click()
        text = page.get_by_role("textbox", name="Value")
        text.fill(text.input_value().replace('"gift_wrap": false', '"gift_wrap": true'))
        theirs = release.get("/config/shop/checkout").text.replace("49.9", "39.9")
        release.put("/config/shop/checkout", theirs)
        page.get_by_role("button", name="Review changes").click()
        page.get_by_role("button", name="Save", exact=True).click()
        page.get_by_text("This key has changed while you edited it").wait_for()

    return act


def review_document(page):
    """Changes two values of a document, of which one is overridden in production."""
    page.get_by_role("button", name="Edit default.yaml").click()
    text = page.get_by_role("textbox", name="Value")
    text.fill(text.input_value().replace("workers: 4", "workers: 6").replace("8080", "8081"))
    page.get_by_role("button", name="Review changes").click()
    page.get_by_text("is hidden").wait_for()


def listen(page):
    """Shows messages as they arrive."""
    page.get_by_role("button", name="Listen", exact=True).click()
    page.get_by_label("Messages").get_by_role("listitem").nth(6).wait_for()


def evaluate(page):
    """Asks for the value of a flag for one user."""
    page.get_by_label("User id").fill("user-42")
    page.get_by_role("button", name="Evaluate").click()
    page.get_by_text("of the rollout").wait_for()


def main():
    """Starts a cluster, makes changes for a while, and takes the pictures."""
    life_s = float(sys.argv[1]) if len(sys.argv) > 1 else LIFE_S
    FOLDER.mkdir(exist_ok=True)
    stopping = threading.Event()
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        cluster = Cluster(Path(folder) / "cluster")
        stack.callback(cluster.close)
        cluster.start(3)
        users = fill(cluster, stack)
        living = threading.Thread(target=live, args=(users, stopping))
        living.start()
        stack.callback(living.join)
        stack.callback(stopping.set)
        time.sleep(life_s)
        playwright = stack.enter_context(sync_playwright())
        browser = playwright.chromium.launch(executable_path=find_browser(), args=ARGUMENTS)
        camera = Camera(browser, cluster.nodes[0].client, sys.argv[2:])
        key = "keys?key=/config/shop/checkout"
        camera.take("cluster", "cluster", DESK)
        camera.take("graph", "graph", DESK)
        camera.take("service-table", "services", DESK)
        camera.take("machine", "machines?machine=10.0.1.13", DESK)
        camera.take("services", "services/payments", DESK, "dark")
        camera.take("instance", "services/payments?instance=payments-2", DESK)
        camera.take("locks", "sessions/locks", DESK)
        camera.take("key", key, DESK)
        camera.take("history", f"{key}&show=history", DESK, "dark")
        camera.take("config", "config/orders?show=history", DESK)
        camera.take("config-review", "config/orders", TALLER, act=review_document)
        camera.take("flag", "flags/new-checkout", TALL, act=evaluate)
        camera.take("channel", "channels/orders.created", DESK, act=listen)
        camera.take("events", "events", DESK)
        camera.take("phone-services", "services", PHONE)
        camera.take("phone-keys", key, PHONE, "dark")
        camera.take("conflict", key, DESK, act=make_conflict(users["release"]))
        stopping.set()
        living.join()
        for number in (2, 3):
            cluster.kill(number)
        camera.take(
            "outage", "cluster", DESK, act=lambda page: page.get_by_text("n3 is down").wait_for()
        )
        cluster.recover()
        browser.close()


if __name__ == "__main__":
    main()
