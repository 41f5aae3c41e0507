"""The manual's commands with the real unit, a real systemd and real `ssh`; guest.py describes the machines."""

import json

import pytest

from tests.cluster.simulated_operator import script_and_output
from tests.support.manual_blocks import assert_matches
from tests.systemd.guest import NETWORK, Guest, booted
from tests.systemd.image import CURRENT, PREVIOUS, PREVIOUS_VERSION, PYTHON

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
def guest(image, tmp_path_factory):
    with booted(image, tmp_path_factory.mktemp("guest")) as guest:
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
    expected = expected.replace("version PREVIOUS", f"version {PREVIOUS_VERSION}")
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


def test_an_upgrade_to_another_python_and_the_way_back(guest):
    """Upgrades a cluster that the last release has set up on Debian's Python."""
    old, new = "/usr/bin/python3.11", f"{PYTHON}/bin/python3.15"
    coordctl = f"{PREVIOUS}/bin/coordctl --timeout 60"

    def pythons() -> list[str]:
        """Returns the interpreter of each node, and checks that its machine's commands have the same one."""
        node = "/proc/$(systemctl show --value -p MainPID coordinator)/exe"
        links = "$(dirname $(readlink /usr/local/bin/{coordinator,coordctl}) | sed s,$,/python,)"
        each = f"for n in 1 2 3; do ssh root@10.0.0.$n 'realpath {node} {links} | uniq'; done"
        return guest.run(each).split()

    guest.run(f"""
        rm -rf setup .config/coordinator
        for n in 1 2 3; do new_machine $n; done
        {PREVIOUS}/bin/coordinator init 10.0.0.1 10.0.0.2 10.0.0.3
        for n in 1 2 3; do
            ssh root@10.0.0.$n ln -sf {PREVIOUS}/bin/{{coordinator,coordctl}} /usr/local/bin
            tar -cC setup/n$n . | ssh root@10.0.0.$n coordinator systemd install -
        done
        {coordctl} context set production --context setup/admin
        {coordctl} context use production
    """)
    guest.run(f"{coordctl} put /written/old ''")

    # The new version fails only when it starts. The unit then runs the new change.py on the old Python.
    obstacle = "/etc/systemd/system/coordinator.service.d/obstacle.conf"
    guest.run(f"""
        printf '%s\\n' [Service] 'ExecStartPre=grep -q {PREVIOUS} /etc/systemd/system/coordinator.service' |
            {N1} 'cat >{obstacle}'
    """)
    assert "earlier files are put back" in guest.run(SWITCH, code=1)
    guest.run(f"{N1} 'systemctl is-active coordinator && rm {obstacle} && systemctl daemon-reload'")
    assert pythons() == [old, old, old]
    wait_voters(guest)

    follow(guest, "Upgrade to a new version")
    assert pythons() == [new, new, new]
    guest.run(f"{coordctl} put /written/new ''")
    follow(guest, "Go back to the old version")
    assert pythons() == [new, old, new]
    # While n3 is down, a write needs the node that went back.
    guest.run("""
        ssh root@10.0.0.3 systemctl stop coordinator
        coordctl put /written/mixed ''
        ssh root@10.0.0.3 systemctl start coordinator
    """)
    wait_voters(guest)
    guest.run(SWITCH.replace(N1, "ssh root@10.0.0.2"))
    follow(guest, "Finalize the upgrade")
    assert pythons() == [new, new, new]
    assert keys(guest) == {"old", "new", "mixed"}


def test_a_python_that_the_service_cannot_read_changes_nothing(guest):
    guest.run(f"""
        for n in 2 3; do power_cut $n; done
        new_machine 1
        coordinator init --dir hidden 10.0.0.1
        {N1} 'set -e
            mkdir /var/tmp/python
            mount --bind {PYTHON} /var/tmp/python
            for kind in symlinks copies; do
                /var/tmp/python/bin/python3 -m venv --without-pip --$kind /opt/$kind
                rm -r /opt/$kind/lib
                ln -s {CURRENT}/lib /opt/$kind
            done'
    """)
    install = f"tar -cC hidden/n1 . | {N1} {{}}/bin/python -m coordinator systemd install -"

    def check_refused(command: str) -> None:
        for venv in ("/opt/symlinks", "/opt/copies"):
            assert "may not read /var/tmp/python" in guest.run(command.format(venv), code=2)
        for folder in (PYTHON, f"{CURRENT}/lib"):
            guest.run(f"{N1} chmod 700 {folder}")
            assert "with `umask 022`" in guest.run(command.format(CURRENT), code=2)
            guest.run(f"{N1} chmod 755 {folder}")

    check_refused(install)
    guest.run(f"{N1} '! id coordinator && ! test -e /etc/coordinator'")
    guest.run(install.format(CURRENT))
    before = guest.run(FILES), guest.run(PROCESS)
    check_refused(f"{SWITCH} {{}}")
    assert (guest.run(FILES), guest.run(PROCESS)) == before


def test_the_manuals_python_trusts_the_authorities_of_the_system(guest):
    show = "import ssl; print(ssl.get_default_verify_paths().cafile)"
    found = guest.run(f"realpath $({CURRENT}/bin/python -c '{show}')")
    assert found == "/etc/ssl/certs/ca-certificates.crt\n"
