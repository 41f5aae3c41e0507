"""An operator does all tasks in random order on simulated machines, and most commands are killed halfway.

After each task, no acknowledged write is lost, all revocations still hold, and every node can restart. Set `SEED` to
repeat the order of the tasks and the steps at which commands are killed.
"""

import contextlib
import os
import random
import shlex
from pathlib import Path

import pytest

from tests.cluster.machines import network
from tests.cluster.servers import CURRENT, OTHER, server
from tests.cluster.simulated_operator import Operator

pytestmark = [pytest.mark.full, pytest.mark.timeout(2700)]

DATA = "/var/lib/coordinator/data"
BOOT = "systemctl daemon-reload; systemctl start coordinator"
STATE = f"""
flock /etc/.coordinator-change true
find /etc/coordinator /etc/systemd/system/coordinator.* {DATA}/identity.json -type f | sort | xargs md5sum
readlink /usr/local/bin/coordinator
"""
"""Waits for the watcher of a killed command, and describes the machine."""
SERVED = """
import sys
from coordinator_client import CoordinatorError, Tls, connect
for n in sys.argv[1]:
    for user in sys.argv[2:]:
        tls = Tls("setup/admin/ca.pem", f"kept/{user}.pem", f"kept/{user}.key")
        try:
            with connect(f"10.0.0.{n}:2379", tls=tls, timeout_s=60 if user == "ann" else 0.5) as client:
                client.get("/a")
            print(user, end=" ")
        except CoordinatorError:
            pass
"""


