"""The schemes of ACLs, and the users of the cluster."""

import base64
import hashlib

import argon2
import pytest
from puresasl.client import SASLClient

from coordinator.access.login_queue import LoginQueue
from coordinator.gateways.zookeeper.identities import IDENTITIES_MAX, subject_of
from coordinator.gateways.zookeeper.protocol import IMPORT_SCHEME, Error, Op
from coordinator.state.commands import (
    AddRole,
    AddUser,
    EnableAuth,
    GrantPermission,
    GrantRole,
    RevokePermission,
)
from coordinator.state.model import Access, Permission
from tests.unit.gateways.zookeeper.conftest import serving
from tests.zookeeper.messages import auth, create, delete, fields, read, set_data, set_watches

pytestmark = pytest.mark.ci

GET = read(Op.GET_DATA, b"/a")
ANN = auth(b"digest", b"ann:secret")


async def enable_users(members) -> None:
    """Ann may use /a and what is below it."""
    hashed = argon2.PasswordHasher(time_cost=1, memory_cost=8, parallelism=1).hash("secret")
    await members.change(
        AddUser("root", hashed),
        AddRole("root"),
        GrantRole("root", "root"),
        AddUser("ann", hashed),
        AddRole("team"),
        GrantRole("ann", "team"),
        GrantPermission("team", Permission(b"/zk/a", b"/zk/a0", Access.READ_WRITE)),
        EnableAuth(b"s" * 32),
    )


async def sasl_error(talk, user: str, password: str) -> int:
    client = SASLClient("zk-sasl-md5", "zookeeper", "DIGEST-MD5", username=user, password=password)
    challenge = (await talk.ask((Op.SASL, fields(None)))).data
    reply = await talk.ask((Op.SASL, fields(client.process(challenge))))
    if not reply.error:
        client.process(reply.data)
        assert client.complete
    return reply.error


@pytest.fixture
def jaas(tmp_path) -> str:
    file = tmp_path / "jaas.conf"
    file.write_text(
        'Client { a.Module required user_eve="secret"; };\r\n'
        'Server {\r\n a.Module required // user_old="x"\n user_ann="secret" /* user_bob="x" */'
        ' user_bob = "a\\"//b";\n};',
        encoding="utf-8-sig",
    )
    return str(file)


def test_subjects_are_written_as_java_does():
    names = [("countryName", "DE"), ("organizationName", "A, B"), ("commonName", "ann")]
    subject = [(name,) for name in [*names, ("emailAddress", "a@b")]]
    expected = "1.2.840.113549.1.9.1=#1603614062,CN=ann,O=A\\, B,C=DE"
    assert subject_of({"subject": subject}) == expected


async def test_digests_and_addresses(members):
    talk, other = await members.connect(), await members.connect()
    await other.do((Op.ADD_WATCH, fields(b"/", 1)))
    await talk.do(ANN, auth(b"ip", b""), create(b"/a", acl=[(31, b"auth", b"")]), GET)
    digest = b"ann:" + base64.b64encode(hashlib.sha1(b"ann:secret").digest())
    acl = await talk.ask((Op.GET_ACL, fields(b"/a")))
    assert acl.body.startswith(fields([(31, b"digest", digest)]))
    who = await talk.ask((Op.WHO_AM_I, b""))
    assert who.body == fields([(b"ip", b"127.0.0.1"), (b"digest", b"ann")])
    assert await other.events() == []
    await other.do(auth(b"digest", b"ann:wrong"))
    assert (await other.ask(GET)).error == Error.NO_AUTH
    for path, network, error in [(b"/b", b"127.0.0.0/8", 0), (b"/c", b"10.0.0.0/8", Error.NO_AUTH)]:
        await talk.do(create(path, acl=[(31, b"ip", network)]))
        assert (await talk.ask(set_data(path, b""))).error == error


