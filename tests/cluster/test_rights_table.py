"""Checks on a real node that each grant in the table of docs/reference/rights.md is necessary and sufficient."""

import contextlib
import re
import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import dns.message
import dns.query
import httpx
import pytest
import redis
from click.testing import CliRunner
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError

from coordctl.commands import root
from coordinator.tools.localcluster.layout import Node
from coordinator_client import Client, LoginFailed, PermissionDenied, connect
from coordinator_common.purposes import PURPOSES
from scripts.environment import ROOT
from tests.cluster.harness import Cluster
from tests.support import hosts
from tests.unit.cli.purpose_uses import USES, enter

WAIT_S = 60
USER = "dns"
"""DNS answers with the rights of this user, and all other interfaces work with any user."""
ROWS = dict(
    re.findall(
        r"^\| (.+?) \| (.+?) \|",
        (ROOT / "docs/reference/rights.md").read_text().partition("|---")[2].partition("\n\n")[0],
        re.MULTILINE,
    )
)
"""The grant for each task."""
FLAG = {"variants": {"on": True}, "defaultVariant": "on"}
EUREKA = {
    "app": "SHOP",
    "instanceId": "eureka",
    "hostName": "localhost",
    "ipAddr": "127.0.0.1",
    "dataCenterInfo": {"name": "MyOwn"},
}


class Refused(Exception):
    """A request was refused, or its answer leaves out what the user may not see."""


REFUSALS = (Refused, PermissionDenied, LoginFailed, NoAuthError, redis.exceptions.NoPermissionError)


@dataclass
class Caller:
    """Uses all interfaces of a node; without a token, it is not logged in."""

    node: Node
    client: Client
    token: str
    folder: Path

    def http(self, method: str, path: str, port: str = "client", **options) -> str:
        if port == "client" and hosts.HOST != "front":
            pytest.skip("grpcio's server only supports HTTP/2")
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        url = f"http://{self.node.addresses[port]}{path}"
        reply = httpx.request(
            method, url, headers=headers, timeout=WAIT_S, trust_env=False, **options
        )
        if reply.status_code in (401, 403):
            raise Refused(reply.text)
        assert reply.is_success, reply.text
        return reply.text

    def consul(self, path: str, **options) -> str:
        return self.http("PUT", f"/v1/{path}", "consul", **options)

    def use(self, *uses: str) -> None:
        for use in uses:
            USES[use](self.client, "shop")


def shows(wanted: str, answer: object) -> None:
    if wanted not in str(answer):
        raise Refused(answer)


def drain(caller: Caller) -> None:
    caller.client.set_instance_state("shop", "old", "draining")
    caller.client.deregister("shop", "old")


def drain_a_machine(caller: Caller) -> None:
    for verb in ("drain", "undrain"):
        caller.http("POST", f"/api/v1/machines/10.0.0.8/{verb}", json={})


def evaluate_flags(caller: Caller) -> None:
    caller.http("POST", "/ofrep/v1/evaluate/flags/shop.old", json={"context": {}})
    with caller.client.flags() as flags:
        assert flags.get("shop.old", False)


def lock_a_znode(caller: Caller) -> None:
    zookeeper = KazooClient(
        caller.node.addresses["zookeeper"], WAIT_S, auth_data=[("digest", f"{USER}:x")]
    )
    zookeeper.start(WAIT_S)
    try:
        zookeeper.get("/zookeeper/config")
        enter(zookeeper.Lock("/shop/locks/orders"))
    finally:
        zookeeper.stop()
        zookeeper.close()


def lock_in_consul(caller: Caller) -> None:
    session = re.search('"ID": ?"(.*?)"', caller.consul("session/create"))[1]
    assert caller.consul(f"kv/shop/lock?acquire={session}").strip() == "true"


def publish_in_redis(caller: Caller) -> None:
    url = f"redis://{USER}:x@{caller.node.addresses['redis']}"
    with redis.Redis.from_url(url, socket_timeout=WAIT_S) as connection:
        connection.publish("shop.news", "x")


def resolve(caller: Caller) -> None:
    host, port = caller.node.addresses["dns"].split(":")
    query = dns.message.make_query("shop.service.coordinator.", "A")
    shows("10.0.0.9", dns.query.tcp(query, host, WAIT_S, int(port)).answer)


def manage_users(caller: Caller) -> None:
    caller.client.add_user("new")
    caller.client.add_role("new")
    caller.client.create_api_token("new")
    caller.client.set_quota(user="new", sessions=1)


def manage_the_cluster(caller: Caller) -> None:
    caller.http("GET", "/api/v1/audit")
    caller.client.compact(2)


def look(caller: Caller) -> None:
    for path in ("/metrics", "/health", "/readyz"):
        caller.http("GET", path)
    caller.client.status()
    caller.client.members()


def be_a_bridge(caller: Caller) -> None:
    caller.consul("catalog/register", json={"Node": "far", "Address": "10.0.0.5"})
    enter(caller.client.register("any", "10.0.0.5", 80))


