import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from coordctl import services
from coordctl.commands import root
from coordctl.services import checks_of, services_in
from coordinator_client import (
    Cause,
    CheckResult,
    Event,
    EventBatch,
    EventType,
    GrpcCheck,
    HttpCheck,
    Instance,
    InstanceState,
    KeyValue,
    TcpCheck,
)
from coordinator_client.errors import NotFound
from coordinator_common.services.service_rules import portable_id
from tests.support.ports import NOWHERE
from tests.unit.cli.conftest import Coordctl

WEB = Instance("web", "w-1", "10.0.0.1", 80, metadata={"b": "2", "a": "1"}, zone="z")


def key_of(instance: Instance) -> bytes:
    return f"/services/{instance.service}/instances/{instance.id}".encode()


def test_failed_services_come_first(coordctl: Coordctl, monkeypatch) -> None:
    dead = {"name": "pay", "time_ms": 1000, "cause": "connection_lost", "failed": 2}
    reply = services.pb.ListDeadServicesResponse(dead=[dead], down=["web"], unavailable=["new"])
    monkeypatch.setattr(services, "ask", lambda *_: reply)
    coordctl.client.answers |= {"services": ("api", "web"), "instances": ()}
    text = "dead since 1970-01-01T00:00:01.000Z: 2 failed, connection-lost"
    lines = [" ".join(line.split()) for line in coordctl.run("services").stdout.splitlines()]
    assert lines[1:] == [f"pay 0 0 {text}", "web 0 0 down", "new 0 0 unavailable", "api 0 0"]
    assert coordctl.json("services")["dead"][0]["cause"] == "connection-lost"
    assert coordctl.json("services")["unavailable"] == ["new"]
    assert text in coordctl.run("services", "Pay", code=3).stderr


def test_it_says_why_the_last_instance_went(live, monkeypatch) -> None:
    def said() -> str:
        return live.run("services", "Pay", code=3).stderr

    monkeypatch.setattr(services, "ask", lambda *_: services.pb.ListDeadServicesResponse())
    client = live.client
    client.register("Pay", "127.0.0.1", 80, id="a").open().close()
    assert "the last one, a, was removed" in (text := said()) and "(session-closed)" in text
    client.compact(client.put("/other", "1").revision)
    client.put("/other", "2")
    assert said() == "coordctl: service Pay has no instances\n"
    with client.register("Pay", "127.0.0.1", 80, id="b"):
        client.register("Pay", "127.0.0.1", 80, id="c").open().close()
        client.deregister("Pay", "b")
    client.put("/other", "3")
    assert "the last one, b, was removed" in (text := said()) and "(deregistered)" in text


def test_checks_of_consuls_clients_have_their_own_names(coordctl: Coordctl) -> None:
    name = portable_id("service:web")
    own = {"checks": {name: {"id": "service:web"}, "disk": {"id": "another"}, "odd": 1}}
    fields = json.loads(WEB.to_json()) | {"interface": "consul", "own": own}
    kv = KeyValue(key_of(WEB), json.dumps(fields).encode(), 5, 5, 1)
    web = replace(WEB, checks=dict.fromkeys((name, "disk"), CheckResult("passing")))
    coordctl.client.answers |= {"instances": (web,), "range_all": [kv]}
    row = coordctl.run("services", "web").stdout.splitlines()[1]
    assert row.split()[-2:] == ["disk=passing", "service:web=passing"]


def test_invalid_definitions_are_reported(coordctl: Coordctl) -> None:
    values = {"w-1": WEB.to_json(), "w-2": b'{"address":"a","port":"80"}', "w-3": b"[", " ": b"{}"}
    place = "/services/web/instances/"
    kvs = [KeyValue(f"{place}{id}".encode(), value, 5, 5, 1) for id, value in values.items()]
    coordctl.client.answers |= {"instances": (WEB,), "range_all": kvs}
    done = coordctl.run("services", "web")
    assert len(done.stdout.splitlines()) == 2
    assert done.stderr.splitlines() == [
        f"coordctl: {place}w-2 is not listed: port '80' is not a whole number",
        f"coordctl: {place}w-3 is not listed: its value is not a JSON object",
        f"coordctl: {place}  is not listed: the id ' ' is not 1 to 128 of A-Z, a-z, 0-9, '.', '_' and '-', "
        "the first neither '.' nor '-'",
    ]


def test_guarded_instances_are_marked(coordctl: Coordctl) -> None:
    kept = replace(WEB, state=InstanceState("critical", "kept", guarded=True))
    coordctl.client.answers["instances"] = (kept,)
    assert "critical,guarded" in coordctl.run("services", "web").stdout
    (shown,) = coordctl.json("services", "web")["instances"]
    assert shown["state"] == {"status": "critical", "note": "kept", "guarded": True}