@pytest.mark.parametrize(
    "bodies",
    [
        [auth(b"unknown", b"")],
        [auth(b"sasl", b"ann")],
        [auth(b"x509", b"CN=ann")],
        [(Op.SASL, fields(b""))],
        [auth(b"digest", b"x" * 300)],
        [auth(b"digest", b"%d:" % number) for number in range(IDENTITIES_MAX)],
    ],
)
async def test_a_failed_authentication_ends_the_connection(members, bodies):
    talk = await members.connect()
    await talk.do(*bodies[:-1])
    assert (await talk.ask(bodies[-1])).error == Error.AUTH_FAILED
    assert await talk.read() is None


async def test_sasl(jaas):
    async with serving(zookeeper_sasl_file=jaas) as members:
        for user, password in [("ann", "wrong"), ("eve", "secret")]:
            assert await sasl_error(await members.connect(), user, password) == Error.AUTH_FAILED
        talk = await members.connect()
        assert await sasl_error(talk, "ann", "secret") == 0
        await talk.do(create(b"/a", acl=[(1, b"sasl", b"ann")]), GET)
        assert (await (await members.connect()).ask(GET)).error == Error.NO_AUTH

        await enable_users(members)
        assert await sasl_error(await members.connect(), "bob", 'a"//b') == Error.AUTH_FAILED
        talk = await members.connect()
        assert await sasl_error(talk, "ann", "secret") == 0
        await talk.do(GET)


async def test_strangers_get_nothing_and_leave_nothing_in_the_log(members):
    await enable_users(members)
    entries, talk = len(members.bus.log), await members.connect()
    for body in (GET, create(b"/a"), (Op.ADD_WATCH, fields(b"/", 1)), (Op.SYNC, fields(b"/"))):
        assert (await talk.ask(body)).error == Error.NO_AUTH
    assert (await talk.ask(auth(b"digest", b"ann:wrong"))).error == Error.AUTH_FAILED
    assert await (await members.connect()).ask(create(b"/a", b"x" * 10_000)) is None
    assert len(members.bus.log) == entries
    assert "not executed" in await members.word("cons")
    assert "127.0.0.1" not in await members.word("stat")


async def test_after_a_restore_the_password_of_a_session_ends_it_without_a_login(members):
    await enable_users(members)
    talk = await members.connect()
    await talk.do(ANN, create(b"/a", flags=1))
    await members.bus.restore()
    refused = await members.connect(1, talk)
    assert refused.greeting and refused.timeout_ms == 0
    assert members.bus.nodes[1].state.get(b"/zk/a") is None


async def test_both_the_users_rights_and_acls_apply(members):
    await enable_users(members)
    ann, root = await members.connect(1), await members.connect()
    await root.do(auth(b"digest", b"root:secret"))
    await ann.do(ANN, create(b"/a", b"x" * 10_000), create(b"/a/mine", flags=1))
    assert members.bus.nodes[0].state.session(ann.session).author == "ann"
    await ann.do((Op.ADD_WATCH, fields(b"/", 1)))
    closed = [(31, b"digest", b"other:x")]
    await root.do(create(b"/b"), create(b"/a/closed", acl=closed), create(b"/a/open"))
    await root.do(read(Op.GET_DATA, b"/a/closed"))
    assert await ann.events() == [(1, b"/a/open")]
    for path in (b"/b", b"/a/closed"):
        for body in (read(Op.GET_DATA, path), set_data(path, b"")):
            assert (await ann.ask(body)).error == Error.NO_AUTH

    moved = await members.connect(0, ann)
    assert (await moved.ask(GET)).error == Error.NO_AUTH
    await moved.do(ANN, set_data(b"/a/mine", b""), read(Op.GET_DATA, b"/a", watch=True))
    await members.change(RevokePermission("team", b"/zk/a", b"/zk/a0"))
    await root.do(set_data(b"/a", b""))
    assert await moved.events() == []


async def test_turning_authentication_on_makes_clients_log_in(members):
    prepared, stranger = await members.connect(), await members.connect()
    await prepared.do(ANN, create(b"/a"))
    await stranger.do(read(Op.GET_DATA, b"/a", watch=True))
    await enable_users(members)
    assert await prepared.read() is None
    await (await members.connect(1, prepared)).do(ANN, set_data(b"/a", b""))
    assert (await stranger.ask(GET)).error == Error.NO_AUTH