class Tasks:
    def __init__(self, operator: Operator, chance: random.Random) -> None:
        self.operator, self.chance, self.run = operator, chance, operator.run
        self.nodes = [1, 2, 3]
        self.revoked: list[str] = []
        self.written: set[str] = set()

    def on(self, n: int, script: str) -> str:
        return self.run(f"ssh root@10.0.0.{n} {shlex.quote(script)}")

    def others(self, n: int) -> list[int]:
        return [each for each in self.nodes if each != n]

    def interrupted(self, n: int, arguments: str, source: str = "true", steps: int = 26) -> int:
        """Runs a command until it is killed; returns its exit code."""
        step, how = self.chance.randint(1, steps), self.chance.choice(("command", "power"))
        killed = f"{CURRENT}/bin/python -P /opt/coordinator/source/tests/cluster/killed.py"
        script = f"{source} | ssh root@10.0.0.{n} {killed} {step} {how} {arguments}"
        code = int(self.run(f"{script} >&2 && echo 0 || echo $?"))
        print(f"  n{n}: {arguments}: {how} at step {step}: {code}")
        return code

    def change(self, n: int, arguments: str, source: str = "true", *, runs: bool = True) -> None:
        """A killed command has changed all or nothing. The operator then repeats it if necessary."""
        before = self.on(n, STATE)
        code = self.interrupted(n, f"systemd {arguments}", source)
        assert code in (0, 137)
        self.on(n, "flock /etc/.coordinator-change true")
        # A member that was replaced exits, but only after the unit has settled the change.
        self.on(n, BOOT + ("" if runs else " || true"))
        between = self.on(n, STATE)
        if between == before:
            self.on(n, "true" if runs else "systemctl stop coordinator")
            self.run(f"{source} | ssh root@10.0.0.{n} coordinator systemd {arguments}")
            assert self.on(n, STATE) != before
        elif arguments.startswith("install") and "--rejoin" not in arguments:
            self.run(f"{source} | ssh root@10.0.0.{n} coordinator systemd {arguments}")
            assert self.on(n, STATE) == between

    def install(self, n: int, options: str = "", *, runs: bool = True) -> None:
        self.change(n, f"install {options} -", f"tar -cC setup/n{n} .", runs=runs)

    def add_user(self, name: str) -> None:
        self.run(f"""
            coordinator certs user setup/admin {name}
            coordctl user add {name} --no-password
            coordctl user grant {name} root
            mkdir -p kept
            for ending in pem key; do cp setup/admin/user-{name}.$ending kept/{name}.$ending; done
        """)

    def change_a_setting(self, n: int) -> None:
        self.run(f"sed -i '1i # {self.chance.random()}' setup/n{n}/coordinator.toml")
        self.install(n, "--force")

    def make_a_mistake(self, n: int) -> None:
        before, other = self.on(n, STATE), self.others(n)[0]
        edit = f"rm -rf wrong; cp -r setup/n{n} wrong; sed -i '{{}}' wrong/coordinator.toml"
        install = f"tar -cC wrong . | ssh root@10.0.0.{n} coordinator systemd install --force -"
        for mistake in (
            edit.format('1i log_levle = "info"'),
            edit.format("s,coordinator/data,coordinator/other,"),
            f"rm -rf wrong; cp -r setup/n{other} wrong",
        ):
            self.run(f"{mistake}; {install}", code=2)
        # This address does not belong to the machine, which is noticed only when the node starts.
        self.run(edit.format("s/0.0.0.0:2381/10.0.0.9:2381/"))
        assert self.interrupted(n, "systemd install --force -", "tar -cC wrong .") in (1, 137)
        self.on(n, f"flock /etc/.coordinator-change true; {BOOT}")
        assert self.on(n, STATE) == before

    def restart_a_node_that_is_needed(self, n: int) -> None:
        for other in (stopped := self.others(n)[: len(self.nodes) // 2]):
            self.on(other, "systemctl stop coordinator")
        switch = f"ssh root@10.0.0.{n} coordinator systemd switch"
        assert f"bring back n{stopped[0]}" in self.run(switch, code=2)
        for other in stopped:
            self.on(other, "systemctl start coordinator")

    def renew(self, n: int) -> None:
        self.run(f"coordinator certs renew setup n{n}")
        self.install(n)

    def revoke_in_files(self, n: int) -> None:
        self.add_user("listed")
        self.run("coordinator certs revoke setup/admin setup/admin/user-listed.pem")
        for each in self.nodes:
            append = "cd /etc/coordinator; cp -p ca.pem new; cat >>new; mv new ca.pem"
            self.run(f"ssh root@10.0.0.{each} '{append}' <setup/admin/revoked.pem")
        self.revoked.append("listed")
        self.change_a_setting(n)

    def revoke_in_the_cluster(self, n: int) -> None:
        self.add_user("bob")
        self.run("coordctl cert revoke setup/admin/user-bob.pem")
        self.revoked.append("bob")

    def switch(self, n: int) -> None:
        self.change(n, f"switch {OTHER}")

    def replace(self, n: int) -> None:
        self.on(n, "systemctl stop coordinator")
        install = (
            f"tar -cC setup/n{n} . | ssh root@10.0.0.{n} coordinator systemd install --rejoin -"
        )
        assert "member replace" in self.run(install, code=2)
        self.run(f"coordctl member replace n{n}")
        self.install(n, "--rejoin", runs=False)

    def grow(self, n: int) -> None:
        self.run("coordinator setup add 10.0.0.4 10.0.0.5")
        forgetful = "tar -cC setup/n4 . | ssh root@10.0.0.4 coordinator systemd install -"
        assert "add --rejoin" in self.run(forgetful, code=2)
        for each in (4, 5):
            self.run(
                f"tar -cC setup/n{each} . | ssh root@10.0.0.{each} coordinator systemd install --rejoin -"
            )
        self.operator.wait_voters(5)
        self.update_settings(self.nodes, [*self.nodes, 4, 5])

    def shrink(self, n: int) -> None:
        removed = [n, self.chance.choice(self.others(n))]
        assert "still a member" in self.run(
            f"ssh root@10.0.0.{n} coordinator systemd uninstall", code=2
        )
        self.run(f"coordinator setup remove n{removed[0]} n{removed[1]}")
        for each in removed:
            self.on(each, "coordinator systemd uninstall")
            assert not self.on(each, "ls /etc/coordinator")
        left = [each for each in self.nodes if each not in removed]
        self.update_settings(left, left)

    def update_settings(self, stale: list[int], nodes: list[int]) -> None:
        """Until a machine has the new members in its settings, it refuses a restore."""
        self.nodes, cluster = nodes, ",".join(f"n{n}=10.0.0.{n}:2380" for n in nodes)
        self.run("coordctl snapshot save backup.snapshot")
        restore = f"ssh root@10.0.0.{self.chance.choice(stale)} coordinator systemd restore -"
        assert f"--cluster {cluster}`" in self.run(f"{restore} <backup.snapshot", code=2)
        for n in stale:
            self.install(n)
        for n in nodes:
            assert f'"{cluster}"' in self.on(n, "cat /etc/coordinator/coordinator.toml")
        assert (
            self.run("grep -h ^cluster setup/*/coordinator.toml | uniq")
            == f'cluster = "{cluster}"\n'
        )

    def restore(self, n: int) -> None:
        self.run(
            f"coordctl --context production --endpoints 10.0.0.{n}:2379 snapshot save backup.snapshot"
        )
        for each in self.nodes:
            self.change(each, "restore -", "cat backup.snapshot")

    def recover_the_last_survivor(self, n: int) -> None:
        # A linearizable read shows that the survivor has all acknowledged writes.
        self.run(
            f"coordctl --context production --endpoints 10.0.0.{n}:2379 get /written/ --prefix"
        )
        for each in self.nodes:
            self.on(each, "systemctl stop coordinator")
        force = f"force-new-cluster --data-dir {DATA}"
        if self.interrupted(n, force, steps=12):
            self.on(n, "systemctl start coordinator && systemctl stop coordinator")
            self.on(n, f"coordinator {force}")
        self.on(n, "systemctl start coordinator")
        for each in self.others(n):
            self.run(
                f"coordctl --context production --endpoints 10.0.0.{n}:2379 member add n{each} 10.0.0.{each}:2380"
            )
            self.install(each, "--rejoin", runs=False)

    def check(self) -> None:
        self.operator.wait_voters(len(self.nodes))
        for n in self.nodes:
            self.on(n, "systemctl stop coordinator && systemctl start coordinator")
            assert not self.on(n, f"find {DATA} ! -user coordinator")
        assert self.written <= self.operator.keys()
        # Ann's success shows that the other users are refused only because they are revoked.
        served = f"python -c {shlex.quote(SERVED)} {''.join(map(str, self.nodes))} ann {' '.join(self.revoked)}"
        assert self.run(served).split() == ["ann"] * len(self.nodes)


def test_all_tasks_in_random_order(tmp_path: Path) -> None:
    seed = int(os.environ.get("SEED") or random.randrange(10**6))
    print(f"SEED={seed}")
    chance = random.Random(seed)
    with contextlib.ExitStack() as running:
        *machines, desk = running.enter_context(network(6))
        tasks = Tasks(operator := Operator(desk, tmp_path), chance)
        for machine in machines:
            running.enter_context(server(machine, operator.programs))
        operator.follow("Set up the cluster")
        tasks.add_user("ann")
        # Nothing may be written between a backup and its restore.
        without_writes = (tasks.restore, tasks.recover_the_last_survivor)
        order = [
            *without_writes,
            tasks.change_a_setting,
            tasks.make_a_mistake,
            tasks.restart_a_node_that_is_needed,
            tasks.renew,
            tasks.revoke_in_files,
            tasks.revoke_in_the_cluster,
            tasks.switch,
            tasks.replace,
        ]
        chance.shuffle(order)
        # Growing and shrinking both come before the restore. The tasks between them run on five members.
        first, second = sorted(chance.randint(0, order.index(tasks.restore)) for _ in range(2))
        order[first:second] = [tasks.grow, *order[first:second], tasks.shrink]
        for task in order:
            print(task.__name__, n := chance.choice(tasks.nodes))
            with operator.writing("setup/admin", task.__name__) as writer:
                if task not in without_writes:
                    task(n)
            tasks.written |= writer.acknowledged().keys()
            if task in without_writes:
                task(n)
            tasks.check()
        for n in range(1, 6):
            assert "Traceback" not in operator.log(n)
