"""Tests what root and other users can read about users, sessions, locks and the audit log."""

import pytest

from coordinator.gateways.rest import users
from coordinator.state.model import Access
from tests.unit.gateways.rest.users import WEB, Users
from tests.unit.gateways.rest.users import team as team

pytestmark = pytest.mark.ci


async def test_nothing_without_a_log_in(team: Users) -> None:
    for path in (
        "/users",
        "/roles",
        "/explain?user=&access=read",
        "/audit",
        "/locks",
        "/sessions/1",
        "/services/web/1",
    ):
        assert (await team.rest.get(path)).status == 401, path


async def test_users_and_roles(team: Users, monkeypatch) -> None:
    monkeypatch.setattr(users, "BATCH", 1)
    page = await team.get("root", "/users?search=O&limit=1")
    last = await team.get("root", f"/users?search=O&limit=1&next={page['next']}")
    assert [each["name"] for each in page["users"]] == ["bob"]
    assert last == {
        "users": [
            {
                "name": "root",
                "roles": ["root"],
                "has_password": True,
                "signed_on": False,
                "tokens": [],
            }
        ]
    }
    assert [each["name"] for each in (await team.get("bob", "/users"))["users"]] == ["bob"]
    await team.grant("bob", b"/c\xff", None, Access.READ)
    await team.grant("bob", b"/d", b"/f", Access.WRITE)
    await team.grant("bob", b"/x", b"", Access.WRITE)
    (role,) = (await team.get("bob", "/roles"))["roles"]
    assert [{"access": each["access"], **each["keys"]} for each in role["permissions"]] == [
        {"access": "read-write", "kind": "prefix", "key": "/b/"},
        {"access": "read", "kind": "key", "key": "/c\\xff"},
        {"access": "write", "kind": "range", "key": "/d", "end": "/f"},
        {"access": "write", "kind": "range", "key": "/x"},
    ]
    assert role in (await team.get("root", "/roles"))["roles"]


@pytest.mark.parametrize("user", ["root", "ann", "bob"])
async def test_the_answer_is_what_the_node_does(team: Users, user: str) -> None:
    for question, request in (
        ("access=write&key=/a/1", ("/keys/a/1", "PUT", b"")),
        ("access=read&prefix=/b/", ("/range?prefix=/b/",)),
        ("access=read&service=Web", ("/services/web/1",)),
        ("access=read", ("/range",)),
    ):
        for asker in ("root", user):
            verdict = await team.get(asker, f"/explain?user={user}&{question}")
            assert verdict["allowed"] == ((await team.ask(user, *request)).status != 403)
    assert (await team.ask("eve", f"/explain?user={user}&access=read")).status == 403


async def test_audit_log(team: Users) -> None:
    assert (await team.ask("ann", "/audit")).status == 403
    for user in ("ann", "bob"):
        await team.ask(user, "/keys/secret%FF")
    page = await team.get("root", "/audit?limit=2")
    found = [(each["user"], each["action"], each["keys"]["key"]) for each in page["entries"]]
    assert found == [("bob", "read", "/secret\\xff"), ("ann", "read", "/secret\\xff")]
    (oldest,) = (await team.get("root", f"/audit?next={page['next']}"))["entries"]
    assert (oldest["event"], oldest["action"]) == ("denied", "administer")
    for query, count in (("user=ann", 2), ("prefix=/sec", 2), ("event=login", 0), ("next=x", 0)):
        assert len((await team.get("root", f"/audit?{query}"))["entries"]) == count


async def test_sessions_and_locks_of_others(team: Users) -> None:
    await team.grant("ann", b"/locks/open/", b"/locks/open0", Access.READ)
    await team.grant("ann", b"/locks/hidden/write-2", None, Access.READ)
    id = await team.session("root", "/a/1", "/locks/hidden/write-2", "/locks/open/write-1", "/z")
    assert (await team.get("root", f"/sessions/{id}"))["user"] == "root"
    found = await team.get("ann", f"/sessions/{id}")
    assert (found["keys"], len(found["owned"]), found["may_close"]) == (3, 3, False)
    found = await team.get("eve", f"/sessions/{id}")
    assert not {"user", "first_key"} & found.keys() and found["owned"] == []
    assert (await team.get("ann", "/sessions"))["sessions"] == []
    for path in ("/locks", f"/locks?session={id}"):
        assert [each["name"] for each in (await team.get("ann", path))["locks"]] == ["open"]
    # Listing does not count as a denied attempt, so the audit log stays empty.
    assert (await team.get("root", "/audit"))["entries"] == []
    other = await team.session("root", "/a/2")
    for session, may in ((id, False), (other, True)):
        assert (await team.get("ann", f"/sessions/{session}"))["may_close"] == may
        assert (await team.ask("ann", f"/sessions/{session}", "DELETE")).status == (
            200 if may else 403
        )


async def test_what_a_user_may_do_with_an_instance(team: Users) -> None:
    await team.grant("bob", b"/services/web/", b"/services/web0", Access.READ_WRITE)
    await team.session("root", "/services/web/instances/alone")
    await team.session("root", "/services/web/instances/shared", "/z")
    await team.ask("root", "/services/db/1", "PUT", WEB)
    await team.ask("root", "/services/db/1", "DELETE")
    assert (await team.get("bob", "/services"))["emptied"] == []
    assert (await team.ask("bob", "/services/db/1")).status == 403
    offered = []
    for user in ("ann", "bob"):
        for each in (await team.get(user, "/services/web?overview=true"))["instances"]:
            path = f"/services/web/{each['id']}"
            drained = await team.ask(user, f"{path}/state", "POST", {"state": "draining"})
            removed = await team.ask(user, path, "DELETE")
            offered.append((each["may_set_state"], each["may_remove"]))
            assert offered[-1] == (drained.status == 200, removed.status == 200)
    assert offered == [(False, False), (False, False), (True, True), (False, True)]
