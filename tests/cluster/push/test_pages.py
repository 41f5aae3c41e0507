"""The guide's code for `EventSource` runs in a browser behind nginx, which answers 502 while its node is down."""

from contextlib import ExitStack, contextmanager

import pytest

from coordinator_client import Put
from tests.cluster.proxies import proxy
from tests.cluster.push.harness import WAIT_S, Scene, Way, push_through
from tests.dashboard.conftest import browser as browser
from tests.support.guides import files_of
from tests.support.ports import find_free_ports

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]

PROGRAM = """() => {
  Object.assign(window, { processed: [], loads: [], reports: [] });
  const numberOf = (entry) => Number(entry.key.slice("/shop/".length));
  async function load() {
    const found = await (await fetch("/api/v1/range?prefix=/shop/&value_limit=0")).json();
    loads.push(found.entries.map(numberOf));
    return found.revision;
  }
  watch("/shop/", load, (change) => processed.push(numberOf(change)), (text) => reports.push(String(text)));
}"""


class Pages(Way):
    """A page watches keys through the first node. It reports a loss by reading all keys again."""

    def __init__(self, scene: Scene, browser) -> None:
        super().__init__(scene)
        self.ports = find_free_ports(2)
        self.nginx = scene.exits.enter_context(ExitStack())
        address = self.start_nginx()
        self.page = scene.exits.enter_context(browser.new_context()).new_page()
        self.page.set_default_timeout(1000 * WAIT_S)
        self.page.goto(f"http://{address}/page")
        self.page.add_script_tag(content=files_of("http.md")["streams.js"])
        with self.page.expect_response(lambda reply: "/watch" in reply.url):
            self.page.evaluate(PROGRAM)

    def start_nginx(self) -> str:
        edits = {
            "server 10.0.0.2:2379; server 10.0.0.3:2379;": "",
            "location /": "location = /page { default_type text/html; return 200 page; } location /",
        }
        if tls := self.scene.tls:
            edits["proxy_pass http"] = (
                f"proxy_ssl_certificate {tls.cert_file}; proxy_ssl_certificate_key {tls.key_file}; proxy_pass https"
            )
        return self.nginx.enter_context(
            proxy("nginx-http1", self.scene.cluster, self.scene.folder, self.ports, edits)
        )

    def send(self, numbers: range) -> None:
        # With the larger size, a revision with many changes is delivered in several parts.
        value = "x" * self.scene.chance.choice((1, 30_000))
        self.scene.client.txn().then(*(Put(f"/shop/{n:05}", value) for n in numbers)).commit()

    def missing(self, sent: range) -> list[int]:
        self.processed = self.page.evaluate("processed")
        self.reported_lost = set(self.page.evaluate("loads.flat()"))
        return super().missing(sent)

    def troubles(self):
        return self.cut_off, self.slow, self.cut_off_beyond_history

    @contextmanager
    def cut_off(self):
        self.nginx.close()
        yield
        self.start_nginx()

    @contextmanager
    def slow(self):
        self.page.evaluate(
            "setTimeout(() => { for (const end = Date.now() + 2000; Date.now() < end; ); })"
        )
        yield

    @contextmanager
    def cut_off_beyond_history(self):
        with self.cut_off():
            yield
            self.scene.client.compact(self.scene.client.put("/other").revision)


def test_each_change_is_applied_once_or_the_keys_are_read_again(browser, scene: Scene) -> None:
    way = Pages(scene, browser)
    push_through(way)
    assert way.page.evaluate("loads.length") == 2


@pytest.mark.parametrize("scene", ["plain"], indirect=True)
def test_a_page_with_quiet_keys_continues_after_a_restart(browser, scene: Scene) -> None:
    way = Pages(scene, browser)
    way.page.evaluate(
        "() => { const parse = JSON.parse; JSON.parse = (text) => (window.last = parse(text)); }"
    )
    revision = scene.client.put("/other").revision
    way.page.wait_for_function(f"window.last?.revision >= {revision}")
    scene.client.compact(revision)
    scene.cluster.end(1)
    way.page.wait_for_function("reports.some((text) => text.includes('502'))")
    way.send(range(1, 4))
    scene.cluster.recover()
    way.settle(range(1, 4))
    assert way.processed == [1, 2, 3]
