"""Instances that register below a prefix with a layout are in the catalog."""

import contextlib
import json
from collections.abc import AsyncIterator
from itertools import count

import pytest

from coordinator.access.user_node import UserNode
from coordinator.catalog.instances import parse_object
from coordinator.catalog.writing import mirror, registration
from coordinator.errors import RequestError
from coordinator.gateways.etcd.layouts import LAYOUTS, registration_of
from coordinator.gateways.etcd.registries import Registries
from coordinator.state import commands as c
from coordinator.state.model import SYSTEM, Access, Cause, Permission
from coordinator.state.results import Failure
from coordinator.state.view import with_prefix
from tests.support.bus import Bus
from tests.support.guarding import expire_under_guard
from tests.support.hosting import Hosted, trial
from tests.support.waiting import soon, until
from tests.unit.gateways.etcd.registrations import KRATOS, MICRO

ENTRY, KEY, ADDRESS = b"/system/registries/rpc", b"rpc/pay/1", "10.0.0.7:80"


def entry(layout: str = "address", prefix: str = "rpc/") -> bytes:
    return json.dumps({"layout": layout, "prefix": prefix}).encode()


def setup_mirror(host) -> None:
    registries = Registries(host)
    host.task("registries", registries.run, leader_only=True)
    host.measures.skipped_keys = registries.skipped


class Place:
    """Two members, of which the first leads."""

    def __init__(self, bus: Bus) -> None:
        self.bus, self.node, self._numbers = bus, bus.nodes[0], count(1)

    async def do(self, *commands) -> None:
        for command in commands:
            assert not isinstance((await self.node.propose(command, soon())).result, Failure)

    async def put(self, key: bytes, value: bytes | str, session: int = 0, author="") -> None:
        if session and self.node.state.session(session) is None:
            await self.do(c.SessionOpen(session, 60_000))
        value = value if isinstance(value, bytes) else value.encode()
        await self.do(c.Write(c.Put(key, value, session), author=author))

    async def delete(self, key: bytes) -> None:
        await self.do(c.Write(c.DeleteRange(c.Selector(key))))

    def keys(self, below: str):
        return self.node.state.range(c.Range(with_prefix(f"/services/{below}".encode()))).kvs

    def listed(self, service: str = "pay") -> list[tuple[int, int, str]]:
        """Returns port, session and status of each instance."""
        pairs = zip(
            self.keys(f"{service}/instances/"), self.keys(f"{service}/state/"), strict=False
        )
        return [
            (parse_object(kv.value)["port"], kv.session, parse_object(state.value)["state"])
            for kv, state in pairs
        ]

    async def lists(self, *instances: tuple[int, int, str]) -> None:
        await until(lambda: self.listed() == list(instances))

    async def followed(self) -> None:
        """Waits until the task has looked at all earlier changes."""
        for _ in range(2):
            service = f"other{next(self._numbers)}"
            await self.put(f"rpc/{service}/1".encode(), ADDRESS)
            await until(lambda service=service: self.listed(service))

    async def set_state(self, status: str) -> None:
        await registration.set_state(self.node, "pay", ADDRESS, status, "", soon())

    def skipped(self) -> dict[str, str]:
        return {each.key: each.reason for each in self.node.measures.skipped_keys()}


@pytest.fixture
async def place() -> AsyncIterator[Place]:
    async with Bus("ab") as bus, contextlib.AsyncExitStack() as stack:
        for node in bus.nodes:
            await stack.enter_async_context(Hosted(node, trial(setup_mirror)))
        place = Place(bus)
        await place.put(ENTRY, entry())
        yield place


async def test_an_instance_follows_its_key_and_ends_with_its_lease(place) -> None:
    await place.put(KEY, ADDRESS, 1)
    await place.lists((80, 1, "passing"))
    await place.put(KEY, "10.0.0.7:81", 1)
    await place.lists((81, 1, "passing"))
    await place.delete(KEY)
    await until(lambda: not place.keys("pay/"))
    await place.put(KEY, ADDRESS, 1)
    await place.lists((80, 1, "passing"))
    await place.do(c.SessionClose(1))
    assert not place.keys("pay/")


