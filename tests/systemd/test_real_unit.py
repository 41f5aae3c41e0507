"""The manual's commands with the real unit, a real systemd and real `ssh`; guest.py describes the machines."""

import json

import pytest

from coordinator.state.model import VERSION
from tests.cluster.simulated_operator import script_and_output
from tests.support.manual_blocks import assert_matches
from tests.systemd.guest import CURRENT, EARLIER, NETWORK, Guest, booted

pytestmark = [pytest.mark.full, pytest.mark.timeout(5400)]

N1 = "ssh root@10.0.0.1"
INSTALL = f"tar -cC setup/n1 . | {N1} coordinator systemd install --force"
FILES = (
    f"{N1} 'find /etc/coordinator /etc/systemd/system/coordinator.* -type f | sort | xargs md5sum'"
)
AT_N1 = "coordctl --context production --endpoints 10.0.0.1:2379"
PROCESS = f"{N1} systemctl show --value -p MainPID coordinator"
SWITCH = f"{N1} {CURRENT}/bin/coordinator systemd switch"


@pytest.fixture(scope="module")
def guest(tmp_path_factory):
    with booted(tmp_path_factory.mktemp("guest"), EARLIER) as guest:
        guest.run(NETWORK)
        yield guest


@pytest.fixture(autouse=True)
def logs(guest):
    yield
    show = "journalctl -u coordinator -o short-monotonic -n 70"
    machines = "for n in 1 2 3; do echo n$n; ssh root@10.0.0.$n"
    found = guest.attempt(f"journalctl -n 20; {machines} {show} || true; done")[1]
    print(found)
    assert "Traceback" not in found


def follow(guest: Guest, *headings: str) -> None:
    script, expected = script_and_output(*headings)
    assert_matches(guest.run(script), expected)


def wait(guest: Guest, condition: str) -> None:
    guest.run(f"until {condition}; do sleep 2; done >/dev/null")


def wait_voters(guest: Guest) -> None:
    all_vote = "exit([m['voter'] and m['connected'] for m in json.load(sys.stdin)['members']] != [True] * 3)"
    wait(guest, f'coordctl member list -o json | python3 -c "import json, sys; {all_vote}"')


def keys(guest: Guest) -> set[str]:
    found = json.loads(guest.run("coordctl get /written/ --prefix -o json"))["kvs"]
    return {each["key"].removeprefix("/written/") for each in found}


def check_sandbox(guest: Guest) -> None:
    """The sandbox is in force, and worker processes and backups work in it."""
    pid = guest.run(PROCESS).strip()
    status = guest.run(f"{N1} cat /proc/{pid}/status")
    assert "Seccomp:\t2" in status and "CapBnd:\t0000000000000000" in status
    assert "Read-only" in guest.run(f"{N1} nsenter -m -t {pid} touch /etc/new", code=1)
    guest.run(f"""
        echo '{{"type": "object", "required": ["port"]}}' >schema.json
        {AT_N1} put /config/orders/default.yaml 'port: 8080'
        {AT_N1} config schema orders schema.json
    """)
    assert "coordinator.work.process" in guest.run(f"{N1} systemctl status -l -n0 coordinator")
    wait(guest, f"{N1} journalctl -u coordinator | grep 'saved a backup'")


def make_mistakes(guest: Guest) -> None:
    """Checks that each mistake leaves the files unchanged and the node running."""
    before, process = guest.run(FILES), guest.run(PROCESS)
    guest.run("cp setup/n1/coordinator.toml good.toml")

    def edited(change: str) -> str:
        return f"sed '{change}' good.toml >setup/n1/coordinator.toml; {INSTALL}"

    assert "no setting log_levle" in guest.run(edited('1i log_levle = "info"') + " -", code=2)
    guest.run("ssh root@10.0.0.3 systemctl stop coordinator")
    assert "bring back n3" in guest.run(edited('1i log_level = "debug"') + " -", code=2)
    assert (guest.run(FILES), guest.run(PROCESS)) == (before, process)
    guest.run("ssh root@10.0.0.3 systemctl start coordinator")

    # The service may not use this port, which is noticed only when the node starts.
    failing = edited("s/:2381/:22/") + " -"
    assert "earlier files are put back" in guest.run(failing, code=1)
    assert guest.run(FILES) == before
    guest.run(f"{N1} systemctl is-active coordinator")

    guest.run(f"""
        ({failing}) &
        until grep -q :22 /run/machines/1/root/etc/coordinator/coordinator.toml; do sleep 0.02; done
        power_cut 1
        grep :22 /run/machines/1/root/etc/coordinator/coordinator.toml
        power_on 1
    """)
    wait(guest, f"{N1} systemctl is-active coordinator")
    assert guest.run(FILES) == before
    guest.run("cp good.toml setup/n1/coordinator.toml")


