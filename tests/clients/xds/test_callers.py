"""Tests the xDS clients of grpcio, grpc-js, grpc-go and grpc-java, configured by `coordctl xds bootstrap`."""

import json
import signal
import sys
import time
import urllib.request
from collections.abc import Iterator
from contextlib import closing

import pytest
from click.testing import CliRunner

from coordctl.commands import root
from coordinator_client import Tls, connect
from tests.clients.xds import instance
from tests.clients.xds.programs import UNAVAILABLE, WAIT_S, Programs, bootstrap
from tests.cluster.harness import Cluster
from tests.support.certificates import Authority
from tests.support.loopback import need_addresses
from tests.support.ports import NOWHERE, find_free_ports
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(600)

LANGUAGES = (
    pytest.param("python", marks=pytest.mark.ci),
    *(pytest.param(name, marks=pytest.mark.full) for name in ("js", "go", "java")),
)


@pytest.fixture(params=LANGUAGES)
def language(request) -> str:
    return request.param


@pytest.fixture
def programs(language, node, request) -> Iterator[Programs]:
    service = f"{language}-{request.function.__name__[5:35]}".replace("_", "-").strip("-")
    with (
        connect(node.client, timeout_s=WAIT_S) as client,
        Programs(language, client, service) as made,
    ):
        yield made
    with urllib.request.urlopen(f"http://{node.client}/metrics") as metrics:
        assert b"\ncoordinator_xds_rejections_total 0.0\n" in metrics.read()


@pytest.fixture
def file(node) -> dict:
    return bootstrap("--endpoints", node.client)


@pytest.mark.parametrize(
    "language", [LANGUAGES[0], pytest.param("js", marks=pytest.mark.ci), *LANGUAGES[2:]]
)
def test_a_rolling_deployment_with_draining_fails_no_call(programs, file):
    def deploy(name):
        server, port = programs.serve(name)
        registration = programs.client.register(programs.service, "127.0.0.1", port, ttl_s=WAIT_S)
        return server, programs.enter_context(registration)

    running = {name: deploy(name) for name in ("old1", "old2", "old3")}
    caller = programs.caller(file)
    caller.reaches(*running)
    with caller.busy() as outcomes:
        for number in "123":
            old, new = f"old{number}", f"new{number}"
            running[new] = deploy(new)
            wait_until(lambda new=new: new in outcomes, WAIT_S)
            server, registration = running.pop(old)
            registration.set_state("draining")
            # The draining server is still running, but gets no new calls.
            wait_until(lambda: set(outcomes[-50:]) == running.keys(), WAIT_S)
            server.stop(0)
            registration.close()
    assert set(outcomes) <= {f"{age}{number}" for age in ("old", "new") for number in "123"}
    assert caller.calls(30).keys() == running.keys()


def test_a_killed_instance_fails_at_most_its_running_call(programs, file):
    programs.add("a")
    doomed, caller = programs.add_process("doomed"), programs.caller(file)
    caller.reaches("a", "doomed")
    with caller.busy() as outcomes:
        wait_until(lambda: len(outcomes) > 20, WAIT_S)
        doomed.kill()
        doomed.wait()
        count = len(outcomes)
        wait_until(lambda: len(outcomes) > count + 200, WAIT_S)
    failed = [each for each in outcomes if each.startswith("!")]
    assert len(failed) <= 1, failed


@pytest.mark.full
def test_calls_follow_weights(programs, file):
    weights = {"light": 1, "heavy": 3}
    for name, weight in (weights | {"idle": 0}).items():
        programs.add(name, weight=weight)
    caller = programs.caller(file)
    caller.reaches(*weights)
    # Clients choose at random. With 6,000 calls, 10 % of the smaller share are more than four standard deviations.
    counts = caller.calls(6_000)
    assert counts == pytest.approx({"light": 1_500, "heavy": 4_500}, rel=0.1)


def test_the_own_zone_and_a_tag(programs, node):
    programs.add("far", zone="b", tags=["canary"])
    programs.add("elsewhere", tags=["canary"])
    programs.add("untagged", zone="a")
    near = programs.add_process("near", zone="a", tags=["canary"])
    caller = programs.caller(bootstrap("--endpoints", node.client, "--zone", "a"), "canary")
    assert caller.calls(30).keys() == {"near"}
    near.kill()
    caller.reaches("far", "elsewhere")
    programs.add("next", zone="a", tags=["canary"])
    caller.reaches("next")


PATIENT = json.dumps(
    [[f"grpc.{each}_reconnect_backoff_ms", 600_000] for each in ("initial", "max")]
)
"""With these options, one refused connection delays grpcio as a long absence of the instance would."""