async def test_copies_come_and_go_with_their_entry(place) -> None:
    for number in 1, 2, 3:
        await place.put(b"rpc/pay/%d" % number, f"10.0.0.7:{number}", number)
    await until(lambda: len(place.listed()) == 3)
    await expire_under_guard(place.node, "pay", "10.0.0.7:2")
    await registration.deregister(place.node, "pay", "10.0.0.7:3", soon())
    await place.followed()
    assert (len(place.keys("pay/instances/")), len(place.keys("pay/state/"))) == (2, 3)
    await place.delete(ENTRY)
    await until(lambda: not place.keys(""))
    await place.put(ENTRY, entry(prefix="rpc/pay/"))
    await until(lambda: (1, 1, "passing") in place.listed())


async def test_a_new_leader_removes_what_an_earlier_one_has_left(place) -> None:
    for id, own in ("a", "rpc/pay/gone"), ("b", "elsewhere/1"):
        left = registration.Registration(
            service="pay", id=id, address="h", port=1, interface="etcd", own=own
        )
        await registration.register(place.node, left, soon())
    place.bus.elect(2)
    await until(lambda: not place.keys("pay/"))


@pytest.mark.parametrize(("status", "then"), [("draining", "passing"), ("maintenance",) * 2])
@pytest.mark.parametrize("end", ["expiry", "guard", "none"])
async def test_a_new_lease_ends_a_drain_but_no_maintenance(place, end, status, then) -> None:
    await place.put(KEY, ADDRESS, 1)
    await place.lists((80, 1, "passing"))
    await place.set_state(status)
    await place.put(KEY, f"grpc://{ADDRESS}", 1)
    await place.followed()
    assert place.listed() == [(80, 1, status)]
    if end == "expiry":
        await place.do(c.SessionExpire(place.node.term, (1,), Cause.SESSION_EXPIRED))
    elif end == "guard":
        await expire_under_guard(place.node, "pay", ADDRESS)
    await place.put(b"rpc/pay/2", ADDRESS, 2)
    await place.lists((80, 2, then))


async def test_an_older_key_with_the_same_id_waits_for_the_newer(place) -> None:
    for session in 1, 2:
        await place.put(b"rpc/pay/%d" % session, ADDRESS, session)
    await place.followed()
    assert place.listed() == [(80, 2, "passing")]
    await place.delete(b"rpc/pay/2")
    await place.lists((80, 1, "passing"))


async def test_an_unreadable_value_is_named_and_leaves_no_outdated_copy(place) -> None:
    await place.put(KEY, ADDRESS)
    await place.lists((80, 0, "passing"))
    for value, why in (b"x", "neither"), (b"\xff", "UTF-8"), (b"0.0.0.0:1", "all interfaces"):
        await place.put(KEY, value)
        await until(lambda why=why: why in place.skipped().get(KEY.decode(), ""))
        await place.lists()
    await place.delete(KEY)
    await until(lambda: not place.skipped())


async def test_bad_entries_are_named_and_disturb_no_other(place) -> None:
    bad = {
        b"kratos": "must be like",
        entry("eureka", "a/"): "none of address, endpoints, kratos, micro",
        entry(prefix=""): "end with /",
        entry(prefix="/"): "overlaps /services/",
        entry(prefix="/system/x/"): "overlaps /system/",
        entry(prefix="rpc/pay/"): "overlaps that of /system/registries/rpc",
        b" " * 2000: "larger",
    }
    for number, value in enumerate(bad):
        await place.put(b"/system/registries/%d" % number, value)
    await until(lambda: len(place.skipped()) == len(bad))
    assert all(map(str.__contains__, place.skipped().values(), bad.values(), strict=True))
    await place.followed()


async def test_the_author_needs_the_right_to_register_and_only_root_names_prefixes(
    place, monkeypatch
) -> None:
    def grant(low: bytes):
        return c.GrantPermission("team", Permission(low, low[:-1] + b"0", Access.READ_WRITE))

    monkeypatch.setattr(mirror, "REFUSED_RETRY_S", 0.01)
    changes = [c.AddUser("root"), c.GrantRole("root", "root"), c.EnableAuth(b"s" * 32)]
    changes += [c.AddUser("ann"), c.AddRole("team"), c.GrantRole("ann", "team")]
    changes += [grant(b"rpc/"), grant(b"/system/")]
    await place.do(*(c.ChangeAccounts(each, SYSTEM) for each in changes))
    with pytest.raises(RequestError, match="root"):
        await UserNode(place.node, "ann").propose(c.Write(c.Put(ENTRY, entry())), soon())
    await place.put(KEY, ADDRESS, author="ann")
    await until(lambda: "may not register" in place.skipped().get(KEY.decode(), ""))
    assert not place.listed()
    await place.do(c.ChangeAccounts(grant(b"/services/pay/"), SYSTEM))
    await place.lists((80, 0, "passing"))
    assert place.keys("pay/")[0].stamp.author == "ann" and not place.skipped()