def test_the_life_of_a_cluster(guest):
    guest.run("for n in 1 2 3; do new_machine $n; done")
    follow(guest, "Set up the cluster")
    guest.run("coordctl put /written/first ''")
    check_sandbox(guest)
    follow(guest, "Change settings")
    make_mistakes(guest)

    boot = "ssh root@10.0.0.2 systemctl show --value -p InvocationID coordinator"
    earlier = guest.run(boot).strip()
    guest.attempt("ssh root@10.0.0.2 systemctl reboot")
    wait(guest, f"{boot} | grep -v -e {earlier} -e '^$'")
    wait_voters(guest)

    # A node without backups takes one when it starts.
    guest.run(f"{N1} 'rm /var/backups/coordinator/*; systemctl restart coordinator'")
    wait(guest, f"{N1} ls /var/backups/coordinator | grep snapshot")
    follow(guest, "Fetch a backup")
    guest.run("coordctl put /written/after-the-backup ''")
    follow(guest, "With systemd")
    guest.run(f"{AT_N1} put /written/restored ''")
    assert keys(guest) == {"first", "restored"}

    guest.run("new_machine 2; ssh root@10.0.0.3 systemctl stop coordinator")
    follow(guest, "The last survivor with systemd")
    wait_voters(guest)
    assert keys(guest) == {"first", "restored"}


def test_a_reload_renews_the_certificate_and_ends_no_process(guest):
    guest.run(f"""
        for n in 2 3; do power_cut $n; done
        new_machine 1
        coordinator init --dir alone 10.0.0.1
        tar -cC alone/n1 . | {N1} coordinator systemd install -
        echo '{{"type": "object"}}' >schema.json
        coordctl --context alone/admin put /config/orders/default.yaml 'port: 8080'
        coordctl --context alone/admin config schema orders schema.json
    """)
    processes = f"{N1} pgrep -a -u coordinator -f 'serve\\|work.process'"
    before = guest.run(processes)
    assert "coordinator.work.process" in before

    def wait_reloads(count: int) -> None:
        wait(
            guest, f"[ $({N1} journalctl -u coordinator | grep -c 'SIGHUP: reloading') = {count} ]"
        )

    guest.run(f"{N1} systemctl kill --signal HUP coordinator")
    wait_reloads(1)
    assert guest.run(processes) == before

    # No file has been touched, so only the two signals can have made both ports reload twice.
    guest.run(f"{N1} systemctl reload coordinator")
    wait(guest, f"[ $({N1} journalctl -u coordinator | grep -c 'files are in use') = 4 ]")

    process = guest.run(PROCESS)
    guest.run(f"""
        coordinator certs renew alone
        for file in node-n1.pem node-n1.key; do {N1} "cat >/etc/coordinator/$file" <alone/n1/$file; done
        {N1} systemctl reload coordinator
    """)
    wait_reloads(3)
    shown = guest.run(
        """python3 -c 'import ssl; print(ssl.get_server_certificate(("10.0.0.1", 2379)))'"""
    )
    assert shown.strip() in guest.run("cat alone/n1/node-n1.pem")
    assert guest.run(PROCESS) == process


def test_an_upgrade_and_the_way_back(guest):
    """Upgrades from the first release.

    That release has no `init` and no TLS, so the cluster is a single node that serves only its own machine.
    """
    guest.run(f"""
        for n in 2 3; do power_cut $n; done
        new_machine 1
        {N1} 'set -e
            ln -sf {EARLIER["8f49266"]}/bin/coordinator /usr/local/bin
            useradd --system --user-group coordinator
            mkdir /etc/coordinator
            echo data_dir = \\"/var/lib/coordinator/data\\" >/etc/coordinator/coordinator.toml
            cd /etc/systemd/system
            cp {CURRENT}/source/coordinator/tools/setup/coordinator.service .
            sed -i s/Type=notify/Type=exec/ coordinator.service
            systemctl daemon-reload
            systemctl start coordinator
            sed -i s/Type=exec/Type=notify/ coordinator.service'
    """)
    coordctl = f"{N1} COORDINATOR_CONTEXTS=/none {CURRENT}/bin/coordctl --timeout 60"
    guest.run(f"{coordctl} put /written/old 1")
    assert f"from {CURRENT}" in guest.run(SWITCH)
    guest.run(f"{coordctl} put /written/new 2")
    for path in EARLIER.values():
        assert f"from {path}" in guest.run(f"{SWITCH} {path}")
        # SIGHUP would kill these versions.
        process = guest.run(PROCESS)
        guest.run(f"{N1} systemctl reload coordinator")
        assert path in guest.run(f"{N1} systemctl status -l -n0 coordinator")
        assert guest.run(PROCESS) == process
    guest.run(SWITCH)
    assert f"format {VERSION}" in guest.run(f"{coordctl} upgrade finalize")
    assert f"format {VERSION}" in guest.run(f"{SWITCH} {EARLIER['12f9a23']}", code=2)
    assert len(json.loads(guest.run(f"{coordctl} get /written/ --prefix -o json"))["kvs"]) == 2
