"""Clients with user accounts continue while nodes fail and accounts change."""

import pytest
from click.testing import CliRunner

from coordctl.commands import root as coordctl
from coordctl.permissions import needed_for
from coordinator.tools.localcluster.layout import ClusterError, plan_next_node
from coordinator_client import PermissionDenied, connect
from coordinator_common import purposes
from tests.cluster.harness import Cluster
from tests.support.waiting import wait_until

WAIT_S = 20


def test_a_user_keeps_its_sessions_and_rights_when_the_leader_dies(cluster: Cluster) -> None:
    addresses = cluster.endpoints
    cluster.wait_accounts()
    with connect(addresses, user="root", password="top", timeout_s=WAIT_S) as root:
        for name in ("root", "ann", "bob"):
            root.add_user(name, "top")
        root.grant_role("root", "root")
        root.add_role("shop")
        for granted in (
            *needed_for(purposes.REGISTER, "web"),
            *needed_for(purposes.DISCOVER, "web"),
        ):
            root.grant_permission("shop", granted.access, granted.key, range_end=granted.range_end)
        for prefix in ("/locks/", "/a/"):
            root.grant_permission("shop", "read-write", prefix, prefix=True)
        root.grant_role("ann", "shop")
        root.enable_auth()
        with (
            connect(addresses, user="ann", password="top", timeout_s=WAIT_S) as ann,
            ann.register("web", "10.0.0.1", 80, id="w-1") as registration,
            ann.lock("report") as lock,
            ann.watch("/a/", prefix=True) as changes,
            ann.discover("web") as view,
        ):
            leader = cluster.leader()
            cluster.kill(leader)
            root.change_password("bob", "new")
            ann.put("/a/1", "x")
            (event,) = changes.next(WAIT_S).events
            assert (event.key, event.author) == (b"/a/1", "ann")
            assert lock.held and lock.guarded_put("/a/2")
            assert registration.registered and [one.id for one in view.instances()] == ["w-1"]
            root.revoke_permission("shop", "/a/", prefix=True)
            with pytest.raises(PermissionDenied):
                while changes.next(WAIT_S):
                    pass
            assert registration.registered and lock.held
            cluster.restart(leader)
        # Turn authentication off, because the fixture compares the nodes' states, which would require the role root.
        root.disable_auth()


@pytest.mark.ci
def test_a_node_joins_with_its_secret(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster.wait_accounts()
    spare = plan_next_node(cluster.path, cluster.nodes)
    with connect(cluster.endpoints, user="root", password="top", timeout_s=WAIT_S) as root:
        root.add_user("root", "top")
        root.grant_role("root", "root")
        root.enable_auth()
        added = root.add_member(spare.name, spare.peer)
        with pytest.raises(ClusterError, match="--join-secret"):
            cluster.join()
        monkeypatch.setenv("COORDINATOR_JOIN_SECRET", added.join_secret)
        cluster.join()
        assert root.promote_member(spare.name, wait=True).voter
        root.disable_auth()


@pytest.mark.ci
def test_a_team_sees_its_own_flags_and_services(cluster: Cluster) -> None:
    on = {"variants": {"on": True}, "defaultVariant": "on"}
    cluster.wait_accounts()
    with connect(cluster.endpoints, user="root", password="top", timeout_s=WAIT_S) as root:
        for name in ("root", "ann"):
            root.add_user(name, "top")
        root.grant_role("root", "root")
        root.add_role("team")
        root.grant_role("ann", "team")
        for team in "abc":
            root.put_flag(f"{team}/1", on)
            root.put(f"/services/{team}/instances/1", '{"address": "127.0.0.1", "port": 9}')
        for prefix in ("/flags/a/", "/flags/c/", "/services/a/"):
            root.grant_permission("team", "read", prefix, prefix=True)
        root.enable_auth()
        with (
            connect(cluster.endpoints, user="ann", password="top", timeout_s=WAIT_S) as ann,
            ann.flags() as flags,
        ):

            def wait_for(*names: str) -> None:
                wait_until(lambda: flags.names() == names, WAIT_S, lambda: str(flags.names()))

            assert flags.names() == ("a/1", "c/1") and ann.services() == ("a",)
            for command, shown, hidden in (
                ("flag list", "c/1", "b/1"),
                ("services", "\na ", "\nb "),
            ):
                arguments = [
                    "--endpoints",
                    cluster.endpoints[0],
                    "--user",
                    "ann:top",
                    *command.split(),
                ]
                output = CliRunner().invoke(coordctl, arguments).output
                assert shown in output and hidden not in output, output
            root.put_flag("b/2", on)
            root.put_flag("a/2", on)
            wait_for("a/1", "a/2", "c/1")
            root.grant_permission("team", "read", "/flags/", prefix=True)
            wait_for("a/1", "a/2", "b/1", "b/2", "c/1")
            for prefix in ("/flags/a/", "/flags/"):
                root.revoke_permission("team", prefix, prefix=True)
            wait_for("c/1")
            root.revoke_permission("team", "/flags/c/", prefix=True)
            wait_until(lambda: isinstance(flags.error, PermissionDenied), WAIT_S)
            root.grant_permission("team", "read", "/flags/b/1")
            wait_for("b/1")
        root.disable_auth()