@pytest.mark.parametrize("language", LANGUAGES[:1])
@pytest.mark.parametrize(
    "leaving", ["draining", pytest.param("deregistered", marks=pytest.mark.full)]
)
@pytest.mark.parametrize(
    "places",
    [
        ({"zone": "a"}, {"zone": "b"}),
        ({"weight": 1}, {"weight": 2}),
        ({"weight": 1}, {"weight": 0}),
        ({"zone": "a", "weight": 2}, {"zone": "a"}, {"zone": "b", "weight": 3}, {"weight": 0}),
    ],
    ids=["zones", "weights", "standby", "mixed"],
)
def test_instances_that_restart_in_turn_fail_no_call(programs, node, places, leaving):
    places = dict(zip("abcd", places, strict=False))
    ports = dict(zip(places, find_free_ports(len(places)), strict=True))
    servers = {}

    def set_state(name, status):
        key = f"/services/{programs.service}/state/{name}"
        programs.client.put(key, json.dumps({"state": status}))

    def start(name):
        servers[name], _ = programs.serve(name, ports[name])
        programs.list(name, ports[name], **places[name])
        set_state(name, "passing")

    programs.service += f"-{ports['a']}"
    for name in places:
        start(name)
    file = bootstrap("--endpoints", node.client, "--zone", "a")
    caller = programs.caller(file, CHANNEL_OPTIONS=PATIENT)
    assert caller.call() in places
    with caller.busy() as outcomes:
        # Only one server is left at a time, so each must be reached after its restart.
        for last in [*places] * 2:
            if last not in servers:
                start(last)
            others = servers.keys() - {last}
            for name in others:
                programs.unlist(name) if leaving == "deregistered" else set_state(name, "draining")
            count = len(outcomes) + 50
            wait_until(
                lambda last=last, count=count: (
                    len(outcomes) > count and {*outcomes[-50:]} == {last}
                ),
                WAIT_S,
                lambda: outcomes[-1],
            )
            for name in others:
                servers.pop(name).stop(0).wait()
            count = len(outcomes) + 50
            wait_until(lambda count=count: len(outcomes) > count, WAIT_S)
    assert {*outcomes} == places.keys()


@pytest.mark.full
@pytest.mark.parametrize("language", ["python"])
def test_calls_wait_for_a_returning_instance_that_is_slow_to_connect(programs, node):
    pause_s, weights = 0.05, {"a": 1, "b": 2}
    servers = {name: programs.start(sys.executable, instance.__file__, name) for name in weights}
    ports = {name: int(server.stdout.readline()) for name, server in servers.items()}
    programs.list("a", ports["a"])
    caller = programs.caller(bootstrap("--endpoints", programs.slow_relay(node.client, pause_s)))
    caller.reaches("a")
    with caller.busy() as outcomes:
        for new, old in ["ba", "ab"] * 10:
            servers[new].send_signal(signal.SIGSTOP)
            programs.list(new, ports[new], weight=weights[new])
            programs.unlist(old)
            time.sleep(5 * pause_s)
            servers[new].send_signal(signal.SIGCONT)
            wait_until(lambda new=new: outcomes[-50:] == [new] * 50, WAIT_S)
    assert {*outcomes} == weights.keys()


@pytest.mark.parametrize("language", LANGUAGES[:1])
def test_a_new_run_is_called_while_the_dead_one_at_its_address_is_listed(programs, file):
    (port,) = find_free_ports(1)
    server, _ = programs.serve("old", port)
    programs.list("old", port)
    caller = programs.caller(file, CHANNEL_OPTIONS=PATIENT)
    caller.reaches("old")
    server.stop(0).wait()
    # The first call may fail on the old connection. A later one shows that the only attempt to reconnect has failed.
    assert all(outcome.startswith(UNAVAILABLE) for outcome in caller.calls(5))
    programs.serve("new", port)
    programs.list("new", port)
    caller.reaches("new")


def test_a_frozen_instance_is_ejected(programs, file):
    asking = {"xds-ejection": "on"}
    programs.add("a", metadata=asking)
    frozen, caller = programs.add_process("frozen", metadata=asking), programs.caller(file)
    caller.reaches("a", "frozen")
    frozen.send_signal(signal.SIGSTOP)
    began, timeout_s, outcomes = time.monotonic(), 0.2, []

    def ejected():
        outcomes.append(caller.call(timeout_s))
        return outcomes[-20:] == ["a"] * 20

    wait_until(ejected, WAIT_S, poll_s=0)
    print(f"ejected within {time.monotonic() - began:.1f} s")
    # The time is measured in failed calls, because a busy machine makes fewer calls.
    assert 0 < sum(each != "a" for each in outcomes) * timeout_s < 3