@pytest.mark.parametrize(
    "before", [[], [auth(b"digest", b"root:secret")]], ids=["stranger", "user"]
)
async def test_sasl_tries_passwords_only_through_the_queue_of_log_ins(jaas, monkeypatch, before):
    async with serving(zookeeper_sasl_file=jaas) as members:
        await enable_users(members)
        talks = [await members.connect() for _ in range(2)]
        for talk in talks:
            await talk.do(*before)
        queued, run = [], LoginQueue.run
        monkeypatch.setattr(LoginQueue, "run", lambda *all: queued.append(all[2]) or run(*all))
        assert await sasl_error(talks[0], "ann", "wrong") == Error.AUTH_FAILED
        assert await sasl_error(talks[1], "ann", "secret") == 0
        assert queued == ["ann", "ann"]


async def test_an_import_without_a_user_passes_no_acl_once_authentication_is_on():
    async with serving(zookeeper_import=True) as members:
        talk = await members.connect()
        await talk.do(auth(IMPORT_SCHEME.encode(), b""))
        await talk.do(create(b"/a", acl=[(31, b"digest", b"other:x")]), GET)
        await enable_users(members)
        await talk.do(ANN)
        assert (await talk.ask(GET)).error == Error.NO_AUTH


async def test_a_stranger_who_restores_watches_is_disconnected(members):
    await enable_users(members)
    assert await (await members.connect()).ask(set_watches(0, exists=[b"/a"])) is None


def container(path: bytes, data=b"", flags=4, **options):
    return Op.CREATE_CONTAINER, create(path, data, flags, **options)[1]


async def reader_of_services(members):
    """Returns the connections of Ann, who may read the paths that begin with /s up to /services/x, and of root."""
    await enable_users(members)
    readable = Permission(b"/zk/s", b"/zk/services/x", Access.READ)
    await members.change(GrantPermission("team", readable))
    ann, root = await members.connect(1), await members.connect()
    await ann.do(ANN)
    await root.do(auth(b"digest", b"root:secret"))
    return ann, root


async def test_a_reader_gets_the_container_of_a_service_and_nothing_else(members):
    ann, root = await reader_of_services(members)
    await ann.do(create(b"/a"), container(b"/services"), container(b"/services/web"), GET)
    await ann.do(set_data(b"/a", b"1"), read(Op.GET_CHILDREN, b"/services/web", True))
    assert (await ann.ask(container(b"/services/web"))).error == Error.NODE_EXISTS
    for refused in (
        container(b"/serv"),
        container(b"/services/x"),
        container(b"/services/web/instance"),
        container(b"/services/" + b"a" * 256),
        container(b"/services/a", b"data"),
        container(b"/services/a", flags=1),
        container(b"/services/a", acl=[(1, b"world", b"anyone")]),
        create(b"/services/a"),
        set_data(b"/services/web", b""),
    ):
        assert (await ann.ask(refused)).error == Error.NO_AUTH, refused
    await root.do(create(b"/services/web/instance"))
    assert [event.path for event in await ann.events()] == [b"/services/web"]


async def test_an_acl_keeps_a_reader_from_adding_services(members):
    ann, root = await reader_of_services(members)
    await root.do(create(b"/services", acl=[(1, b"world", b"anyone")]))
    assert (await ann.ask(container(b"/services/web"))).error == Error.NO_AUTH


async def test_only_readers_are_limited_in_the_number_of_services(members, monkeypatch):
    monkeypatch.setattr("coordinator.gateways.zookeeper.service_parents.SERVICES_MAX", 1)
    ann, root = await reader_of_services(members)
    await ann.do(container(b"/services"), container(b"/services/a"))
    assert (await ann.ask(container(b"/services/b"))).error == Error.QUOTA_EXCEEDED
    await root.do(container(b"/services/c"), delete(b"/services/c"), delete(b"/services/a"))
    await ann.do(container(b"/services/b"))
