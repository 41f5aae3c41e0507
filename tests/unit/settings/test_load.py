"""Settings come from flags, the environment and a file; errors name the setting."""

from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from coordinator.checks.settings import CheckSettings
from coordinator.errors import ConfigError
from coordinator.server.gateways import SECTIONS
from coordinator.settings import load as loading
from coordinator.settings.core import Limits, Member, Settings, Timing, parse_cluster
from coordinator.settings.fields import Section, address, declared, limit, parse_address
from coordinator.settings.load import all_settings, is_loopback
from coordinator.tools.localcluster.layout import PORTS_PER_NODE

load = partial(loading.load, sections=SECTIONS)
DEFAULTS = [section() for section in SECTIONS]
TLS = {"tls_cert_file": "c", "tls_key_file": "k"}
MUTUAL = {**TLS, "tls_client_ca_file": "a"}
PEER_TLS = {"peer_tls_cert_file": "c", "peer_tls_key_file": "k", "peer_tls_ca_file": "a"}
PEER_ENV = {f"COORDINATOR_{field.upper()}": file for field, file in PEER_TLS.items()}


def test_the_defaults_are_a_cluster_of_one_on_loopback() -> None:
    assert load({}, {}) == Settings().having(*DEFAULTS)


def test_a_flag_wins_over_the_environment_over_the_file(tmp_path: Path) -> None:
    file = tmp_path / "c.toml"
    file.write_text(
        'name = "f"\ndata_dir = "f"\nlog_level = "debug"\n'
        "[limits]\ntxn_ops_max = 7\nwatches_max = 9\n[timing]\ntick_ms = 5\n"
        '[cluster]\nx = "127.0.0.1:1"\n'
    )
    environment = {
        "COORDINATOR_DATA_DIR": "e",
        "COORDINATOR_NAME": "e",
        "COORDINATOR_LIMITS_WATCHES_MAX": "10",
        "COORDINATOR_ENDPOINTS": "for clients only",
    }
    config = load({"name": "x", "data_dir": None}, environment, str(file))
    assert (config.name, config.data_dir, config.log_level) == ("x", "e", "debug")
    assert config.limits.txn_ops_max == 7 and config.limits.watches_max == 10
    assert config.timing.tick_ms == 5
    assert config.cluster == (Member("x", "127.0.0.1:1"),)


