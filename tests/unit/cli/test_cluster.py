from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from coordinator_client import Member, SavedSnapshot, errors
from coordinator_client.errors import NotFound, RequestRefused, Unavailable
from tests.unit.cli.conftest import Coordctl

MEMBERS = (
    Member(1, "n1", "p:1", "c:1", True, True),
    Member(2, "n2", "p:2", "c:2", False, False),
    Member(3, "n3", "p:3", "", False, True, voter=False, lag=7),
)


def test_the_secret_of_a_new_member(coordctl: Coordctl) -> None:
    coordctl.client.answers["add_member"] = replace(MEMBERS[2], join_secret="abc")
    _, line = coordctl.run("member", "add", "n3", "p:3").stdout.splitlines()
    assert line == "start its node with --join-secret abc"
    assert coordctl.json("member", "add", "n3", "p:3")["join_secret"] == "abc"


@pytest.mark.parametrize("command", [("members",), ("member", "list")])
def test_members(coordctl: Coordctl, command: tuple[str, ...]) -> None:
    coordctl.client.answers["members"] = MEMBERS
    rows = [row.split() for row in coordctl.run(*command).stdout.splitlines()]
    assert rows[0] == ["NAME", "CLIENT", "PEER", "ROLE", "LAG", "CONNECTED", "ID"]
    assert rows[1:] == [
        ["n1", "c:1", "p:1", "leader", "yes", "1"],
        ["n2", "c:2", "p:2", "voter", "no", "2"],
        ["n3", "p:3", "learner", "7", "yes", "3"],
    ]
    assert coordctl.client.calls == [("members", (), {"lag": True})]
    assert coordctl.json(*command)["members"][2] == {
        "id": "3",
        "name": "n3",
        "peer_address": "p:3",
        "client_address": "",
        "leader": False,
        "connected": True,
        "voter": False,
        "lag": 7,
    }


@pytest.mark.parametrize(
    ("arguments", "method", "asked", "options", "line"),
    [
        (("add", "n3", "p:3"), "add_member", ("n3", "p:3"), {}, "added n3  id 3  peer p:3"),
        (("promote", "n3"), "promote_member", ("n3",), {"wait": False}, "promoted n3  id 3  peer p:3"),
        (("promote", "3", "--wait"), "promote_member", ("3",), {"wait": True}, "promoted n3  id 3  peer p:3"),
        (("update-address", "n3", "p:3"), "update_member_address", ("n3", "p:3"), {}, "updated n3  id 3  peer p:3"),
    ],
)  # fmt: skip
def test_a_change_shows_the_member(
    coordctl: Coordctl,
    arguments: tuple[str, ...],
    method: str,
    asked: tuple[str, ...],
    options: dict[str, bool],
    line: str,
) -> None:
    coordctl.client.answers[method] = MEMBERS[2]
    assert coordctl.run("member", *arguments).stdout == line + "\n"
    assert coordctl.client.calls == [(method, asked, options)]
    assert coordctl.json("member", *arguments)["member"]["id"] == "3"


def test_remove(coordctl: Coordctl) -> None:
    coordctl.client.answers["remove_member"] = None
    assert coordctl.run("member", "remove", "n2").stdout == "removed n2\n"
    assert coordctl.json("member", "remove", "2", "--force") == {"removed": "2"}
    assert coordctl.client.calls == [
        ("remove_member", ("n2",), {"force": False}),
        ("remove_member", ("2",), {"force": True}),
    ]
    coordctl.client.answers["remove_member"] = NotFound("there is no member n9")
    coordctl.client.answers["members"] = Unavailable("no leader")
    assert "there is no member n9\n" in coordctl.run("member", "remove", "n9", code=3).stderr


def test_refusals_are_printed(coordctl: Coordctl) -> None:
    behind = RequestRefused("the learner is 9 entries behind", "LEARNER_BEHIND")
    coordctl.client.answers["promote_member"] = behind
    assert "9 entries behind" in coordctl.run("member", "promote", "n3", code=1).stderr
    coordctl.run("member", "add", "n3", code=2)


def test_move_leader(coordctl: Coordctl) -> None:
    coordctl.client.answers["transfer_leadership"] = "n2"
    assert coordctl.run("move-leader").stdout == "leader n2\n"
    assert coordctl.json("move-leader", "n2") == {"leader_name": "n2"}
    assert [asked for _, asked, _ in coordctl.client.calls] == [(None,), ("n2",)]


SAVED = SavedSnapshot("f", 1, 2, 10, 3, 7, 3 << 20, "ab")


def save(path: str, progress: Callable[[int, int], None]) -> SavedSnapshot:
    progress(1 << 20, 3 << 20)
    progress(3 << 20, 3 << 20)
    return SAVED


def test_progress_goes_to_standard_error_and_the_result_to_output(coordctl: Coordctl) -> None:
    coordctl.client.answers["save_snapshot"] = save
    done = coordctl.run("snapshot", "save", "f")
    assert done.stdout == ("saved f  revision 7  index 10  term 3  3 MiB  blake2b ab\n")
    assert done.stderr.splitlines() == ["1 MiB of 3 MiB, 33 %", "3 MiB of 3 MiB, 100 %"]
    shown: Any = coordctl.json("snapshot", "save", "f")
    assert (shown["path"], shown["revision"], shown["checksum"]) == ("f", 7, "ab")
    assert shown["cluster_id"].isdecimal() and shown["member_id"].isdecimal()


def test_errors_have_a_message_and_an_exit_code(coordctl: Coordctl) -> None:
    answers = coordctl.client.answers
    answers["save_snapshot"] = FileNotFoundError(2, "No such file or directory")
    assert "can't write f: No such" in coordctl.run("snapshot", "save", "f", code=1).stderr
    answers["save_snapshot"] = errors.DeadlineExceeded("it took too long")
    assert "too long" in coordctl.run("snapshot", "save", "f", code=4).stderr


@pytest.mark.parametrize(("given", "address"), [(("n2",), "p:2"), (("2", "q:2"), "q:2")])
def test_replace_removes_and_then_adds(
    coordctl: Coordctl, given: tuple[str, ...], address: str
) -> None:
    coordctl.client.answers |= {"members": MEMBERS, "remove_member": None, "add_member": MEMBERS[1]}
    assert coordctl.run("member", "replace", *given).stdout.startswith("replaced n2")
    changes = [call[:2] for call in coordctl.client.calls[1:]]
    assert changes == [("remove_member", (2,)), ("add_member", ("n2", address))]
    coordctl.client.answers["add_member"] = Unavailable("no leader")
    failed = coordctl.run("member", "replace", *given, code=4)
    assert f"coordctl member add n2 {address}" in failed.stderr


@pytest.mark.parametrize(
    ("given", "code"), [("n1", 1), ("n9", 3), ("n2 q", 2), ("n2 q:1,q:2", 2), ("n2 p:1", 2)]
)
def test_a_refused_replacement_removes_nothing(coordctl: Coordctl, given: str, code: int) -> None:
    coordctl.client.answers["members"] = MEMBERS
    coordctl.run("member", "replace", *given.split(), code=code)
    assert [call[0] for call in coordctl.client.calls] == ["members"]


@pytest.mark.parametrize("error", [Unavailable, errors.DeadlineExceeded])
def test_replace_says_that_it_needs_a_majority(coordctl: Coordctl, error: type[Exception]) -> None:
    coordctl.client.answers["members"] = error("no leader")
    said = coordctl.run("member", "replace", "n2", code=4).stderr
    assert "needs a majority" in said and "coordinator inspect" in said
    assert coordctl.client.calls == [("members", (), {"linearizable": True})]
