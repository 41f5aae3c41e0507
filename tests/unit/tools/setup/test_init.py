"""`coordinator init`, and how `coordinator systemd install` reads its folders."""

import io
import socket
import stat
import tarfile
import threading
import tomllib
from unittest.mock import patch

import pytest
from click.testing import CliRunner

from coordinator.cli import main
from coordinator.errors import ConfigError
from coordinator.features.backups.settings import BackupSettings
from coordinator.server.gateways import SECTIONS
from coordinator.settings.load import load
from coordinator.tools.certs.authority import describe
from coordinator.tools.setup import folders
from coordinator.tools.setup.folders import Machine
from coordinator.tools.setup.settings_text import for_machine
from coordinator.tools.setup.systemd import read_archive, read_folder
from coordinator_common.contexts import find_context

NAMES = {
    "four.test": ["10.0.0.1"],
    "six.test": ["fd00::1"],
    "both.test": ["10.0.0.1", "fd00::1"],
    "own.test": ["127.0.1.1"],
}


@pytest.fixture(scope="module", autouse=True)
def names():
    def resolve(host, port, real=socket.getaddrinfo, **_):
        addresses = NAMES.get(host, [host])
        return [real(each, port, flags=socket.AI_NUMERICHOST)[0] for each in addresses]

    with patch.object(socket, "getaddrinfo", resolve):
        yield


def init(folder, *arguments, code=0):
    done = CliRunner().invoke(main, ["init", "--dir", str(folder), *arguments])
    assert done.exit_code == code, done.output
    return done.output


def content(folder):
    return {file: file.read_bytes() for file in folder.rglob("*") if file.is_file()}


def archive(folder):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        tar.add(folder, ".")
    return packed.getvalue()


@pytest.fixture(scope="module")
def setup(tmp_path_factory):
    folder = tmp_path_factory.mktemp("init") / "setup"
    init(folder, "10.0.0.1", "east=East.example", "[fd00::3]", "--alias", "all.example")
    return folder


@pytest.mark.parametrize(
    ("name", "host", "address"),
    [
        ("n1", "10.0.0.1", "10.0.0.1:2379"),
        ("east", "east.example", "east.example:2379"),
        ("n3", "fd00::3", "[fd00::3]:2379"),
    ],
)
def test_a_machine_gets_secure_settings_and_only_its_own_key(setup, name, host, address):
    own = setup / name
    settings = load({}, {}, str(own / "coordinator.toml"), sections=SECTIONS)
    assert settings.auth_from_start and settings.hold_format and not settings.insecure
    unit = (own / "coordinator.service").read_text()
    assert f"ReadWritePaths=-{settings.of(BackupSettings).backup_dir}\n" in unit
    assert settings.address_for_clients(settings.address_for_peers) == address
    assert address in find_context(str(setup / "admin"))["endpoints"].split(",")
    assert describe((own / f"node-{name}.pem").read_bytes()).hosts == (host, "all.example")
    assert [file.name for file in own.glob("*.key")] == [f"node-{name}.key"]
    assert stat.S_IMODE(setup.stat().st_mode) == 0o700
    rejoining = load({"rejoin": True}, {}, str(own / "coordinator.toml"), sections=SECTIONS)
    assert len(rejoining.join_addresses) == 2 and address not in rejoining.join_addresses


@pytest.mark.parametrize("options", [(), ("--tls-client-cert-optional",)])
def test_people_need_no_certificate(tmp_path, options):
    assert "user add NAME" in init(tmp_path, "10.0.0.1", "10.0.0.2", *options)
    for name in ("n1", "n2"):
        settings = load({}, {}, str(tmp_path / name / "coordinator.toml"), sections=SECTIONS)
        assert settings.tls_client_cert_optional and settings.auth_from_start


def test_client_certificates_are_required_on_request(tmp_path):
    assert "openssl pkcs12" in init(tmp_path, "10.0.0.1", "--tls-client-cert-required")
    assert "optional" not in (tmp_path / "n1/coordinator.toml").read_text()