@pytest.mark.parametrize(
    ("prefix", "rest", "names"),
    [
        ("pay.rpc/", "7", ("pay.rpc", "7")),
        ("/a/pay/", "http://h:1/x", ("pay", "http://h:1/x")),
        ("/a/", "pay/http://h:1", ("pay", "http://h:1")),
        ("/a/", "eu/pay/7", ("eu-pay", "7")),
    ],
)
def test_a_key_names_service_and_id(prefix, rest, names) -> None:
    found = registration_of("endpoints", prefix, rest, b'{"Addr": "h:1"}')
    assert (found.service, found.id) == names


@pytest.mark.parametrize(
    ("layout", "value", "fields"),
    [
        ("address", "[::1]:1", {"id": "[::1]:1", "address": "::1", "ports": {}}),
        ("address", "https://h/path", {"id": "h:443", "ports": {"https": (443, "")}}),
        ("endpoints", '{"Op":0,"Addr":"h:1","Metadata":null}', {"address": "h", "port": 1}),
        ("endpoints", '{"Addr":"h:1","Metadata":{"weight":3,"x":[]}}', {"weight": 3}),
        ("kratos", KRATOS, {"port": 1, "ports": {"grpc": (1, ""), "https": (2, "")}}),
        ("kratos", KRATOS, {"version": "v2", "zone": "eu"}),
        ("kratos", KRATOS, {"weight": 100}),
        *(
            ("kratos", KRATOS.replace('"zone":"eu"', f'"weight":"{text}"'), {"weight": weight})
            for text, weight in {"+10": 10, "0": 0, "-1": 0, "100000": 65_535, "1.5": 100}.items()
        ),
        ("kratos", KRATOS.replace("v2", "2+b"), {"metadata": {"version": "2+b", "zone": "eu"}}),
        ("micro", MICRO.replace("v2", "2+b"), {"version": "2_b", "weight": None}),
        ("micro", MICRO, {"address": "h", "port": 1, "version": "v2", "zone": "eu"}),
    ],
)
def test_the_fields_of_each_layout(layout, value, fields) -> None:
    found = registration_of(layout, "pay/", "1", value.encode())
    assert {name: getattr(found, name) for name in fields} == fields


async def test_a_copy_of_an_earlier_release_gets_its_weight_and_version(place) -> None:
    key, value = b"kratos/pay/1", KRATOS.replace("v2", "2+b")
    await place.put(b"/system/registries/kratos", entry("kratos", "kratos/"))
    await place.put(key, value, 1)
    await place.lists((1, 1, "passing"))
    (copy,) = place.keys("pay/instances/")
    fields = parse_object(copy.value) | {"weight": 100, "version": "2_b"}
    await registration.set_state(place.node, "pay", "1", "maintenance", "", soon())
    for missing in "weight", "version":
        await place.put(copy.key, json.dumps({k: fields[k] for k in fields.keys() - {missing}}), 1)
        await until(lambda: fields.items() <= parse_object(place.keys("pay/")[0].value).items())
    assert place.listed() == [(1, 1, "maintenance")]
    await place.put(key, value, 2)
    await place.lists((1, 2, "maintenance"))


@pytest.mark.parametrize("layout", LAYOUTS)
def test_other_values_are_refused(layout) -> None:
    values = [b"", b"{}", b"null", b"h", b"h:0", b"h:99999", b"h:1/x", b"h:1\n", b"::1:80", b"\xff"]
    values += [b"unix:///run/x", b'{"Op":1,"Addr":"h:1"}', b'{"endpoints":[],"nodes":[]}']
    for value in *values, b'{"Metadata":' + b"[" * 200_000, b" " * 300_000:
        with pytest.raises(ValueError, match=r"."):
            registration_of(layout, "pay/", "1", value)