def test_the_column_of_checks_appears_only_if_there_are_checks(coordctl: Coordctl) -> None:
    checks = {"tcp": CheckResult("critical", "refused"), "http": CheckResult("passing")}
    checked = replace(WEB, id="w-2", zone=None, checks=checks)
    coordctl.client.answers["instances"] = (WEB, checked)
    head, _, row = coordctl.run("services", "web").stdout.splitlines()
    assert head.split()[-1] == "CHECKS" and row.endswith("http=passing tcp=critical")
    shown = coordctl.json("services", "web")["instances"]
    assert [instance["checks"] for instance in shown] == [
        {},
        {
            "http": {"status": "passing", "note": ""},
            "tcp": {"status": "critical", "note": "refused"},
        },
    ]


def test_options_define_checks() -> None:
    pace = {"interval_s": 5.0, "timeout_s": 1.0, "deregister_critical_after_s": 60.0}
    assert checks_of(None, False, None, pace) == {}
    assert checks_of("/health", True, "", pace) == {
        "http": HttpCheck("/health", interval_s=5, timeout_s=1, deregister_critical_after_s=60),
        "tcp": TcpCheck(interval_s=5, timeout_s=1, deregister_critical_after_s=60),
        "grpc": GrpcCheck(service="", interval_s=5, timeout_s=1, deregister_critical_after_s=60),
    }


def test_invalid_checks_are_refused_with_the_field(coordctl: Coordctl) -> None:
    place = ("register", "web", "--address", "127.0.0.1", "--port", "80")
    for options, word in (
        (("--check-http", "health"), "url"),
        (("--check-tcp", "--check-interval", "0"), "interval"),
        (("--check-tcp", "--check-timeout", "nan"), "timeout"),
        (("--check-tcp", "--deregister-after", "-1"), "deregister_critical_after"),
        (("--ttl", "-1"), "--ttl is -1"),
        (("--deregister-after", "60"), "--deregister-after needs a check"),
        (("--register-first",), "--register-first needs a COMMAND"),
    ):
        assert word in coordctl.run(*place, *options, code=2).stderr


@pytest.mark.ci
def test_a_command_starts_while_the_cluster_is_unreachable(
    capfd: pytest.CaptureFixture[str],
) -> None:
    away = ("--endpoints", NOWHERE, "--timeout", "0.3")
    place = ("register", "web", "--address", "127.0.0.1", "--port", "80", *away)
    for options, code, out, expected in (
        ((), 7, "runs\n", "can't register web/"),
        (("--register-first",), 4, "", "Connection refused"),
        (("--id", ".."), 2, "", "instance id '..'"),
        (("--grace", "nan"), 2, "", "--grace is nan"),
        (("--drain", "nan"), 2, "", "drain is nan"),
    ):
        command = (*place, *options, "--", "sh", "-c", "echo runs; exit 7")
        done = CliRunner(catch_exceptions=False).invoke(root, command)
        assert (done.exit_code, capfd.readouterr().out) == (code, out)
        assert done.stderr.startswith("coordctl: ") and expected in done.stderr
    assert not logging.getLogger("coordinator_client").handlers


def test_all_services_are_watched_at_once(coordctl: Coordctl) -> None:
    kv = KeyValue(key_of(WEB), WEB.to_json(), 5, 5, 1)
    strange = KeyValue(b"/services/No Name/x", b"", 5, 5, 1)
    gone = Event(EventType.DELETE, KeyValue(kv.key, b"", 0, 6, 0), cause=Cause.CONNECTION_LOST)
    batches = [EventBatch(5, snapshot=True, kvs=(kv, strange)), EventBatch(6, (gone,))]

    @contextmanager
    def watch(key: str, **options: bool) -> Iterator[Iterator[EventBatch]]:
        assert (key, options) == ("/services/", {"prefix": True, "snapshot": True})
        yield iter(batches)

    coordctl.client.answers["watch"] = watch
    assert coordctl.run("services", "--watch").stdout.splitlines() == [
        "added    web  w-1  10.0.0.1:80  passing",
        "removed  web  w-1  10.0.0.1:80  connection-lost",
    ]
    assert services_in(batches[0]) == {"web", "No Name"}


def test_a_later_snapshot_removes_missing_instances(coordctl: Coordctl) -> None:
    kv = KeyValue(key_of(WEB), WEB.to_json(), 5, 5, 1)
    batches = [EventBatch(5, snapshot=True, kvs=(kv,)), EventBatch(9, snapshot=True)]

    @contextmanager
    def watch(key: str, **options: bool) -> Iterator[Iterator[EventBatch]]:
        yield iter(batches)

    coordctl.client.answers["watch"] = watch
    assert [
        line.split()[0] for line in coordctl.run("services", "--watch").stdout.splitlines()
    ] == [
        "added",
        "removed",
    ]