@pytest.mark.parametrize(
    ("host", "at_init", "added_to_ipv4"),
    [
        ("10.0.0.1", "0.0.0.0", "0.0.0.0"),
        ("fd00::1", "[::]", "[::]"),
        ("four.test", "0.0.0.0", "0.0.0.0"),
        ("six.test", "[::]", "[::]"),
        ("both.test", "[::]", "0.0.0.0"),
        ("own.test", "0.0.0.0", "0.0.0.0"),
        ("unknown.test", "0.0.0.0", "0.0.0.0"),
    ],
)
def test_listeners_fit_the_host_and_corrections_are_kept(tmp_path, host, at_init, added_to_ipv4):
    def listeners(text):
        values = tomllib.loads(text)
        return {values[f"{each}_address"].rpartition(":")[0] for each in ("client", "peer", "http")}

    output = init(tmp_path, host, "fd00::2")
    assert (f"no network address for {host}" in output) == (host in ("own.test", "unknown.test"))
    text = (tmp_path / "n1/coordinator.toml").read_text()
    assert listeners(text) == {at_init}
    for model, wanted in ("0.0.0.0", added_to_ipv4), ("[::]", "[::]"):
        copied = text.replace(at_init, model).encode()
        added = for_machine(copied, Machine("n1", "model.test"), Machine("n2", host))
        assert listeners(added.decode()) == {wanted}


@pytest.mark.parametrize("other", ["four.test", "unknown.test"])
def test_members_listen_at_ipv4_unless_one_lacks_it(tmp_path, other):
    init(tmp_path, "both.test", other)
    values = tomllib.loads((tmp_path / "n1/coordinator.toml").read_text())
    assert (values["client_address"], values["peer_address"]) == ("[::]:2379", "0.0.0.0:2380")


def test_hosts_are_looked_up_at_the_same_time(tmp_path, monkeypatch):
    together = threading.Barrier(3, timeout=5)

    def resolve(host, port, real=socket.getaddrinfo, **_):
        together.wait()
        return real("six.test", port)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    assert "no network address" not in init(tmp_path, "x1.test", "x2.test", "x3.test")


def test_a_silent_name_server_is_not_awaited(tmp_path, monkeypatch):
    ended = threading.Event()

    def resolve(host, port, real=socket.getaddrinfo, **_):
        ended.wait(20)
        return real("six.test", port)

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(folders, "LOOKUP_S", 0.01)
    assert "no network address for late.test" in init(tmp_path, "late.test")
    ended.set()


def test_nothing_is_overwritten(setup, tmp_path, monkeypatch):
    before = content(setup)
    assert "--dir" in init(setup, "10.0.0.1", code=2)
    assert "--dir" in init(setup / "admin/ca.key", "10.0.0.1", code=2)
    assert content(setup) == before
    monkeypatch.chdir(tmp_path)
    assert "--dir" in init(".", "10.0.0.1", code=2)


@pytest.mark.parametrize(
    "arguments",
    [
        "10.0.0.1:2379",
        "10.0.0.1,10.0.0.2",
        "10.0.0.256",
        "root@a.example",
        "https://a.example",
        "a;b",
        "0.0.0.0",
        "*.example",
        "n1=",
        "=a.example",
        "..=a.example",
        "admin=a.example",
        "a.example A.example",
        "n2=a.example b.example",
        "a b c d e f g h i j",
        "a.example --alias b:1",
    ],
)
def test_a_wrong_host_gets_one_line_and_leaves_nothing(tmp_path, arguments):
    assert len(init(tmp_path / "setup", *arguments.split(), code=2).splitlines()) == 1
    assert not list(tmp_path.iterdir())


def test_only_the_folder_of_one_machine_can_be_installed(setup):
    whole = archive(setup / "n1")
    assert read_archive(io.BytesIO(whole)) == read_folder(setup / "n1")
    for wrong, message in (
        (archive(setup), "more than the folder of one machine"),
        (archive(setup / "admin"), r"coordinator\.toml is missing"),
        (b"", "not a tar archive"),
        (whole[: whole.index(b"PRIVATE KEY")], "not a tar archive"),
    ):
        with pytest.raises(ConfigError, match=message):
            read_archive(io.BytesIO(wrong))
    with pytest.raises(ConfigError, match="can't read"):
        read_folder(setup / "n9")


@pytest.mark.parametrize(
    ("options", "files"),
    [((), ()), (("--tls-client-cert-required",), ("user-root.pem", "user-root.key"))],
)
def test_init_says_how_a_browser_gets_into_the_dashboard(tmp_path, options, files):
    output = init(tmp_path / "setup", "six.test", "10.0.0.2", *options)
    said = output.partition("The dashboard is at ")[2]
    assert said.startswith("https://six.test:2379/")
    for name in (*files, "ca.pem"):
        assert (file := tmp_path / "setup" / "admin" / name).exists() and str(file) in said