@pytest.mark.parametrize(
    ("values", "word"),
    [
        ({"name": "a b"}, "name"),
        ({"data_dir": ""}, "data_dir"),
        ({"client_address": "localhost"}, "host:port"),
        ({"client_address": "localhost:0"}, "port"),
        ({"client_address": "localhost:65536"}, "port"),
        ({"client_address": "::1:80"}, "host:port"),
        ({"client_address": "10.1.2.3:80"}, "--insecure"),
        ({"peer_address": "0.0.0.0:80"}, "--insecure"),
        ({"peer_address": "127.0.0.1:2379"}, "the same"),
        ({"cluster": "n1"}, "name=host:port"),
        ({"cluster": "n2=127.0.0.1:1"}, "not among"),
        ({"cluster": "n1=127.0.0.1:1,n1=127.0.0.1:2"}, "name occurs twice"),
        ({"cluster": "n1=127.0.0.1:1,n2=127.0.0.1:1"}, "address occurs twice"),
        ({"cluster": "n1=127.0.0.1:x"}, "port"),
        ({"join": "127.0.0.1"}, "host:port"),
        ({"join": "h:1,https://h:2"}, "https:// needs tls_cert_file"),
        ({"join": ",".join(f"h:{i}" for i in range(1, 66))}, "more than 64"),
        ({"join": "h:1", "cluster": "n1=h:1"}, "exclude each other"),
        ({"dns_address": "10.1.2.3:53"}, "--dns-allow-remote"),
        ({"dns_allow_remote": True, "http_address": "10.1.2.3:80"}, "--insecure"),
        ({"tls_cert_file": "c"}, "tls_cert_file is of no use without tls_key_file"),
        ({"tls_key_file": "k"}, "tls_key_file is of no use without tls_cert_file"),
        ({**TLS, "tls_client_cert_optional": True}, "of no use without tls_client_ca_file"),
        (
            {**MUTUAL, "tls_client_cert_optional": True, "grpc_host": "grpcio"},
            "tls_client_cert_optional is only possible with grpc_host front",
        ),
        ({"tls_client_ca_file": "a"}, "tls_client_ca_file is of no use without tls_cert_file"),
        ({"tls_join_ca_file": "a"}, "tls_join_ca_file is of no use without tls_cert_file"),
        ({**TLS, "client_address": "10.1.2.3:80"}, "without tls_client_ca_file anybody may write"),
        ({**TLS, "client_address": "10.1.2.3:80"}, "set it, or login_required"),
        ({"login_required": "yes", "client_address": "10.1.2.3:80"}, "not encrypted"),
        ({**MUTUAL, "peer_address": "10.1.2.3:80"}, "connections are not encrypted"),
        ({"http_address": "10.1.2.3:80"}, "connections are not encrypted"),
        ({**TLS, "tls_optional": True, "http_address": "10.1.2.3:80"}, "are not encrypted"),
        ({"advertised_client_address": "0.0.0.0:80"}, "nobody can connect to 0.0.0.0:80"),
        ({"advertised_peer_address": "a:1", "cluster": "n1=b:1"}, "cluster has b:1 for this node"),
        (
            {**MUTUAL, "peer_address": "10.1.2.3:80"},
            "set peer_tls_cert_file, peer_tls_key_file and",
        ),
        ({**PEER_TLS, "client_address": "10.1.2.3:80"}, "set tls_cert_file, tls_key_file and"),
        (
            {**PEER_TLS, "peer_address": "10.1.2.3:80", "peer_tls_optional": True},
            "with peer_tls_optional members need no certificate",
        ),
        ({**MUTUAL, "tls_optional": True, "client_address": "10.1.2.3:80"}, "with tls_optional"),
        ({"tls_optional": True}, "tls_optional is of no use without tls_cert_file"),
        (
            {**TLS, "tls_optional": True, "grpc_host": "grpcio"},
            "only possible with grpc_host front",
        ),
        ({"peer_tls_cert_file": "c"}, "also needs peer_tls_key_file and peer_tls_ca_file"),
        ({**PEER_TLS, "peer_tls_ca_file": ""}, "also needs peer_tls_ca_file"),
        ({"peer_tls_optional": True}, "also needs peer_tls_cert_file and peer_tls_key_file and"),
        ({"checks_allowed_networks": "10.0.0.0/8,here"}, "'here' is not a network"),
        ({"checks_allowed_networks": "10.0.0.1/8"}, "not a network"),
        ({"checks_allowed_networks": 8}, "text like 10.0.0.0/8"),
        (
            {"checks_allowed_networks": [f"10.0.{i}.0/24" for i in range(256)] + ["::/0"]},
            "more than",
        ),
        ({"redis_address": "10.1.2.3:6379"}, "connections are not encrypted; set tls_cert_file"),
        ({**TLS, "redis_address": "10.1.2.3:6379"}, "without tls_client_ca_file anybody may"),
        ({"redis_address": "127.0.0.1:2379"}, "client_address and redis_address are the same"),
        ({"dns_address": "127.0.0.1"}, "host:port"),
        ({"dns_address": "127.0.0.1:2379"}, "client_address and dns_address are the same"),
        *(
            ({"dns_domain": wrong}, "dns_domain")
            for wrong in ("", ".", "a..b", "a_b", "ä", "a b.", "a.arpa.")
        ),
        ({"dns_domain": ".".join(["a" * 50] * 3)}, "dns_domain"),
        ({"dns_forwarders": "resolver:53"}, "IP address"),
        ({"dns_forwarders": "9.9.9.9"}, "host:port"),
        ({"dns_forwarders": ",".join(f"10.0.0.{i}:53" for i in range(9))}, "more than 8"),
        ({"dns_address": "127.0.0.1:53", "dns_forwarders": "127.0.0.1:53"}, "itself"),
        ({"log_level": "loud"}, "log_level"),
        ({"log_format": "xml"}, "log_format"),
        ({"grpc_host": "apache"}, "grpc_host must be one of front, grpcio"),
        ({"insecure": "perhaps"}, "true or false"),
        ({"colour": "blue"}, "no setting colour"),
    ],
)
def test_an_invalid_setting_is_reported(values: dict[str, Any], word: str) -> None:
    with pytest.raises(ConfigError, match=word):
        load(values, {})