TASKS: dict[str, Callable[[Caller], object]] = {
    "run a program": lambda c: c.use(*(each for each in USES if each not in ("flag", "setting"))),
    "own an application": lambda c: c.use(*USES),
    "read and watch keys": lambda c: enter(c.client.watch("/shop/", prefix=True, snapshot=True)),
    "write and delete keys": lambda c: (c.use("key"), c.client.delete("/shop/price")),
    "register an instance": lambda c: c.use("registration"),
    "drain or deregister an instance": drain,
    "drain a [machine](services.md#machines)": drain_a_machine,
    "see who uses a service": lambda c: c.http("GET", "/api/v1/subscribers/shop"),
    "set the proxies of a service": lambda c: c.client.set_service_proxies("shop", ["10.0.0.9:1"]),
    "discover a service": lambda c: c.use("discovery"),
    "discover all services": lambda c: shows("other", c.client.services()),
    "use locks and semaphores": lambda c: c.use("lock", "semaphore"),
    "use elections, barriers and counters": lambda c: c.use("election", "barrier", "counter"),
    "use queues": lambda c: c.use("queue"),
    "use topics and channels": lambda c: c.use("topic", "channel"),
    "read and change settings": lambda c: c.use("setting", "settings"),
    "only read settings": lambda c: c.use("settings"),
    "set the schema of settings": lambda c: c.client.put(
        "/system/schemas/config/shop/prod.yaml", '{"type": "object"}'
    ),
    "evaluate and change flags": lambda c: (c.use("flag"), evaluate_flags(c)),
    "only evaluate flags": evaluate_flags,
    "create a webhook": lambda c: c.client.delete_webhook(
        c.client.create_webhook(f"http://{c.node.http}/", prefix="/shop/").id
    ),
    "open sessions": lambda c: enter(c.client.session()),
    "use the dashboard": lambda c: c.http("GET", "/api/v1/users"),
    "read metrics, health, status and members": look,
    "find Prometheus's targets": lambda c: shows(
        "other", c.http("GET", "/api/v1/prometheus/targets")
    ),
    "save a backup": lambda c: c.client.save_snapshot(c.folder / "backup"),
    "manage users, roles, tokens and quotas": manage_users,
    "manage the cluster": manage_the_cluster,
    "use etcd's API": lambda c: c.http(
        "POST", "/v3/kv/put", json={"key": "L3Nob3AvYQ==", "prev_kv": True}
    ),
    "use ZooKeeper's protocol": lock_a_znode,
    "use Consul's keys and locks": lock_in_consul,
    "register through Consul's API": lambda c: c.consul(
        "agent/service/register", json={"Name": "shop", "Port": 80}
    ),
    "use Consul's events": lambda c: c.consul("event/fire/deploy"),
    "register through Eureka's API": lambda c: c.http(
        "POST", "/eureka/apps/SHOP", json={"instance": EUREKA}
    ),
    "use Spring Cloud Config": lambda c: c.http("GET", "/spring/shop/default"),
    "use Redis's channels": publish_in_redis,
    "answer DNS queries": resolve,
    "run an agent": lambda c: c.consul(
        "catalog/register", json={"Node": "host1", "Address": "10.0.0.4"}
    ),
    "run a bridge": be_a_bridge,
}


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Node, Client]]:
    """A node with authentication, and a client of root."""
    with contextlib.ExitStack() as stack:
        cluster = Cluster(tmp_path_factory.mktemp("rights"))
        stack.callback(cluster.close)
        with pytest.MonkeyPatch.context() as settings:
            settings.setenv("COORDINATOR_WEBHOOK_NETWORKS", "127.0.0.0/8")
            cluster.start(1)
        cluster.wait_accounts()
        admin = stack.enter_context(
            connect(cluster.endpoints, user="root", password="x", timeout_s=WAIT_S)
        )
        for name in ("root", USER):
            admin.add_user(name, "x")
        admin.grant_role("root", "root")
        admin.add_role("backup")
        admin.enable_auth()
        admin.put_flag("shop.old", FLAG)
        for service, id in [("shop", "old"), ("shop", "lasting"), ("other", "lasting")]:
            admin.put(f"/services/{service}/instances/{id}", '{"address": "10.0.0.9", "port": 80}')
        admin.put("/services/shop/instances/alone", '{"address": "10.0.0.8", "port": 80}')
        yield cluster.nodes[0], admin


def test_the_table_has_every_purpose_and_every_row_is_tried() -> None:
    assert list(ROWS) == list(TASKS)
    assert set(re.findall(r"--([\w-]+)", " ".join(ROWS.values()))) - {"prefix", "yes"} == {
        purpose.option for purpose in PURPOSES
    }


@pytest.mark.ci
@pytest.mark.parametrize("task", TASKS)
def test_row(served: tuple[Node, Client], task: str, tmp_path: Path) -> None:
    node, admin = served
    with contextlib.ExitStack() as stack:
        client = stack.enter_context(connect(node.client, timeout_s=WAIT_S))
        nobody = Caller(node, client, "", tmp_path)
        client = stack.enter_context(
            connect(node.client, user=USER, password="x", timeout_s=WAIT_S)
        )
        user = Caller(node, client, admin.create_api_token(USER).secret, tmp_path)
        if ROWS[task] == "nothing":
            TASKS[task](nobody)
            return
        with pytest.raises(REFUSALS):
            TASKS[task](nobody if ROWS[task] == "a login" else user)
        admin.add_role("team")
        stack.callback(admin.delete_role, "team")
        admin.grant_role(USER, "team")
        for is_role, grant in re.findall("(the role )?`(.*?)`", ROWS[task]):
            if is_role:
                admin.grant_role(USER, grant)
                stack.callback(admin.revoke_role, USER, grant)
            else:
                login = ["--endpoints", node.client, "--user", "root:x", "--timeout", str(WAIT_S)]
                words = [*login, "role", "grant", "team", *shlex.split(grant)]
                done = CliRunner(catch_exceptions=False).invoke(root, words)
                assert done.exit_code == 0, done.output
        TASKS[task](user)