def test_an_empty_service_fails_calls_at_once(programs, file, language):
    caller = programs.caller(file)
    if language == "java":
        # Java's first call spends many seconds loading classes, so only the error text shows that the node has
        # answered.
        assert "no instance that this caller may use" in caller.call()
    # Clients wait 15 s for a resource that is missing.
    assert caller.call(14).startswith(UNAVAILABLE)
    for name in ("first", "second"):
        programs.add(name)
        caller.reaches(name)
        programs.unlist(name)
        wait_until(lambda: caller.call().startswith(UNAVAILABLE), WAIT_S)


def test_no_instance_spoils_the_list(programs, file):
    port = programs.add("a")
    programs.list("twin", port)
    programs.list("mapped", port, address="::ffff:127.0.0.1")
    programs.list("named", programs.serve("named")[1], address="localhost")
    caller = programs.caller(file)
    caller.reaches("a")
    programs.add("b")
    caller.reaches("a", "b")


@pytest.mark.full
def test_the_file_for_several_endpoints_works_in_every_language(programs, node):
    programs.add("a")
    programs.caller(bootstrap("--endpoints", f"{node.client},{NOWHERE}")).reaches("a")


def test_changes_arrive_while_each_node_is_killed(language, tmp_path):
    hosts = ("127.0.0.2", "127.0.0.3", "127.0.0.4")
    need_addresses(*hosts)
    with closing(Cluster(tmp_path / "cluster")) as cluster:
        cluster.start(3)
        port = cluster.use_one_port(hosts)
        with (
            connect(cluster.endpoints, timeout_s=WAIT_S) as client,
            Programs(language, client, "payments") as programs,
        ):
            file, variables = bootstrap("--server", f"nodes.test:{port}"), {}
            if language == "go":
                (server,) = file["xds_servers"]
                server["server_uri"] = f"dns://{programs.name_server(*hosts)}/nodes.test:{port}"
            elif language == "java":
                (tmp_path / "hosts").write_text("".join(f"{h} nodes.test\n" for h in hosts))
                variables = {"JAVA_TOOL_OPTIONS": f"-Djdk.net.hosts.file={tmp_path}/hosts"}
            else:
                file = bootstrap("--endpoints", ",".join(cluster.endpoints))
            programs.add("0")
            caller = programs.caller(file, **variables)
            caller.reaches("0")
            for number in (1, 2, 3):
                cluster.kill(number)
                programs.add(str(number))
                programs.unlist(str(number - 1))
                assert caller.reaches(str(number)).keys() <= {str(number - 1), str(number)}
                cluster.restart(number)


@pytest.mark.parametrize("language", LANGUAGES[::2])
def test_a_caller_is_known_by_its_certificate(language, tmp_path, monkeypatch):
    """Only grpcio and grpc-go take certificates from the file."""
    authority = Authority(tmp_path)
    own, admin, shop = (authority.issue(n, "127.0.0.1") for n in ("node", "root", "shop"))
    names = ("TLS_CERT_FILE", "TLS_KEY_FILE", "CERT", "KEY", "TLS_CLIENT_CA_FILE", "CACERT")
    for name, path in zip(names, (*own, *admin, authority.file, authority.file), strict=True):
        monkeypatch.setenv(f"COORDINATOR_{name}", str(path))
    monkeypatch.setenv("COORDINATOR_GRPC_HOST", "front")

    def coordctl(command):
        words = ["--endpoints", cluster.endpoints[0], "--timeout", "60", *command.split()]
        done = CliRunner(catch_exceptions=False).invoke(root, words)
        assert done.exit_code == 0, done.stderr
        return done.stdout

    with closing(Cluster(tmp_path / "cluster")) as cluster:
        cluster.start(1)
        cluster.wait_accounts()
        for command in (
            *("user add root --no-password", "user grant root root", "auth enable"),
            *("user add shop --no-password", "role add shop", "user grant shop shop"),
        ):
            coordctl(command)
        with (
            connect(cluster.endpoints, timeout_s=WAIT_S, tls=Tls.from_environment()) as client,
            Programs(language, client, "payments") as programs,
        ):
            programs.add("a")
            options = "--cert", str(shop[0]), "--key", str(shop[1])
            caller = programs.caller(bootstrap("--endpoints", cluster.endpoints[0], *options))
            refused = caller.call(14)
            print(refused)
            assert refused.startswith(UNAVAILABLE)
            coordctl("role grant shop --discover payments")
            caller.reaches("a")
            assert coordctl("subscribers payments").split()[7:10] == ["shop", "127.0.0.1", "xds"]
            coordctl("role revoke shop --discover payments")
            wait_until(lambda: caller.call().startswith(UNAVAILABLE), WAIT_S)