@pytest.mark.parametrize(
    ("text", "word"),
    [
        ("name = ", "not TOML"),
        ("[limits]\nwatches_max = 0", "positive"),
        ("[limits]\nwatches_max = true", "positive"),
        ("[limits]\ndisk_free_bytes_min = -1", "from 0"),
        ("[timing]\nscrub_pause_ms = 'never'", "from 0"),
        ("[limits]\ndns_udp_size_bytes_max = 511", "between 512 and 65000"),
        ("[timing]\ndns_ttl_s = 1000000", "between 0 and 604800"),
        ("[limits]\nnothing_max = 1", "no setting limits.nothing_max"),
        ("history_revisions_max = 20000", "belongs below the line .limits"),
        ("[timing]\nhistory_revisions_max = 20000", "belongs below the line .limits"),
        ("[limit]\nhistory_revisions_max = 20000", "belongs below the line .limits"),
        ("[limits]\nlog_level = 'info'", "log_level belongs at the top"),
        ("[limits]\nsession_ttl_ms_min = 99999999999", "above"),
        ("[limits]\npeer_frame_size_bytes_max = 1000", "two of the largest"),
        ("[limits]\npeer_send_window_bytes_max = 1000", "largest frames"),
        ("[timing]\nheartbeat_ms = 1000", "a third"),
        ("[timing]\nelection_timeout_ms_min = 5000", "above"),
        ("limits = 3", "tables"),
        ("name = 3", "must be text"),
        ("cluster = 3", "cluster must be"),
    ],
)
def test_an_invalid_file_is_reported(tmp_path: Path, text: str, word: str) -> None:
    file = tmp_path / "c.toml"
    file.write_text(text)
    with pytest.raises(ConfigError, match=word):
        load({}, {}, str(file))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_files_may_have_any_unicode_encoding(tmp_path, encoding):
    file = tmp_path / "c.toml"
    file.write_bytes('# grün\r\nname = "x"\r\n'.encode(encoding))
    assert load({}, {}, str(file)).name == "x"


def test_a_file_in_another_encoding_is_refused_with_the_line(tmp_path):
    file = tmp_path / "c.toml"
    file.write_bytes('name = "x"\ndata_dir = "grün"\n'.encode("cp1252"))
    with pytest.raises(ConfigError, match="line 2: the text is not UTF-8: save the file as UTF-8"):
        load({}, {}, str(file))


def test_values_are_accepted_in_any_case():
    config = load(
        {"log_level": "WARN", "grpc_host": "GrpcIO"}, {"COORDINATOR_LOG_FORMAT": "JSON\n"}
    )
    assert (config.log_level, config.grpc_host, config.log_format) == ("warning", "grpcio", "json")
    assert load({"insecure": "on"}, {}).insecure


def test_an_empty_variable_is_ignored_unless_it_is_a_valid_value(tmp_path):
    file = tmp_path / "c.toml"
    file.write_text('name = "f"\nhttp_address = "127.0.0.1:1"\n')
    empty = (
        "NAME",
        "DATA_DIR",
        "LOG_LEVEL",
        "LIMITS_WATCHES_MAX",
        "TIMING_TICK_MS",
        "HTTP_ADDRESS",
    )
    config = load({}, {f"COORDINATOR_{name}": "" for name in empty}, str(file))
    assert config == Settings(name="f").having(*DEFAULTS)


def test_a_missing_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="can't read"):
        load({}, {}, str(tmp_path / "none.toml"))


def test_zero_turns_some_settings_off() -> None:
    off = {
        "COORDINATOR_LIMITS_DISK_FREE_BYTES_MIN": "0",
        "COORDINATOR_TIMING_HISTORY_AGE_MS_MAX": "0",
        "COORDINATOR_TIMING_DIGEST_CHECK_MS": "0",
        "COORDINATOR_TIMING_SCRUB_PAUSE_MS": "0",
    }
    config = load({}, off)
    assert config.limits.disk_free_bytes_min == config.timing.history_age_ms_max == 0
    assert config.timing.digest_check_ms == config.timing.scrub_pause_ms == 0


def test_any_address_is_allowed_with_insecure() -> None:
    assert load({"client_address": "0.0.0.0:1", "insecure": True}, {}).insecure
    assert load({"client_address": "0.0.0.0:1"}, {"COORDINATOR_INSECURE": "true"}).insecure


def test_any_client_address_is_allowed_with_passwords() -> None:
    config = load({"client_address": "0.0.0.0:1", "login_required": True, **TLS}, {})
    assert config.login_required and not config.insecure


def test_any_client_address_is_allowed_with_client_certificates() -> None:
    assert not load({"client_address": "0.0.0.0:1", **MUTUAL}, {}).insecure


def test_any_peer_address_is_allowed_with_member_certificates() -> None:
    config = load({"client_address": "0.0.0.0:1", "peer_address": "0.0.0.0:2", **MUTUAL}, PEER_ENV)
    assert not config.insecure and not config.peer_tls_optional
    assert load({"peer_tls_optional": "yes", **PEER_TLS}, {}).peer_tls_optional


def test_addresses_and_clusters_are_parsed() -> None:
    assert parse_address("a", "[::1]:80") == ("::1", 80)
    assert parse_address("a", "host:80") == ("host", 80)
    assert parse_cluster("cluster", "a=h:1, b=h:2") == (Member("a", "h:1"), Member("b", "h:2"))
    assert is_loopback("localhost") and is_loopback("127.9.9.9") and is_loopback("::1")
    assert is_loopback("::ffff:127.0.0.1") and not is_loopback("::ffff:192.0.2.1")
    assert not is_loopback("example.org") and not is_loopback("0.0.0.0")


