"""`coordinator regain-root` and the node that answers it."""

import asyncio
import os
import time
from pathlib import Path

import pytest

from coordinator.errors import NotYet
from coordinator.server import regain_root
from coordinator.server.regain_root import REQUEST, Request, take
from coordinator.tools.recovery import regain_root as command
from tests.unit.server.hosting import running


@pytest.mark.ci
async def test_only_a_request_that_has_not_expired_counts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(regain_root, "CHECK_S", 0.01)
    async with running(tmp_path) as toy:
        await toy.use_accounts()
        accounts, replies = toy.server.node.state.accounts, []
        for left_s in (-1, 600):
            request = Request(str(left_s), "ann", "a new hash", time.time() + left_s)
            reply = await asyncio.to_thread(command._ask, toy.data, request)
            changed = accounts.user("ann").password_hash == "a new hash"
            replies.append((reply.error, changed, accounts.rights("ann").root))
        assert replies == [("the request has expired", False, False), ("", True, True)]
        assert not list(toy.data.glob("*regain*"))
    assert (toy.data / "audit.log").read_text().count("regain root") == 2


def test_a_request_that_no_node_takes_is_withdrawn(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(command, "TAKE_S", 0)
    with pytest.raises(NotYet, match="nothing was changed"):
        command._ask(tmp_path, Request("1", "root", "hash", time.time() + 600))
    assert not list(tmp_path.iterdir())


def test_links_and_the_files_of_other_users_are_no_requests(tmp_path: Path) -> None:
    file = tmp_path / REQUEST
    (tmp_path / "other").write_text("{}")
    file.symlink_to(tmp_path / "other")
    assert take(file) is None
    (tmp_path / "other").replace(file)
    if os.geteuid() == 0:
        os.chown(file, 12345, -1)
        assert take(file) is None
        file.write_text("{}")
    assert take(file) == b"{}" and not file.exists()