@pytest.mark.parametrize(
    ("command", "status"),
    [
        (("drain",), "draining"),
        (("drain", "--off"), "passing"),
        (("maintenance",), "maintenance"),
        (("maintenance", "--off"), "passing"),
    ],
)
def test_states(coordctl: Coordctl, monkeypatch, command: tuple[str, ...], status: str) -> None:
    reply = services.registry_pb2.SetStateResponse(state=f"STATE_{status.upper()}", lasting=True)
    monkeypatch.setattr(services, "write_state", write := Mock(return_value=reply))
    done = coordctl.run(*command, "pay", "i-1", "--note", "why")
    assert done.output == f"pay  i-1  {status}\n"
    assert write.call_args.args[1:] == ("pay", "i-1", services.InstanceState(status, "why"))
    assert len(write.call_args.kwargs["ends"]) == ("--off" in command)
    assert coordctl.json(*command, "pay", "i-1") == {
        "service": "pay",
        "id": "i-1",
        "state": {"status": status, "note": ""},
        "lasting": True,
    }


def test_a_maintenance_that_does_not_last_says_so(coordctl: Coordctl, monkeypatch) -> None:
    reply = services.registry_pb2.SetStateResponse()
    monkeypatch.setattr(services, "write_state", Mock(return_value=reply))
    coordctl.client.answers["get"] = None
    assert "ends when the program restarts" in coordctl.run("maintenance", "pay", "i-1").stderr


def test_no_such_instance(coordctl: Coordctl, monkeypatch) -> None:
    error = NotFound("service pay has no instance i-1")
    monkeypatch.setattr(services, "write_state", Mock(side_effect=error))
    done = coordctl.run("drain", "pay", "i-1", code=3)
    assert "no instance i-1" in done.output


def test_deregister(coordctl: Coordctl) -> None:
    coordctl.client.answers["deregister"] = None
    assert coordctl.run("deregister", "pay", "i-1").output == "pay  i-1  deregistered\n"
    assert coordctl.client.calls == [("deregister", ("pay", "i-1"), {})]
    assert coordctl.json("deregister", "pay", "i-1") == {
        "service": "pay",
        "id": "i-1",
        "deregistered": True,
    }
    coordctl.client.answers["deregister"] = NotFound("service pay has no instance i-1")
    assert "no instance i-1" in coordctl.run("deregister", "pay", "i-1", code=3).output


PROXY = Instance("pay", "proxy-10.0.0.9-443", "10.0.0.9", 443, proxy=True)


def test_proxies_are_published_and_shown(coordctl: Coordctl) -> None:
    coordctl.client.answers |= {"set_service_proxies": None, "service_proxies": (PROXY,)}
    done = coordctl.run("proxies", "pay", "10.0.0.9:443")
    assert done.stdout == "pay  proxy-10.0.0.9-443  10.0.0.9:443\n"
    assert "_pay._tcp.instances.coordinator" in done.stderr
    assert coordctl.client.calls == [
        ("set_service_proxies", ("pay", ("10.0.0.9:443",)), {}),
        ("service_proxies", ("pay",), {}),
    ]
    (shown,) = coordctl.json("proxies", "pay")["proxies"]
    assert (shown["address"], shown["port"], shown["proxy"]) == ("10.0.0.9", 443, True)
    assert len(coordctl.client.calls) == 3, "nothing was written"


def test_proxies_are_withdrawn(coordctl: Coordctl) -> None:
    coordctl.client.answers |= {"set_service_proxies": None, "service_proxies": ()}
    assert coordctl.run("proxies", "pay", "--off").output == "pay has no proxies\n"
    assert coordctl.client.calls[0] == ("set_service_proxies", ("pay", ()), {})
    assert "--off" in coordctl.run("proxies", "pay", "10.0.0.9:443", "--off", code=2).output


def test_notes_say_why_instances_are_not_passing(coordctl: Coordctl) -> None:
    checks = {
        "http": CheckResult("critical", "Connection refused"),
        "tcp": CheckResult("passing", "fine"),
    }
    coordctl.client.answers["instances"] = (
        replace(WEB, state=InstanceState("critical", "http: Connection refused"), checks=checks),
        replace(
            WEB, id="w-2", state=InstanceState("draining", "not passing\n\x1b[2J"), checks=checks
        ),
        replace(WEB, id="w-3", state=InstanceState("passing", "back")),
    )
    done = coordctl.run("services", "web")
    assert done.stderr.splitlines() == [
        "coordctl: w-1: check http is critical: Connection refused",
        r"coordctl: w-2: draining: not passing\n\x1b[2J",
        "coordctl: w-2: check http is critical: Connection refused",
    ]
    assert len(done.stdout.splitlines()) == 4 and "refused" not in done.stdout