def test_addresses_to_join() -> None:
    for given in (" h:1, h:2,,h:1", ["h:1", "h:2"]):
        assert load({"join": given}, {}).join == ("h:1", "h:2")
    assert load({"join": ""}, {}).join == ()
    assert load({"join": "http://h:1/"}, {}).join_addresses == ("h:1",)
    for wrong in (7, ["h:1", 7], {"h": 1}):
        with pytest.raises(ConfigError, match="join must be"):
            load({"join": wrong}, {})


def test_networks_are_text_or_a_list() -> None:
    expected = ("10.0.0.0/8", "fd00::/8")
    for config in (
        load({"checks_allowed_networks": "10.0.0.0/8, fd00::/8,"}, {}),
        load({}, {"COORDINATOR_CHECKS_ALLOWED_NETWORKS": "10.0.0.0/8,fd00::/8"}),
        load({"checks_allowed_networks": list(expected)}, {}),
    ):
        assert config.of(CheckSettings).checks_allowed_networks == expected


@pytest.mark.ci
def test_each_variable_and_default_is_accepted():
    for setting in all_settings(SECTIONS).values():
        variable = "COORDINATOR_" + setting.full_name.replace(".", "_").upper()
        assert load({}, {variable: setting.default_text}) == load({}, {}), setting.name
        assert setting.help.endswith("."), setting.name


def test_the_defaults_fit_together() -> None:
    limits, timing = Limits(), Timing()
    assert limits.peer_send_window_bytes_max >= 2 * limits.peer_frame_size_bytes_max
    assert limits.range_reply_size_bytes_max < 4 << 20
    assert timing.heartbeat_ms * 3 <= timing.election_timeout_ms_min


def test_each_address_has_a_local_port_of_its_own():
    listening = [each.listening for each in all_settings(SECTIONS).values() if each.listening]
    ports = [each.local_port for each in listening if each.local_port is not None]
    assert len(set(ports)) == len(ports) and set(ports) <= set(range(PORTS_PER_NODE))


def test_an_address_without_tls_needs_insecure_even_if_others_have_it():
    @dataclass(frozen=True)
    class Echo(Section):
        echo_address: str = address("Where.", tls=False)

    with pytest.raises(ConfigError, match=r"echo_address: 0.0.0.0 can be reached"):
        load({"echo_address": "0.0.0.0:7", **MUTUAL}, {}, sections=[Echo])


def test_mistakes_in_declarations_are_refused():
    @dataclass(frozen=True)
    class Undeclared(Section):
        echo_address: str = ""

    @dataclass(frozen=True)
    class Twice(Section):
        watches_max: int = limit(1, "Watches.")

    with pytest.raises(TypeError, match="echo_address is not declared"):
        list(declared(Undeclared))
    with pytest.raises(TypeError, match="watches_max is declared twice"):
        all_settings([Twice])


@pytest.mark.parametrize("ttl", ["499", "600001"])
def test_the_ttl_of_the_checks_session_has_bounds(ttl: str) -> None:
    with pytest.raises(ConfigError, match="checks_session_ttl_ms"):
        load({}, {"COORDINATOR_TIMING_CHECKS_SESSION_TTL_MS": ttl})


def test_an_address_for_monitoring_needs_no_insecure() -> None:
    assert load({**MUTUAL, "http_address": "10.1.2.3:80"}, {}).http_address == "10.1.2.3:80"


@pytest.mark.parametrize(
    ("values", "for_peers", "for_clients"),
    [
        ({}, "machine:2380", "machine:2379"),
        ({"cluster": "n1=[fd00::1]:7"}, "[fd00::1]:7", "[fd00::1]:2379"),
        ({"advertised_peer_address": "inner:7"}, "inner:7", "inner:2379"),
        ({"advertised_client_address": "outer:443"}, "machine:2380", "outer:443"),
        (
            {"client_address": "10.0.0.1:1", "peer_address": "10.0.0.2:2"},
            "10.0.0.2:2",
            "10.0.0.1:1",
        ),
    ],
)
def test_a_node_never_announces_all_interfaces(
    values: dict[str, str], for_peers: str, for_clients: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: "machine")
    everywhere = {"client_address": "0.0.0.0:2379", "peer_address": "[::]:2380", "insecure": True}
    settings = load(everywhere | values, {})
    assert settings.address_for_peers == for_peers
    assert settings.address_for_clients(for_peers) == for_clients


def test_dns_may_serve_other_machines_without_insecure() -> None:
    assert not load({"dns_address": "10.1.2.3:53", "dns_allow_remote": True}, {}).insecure
