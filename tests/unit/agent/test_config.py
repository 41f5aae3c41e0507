"""Tests how the agent reads Consul's configuration files, in the forms that people write."""

import pytest
from click.testing import CliRunner

from coordinator.agent import config, files
from coordinator.agent.registry import LocalCheck, Registry
from coordinator.cli import main
from coordinator.errors import ConfigError
from coordinator.gateways.consul.durations import SECOND, Duration
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.requests import Check

HCL = r"""
# A comment, // and another.
"node_name" = "db1"
enable_local_script_checks = true
encrypt = "key"
ports { http = 1 }
ports { dns = -1, grpc = 8502 }
node_meta { "a.b" = "1" }
service {
  name = "web"
  check { tcp = "localhost:80" interval = "1s" }
  check {
    id = "script"
    args = ["printf", "a\tb\\n \"c\" ${d} \u00e9\\",]
    interval = "1s"
    notes = <<END
a\n
END
  }
}
service { name = "api" port = 81 }
"""


def load(tmp_path, **contents):
    for name, content in contents.items():
        file = tmp_path / name.replace("_", ".")
        file.write_bytes(content if isinstance(content, bytes) else content.encode())
    return config.load(list(files.read_all([str(tmp_path)])), Registry())


@pytest.mark.ci
@pytest.mark.parametrize(
    "content",
    [HCL.encode(), HCL.replace("\n", "\r\n").encode("utf-8-sig"), HCL.encode("utf-16")],
    ids=["plain", "windows", "utf-16"],
)
def test_hcl(tmp_path, content):
    found = load(tmp_path, a_hcl=content, b_json='{"node_meta": {"c": "2"}}', c_hcl_bak="{")
    options, registry = found.options, found.registry
    assert (options.node_name, options.ports.http, options.ports.dns) == ("db1", 1, -1)
    assert options.node_meta == {"a.b": "1", "c": "2"}
    assert {id: each.definition.port for id, each in registry.services.items()} == {
        "web": 0,
        "api": 81,
    }
    assert [*registry.checks] == ["service:web:1", "script"]
    assert registry.checks["script"].command == ["printf", 'a\tb\\n "c" ${d} é\\']
    assert registry.checks["script"].definition.notes == "a\\n\n"
    assert found.ignored == ["encrypt", "ports.grpc"]


@pytest.mark.ci
@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("a_json", '{\n"a": 1,\n}', "line [23]"),
        ("a_json", "[]", "line 1: it must be an object"),
        ("a_hcl", "a = 1\nb = }\n", "line 2: unexpected"),
        ("a_hcl", "service {\nname = 1\n", "line 2: it ends before"),
        ("a_hcl", '\nports {\nhttp = "x"\n}', "line 3: Expected `int`"),
        ("a_hcl", "\nverify_outgoing = 1", "line 2: Expected `bool`"),
        ("a_hcl", "\nacl { defaut_policy = 1 }", "line 2: acl.defaut_policy is no setting"),
        ("a_hcl", "\nserver = true", "line 2: server: an agent is no server"),
        ("a_hcl", "ports {\nhttps = 8501 }", "line 2: ports.https"),
        ("a_hcl", 'acl {\ndown_policy = "allow" }', "line 2: only deny"),
        ("a_hcl", 'acl { tokens {\nagent = "a\\n" } }', "line 2: a token has a line break"),
        ("a_hcl", '\nservice { name = "a" token = "a\\n" }', "line 2: a token has a line break"),
        (
            "a_hcl",
            '\nwatches = [{ type = "nodes" handler = "true" token = "a\\r" }]',
            "line 2: a token has a line break",
        ),
        ("a_hcl", '\nhttp_config { allow_write_http_from = ["a"] }', "line 2: 'a' does not"),
        ("a_hcl", "\nverify_outgoin = true", "line 2: verify_outgoin is no setting"),
        ("a_hcl", '\ncheck { name = "a" args = ["true"] interval = "1s" }', "line 2: Scripts are"),
        ("a_hcl", '\ncheck { name = "a" ttl = "1s" service_id = "b" }', "line 2: ServiceID"),
        (
            "a_hcl",
            '\nservice { name = "a" connect { sidecar_service {} } }',
            "line 2: The service mesh",
        ),
        (
            "a_hcl",
            'service { name = "a" port = 1 }\nservice { name = "b"\nport = "x" }',
            "line 3: Exp",
        ),
        ("a_hcl", '\nwatches = [{ type = "key" key = "a" }]', "line 2: a watch needs either"),
    ],
)
def test_errors_name_the_file_and_the_line(tmp_path, name, content, message):
    with pytest.raises(ConfigError, match=f"{name.replace('_', '.')}: {message}"):
        load(tmp_path, **{name: content})


@pytest.mark.ci
@pytest.mark.parametrize(
    ("options", "status", "said"),
    [
        (["-retry-join=127.0.0.1"], 0, "Services: api web\n"),
        ([], 2, "--nodes"),
        (["--nodes", "192.0.2.1"], 2, "unencrypted"),
        (["--nodes", "http://127.0.0.1", "-hcl", "verify_outgoing = true"], 2, "needs ca_file"),
        (["--nodes", "https://127.0.0.1:8500", "-hcl", "verify_outgoing = true"], 0, "Services"),
        (["--nodes", "127.0.0.1", "-hcl", "verify_outgoing = true"], 2, "needs ca_file"),
        (["--nodes", "127.0.0.1", "-client", "{{ GetIP }}"], 2, "`GetIP` is not supported"),
        (["--nodes", "127.0.0.1", "-hcl", 'ca_file = "none.pem"'], 2, "can't read none.pem"),
        (["--nodes", "127.0.0.1", "-hcl", 'cert_file = "none.pem"'], 2, "and key_file"),
        (["--nodes", "127.0.0.1", "-hcl", 'node_id = "a"'], 2, "must be a UUID"),
        (["--nodes", "127.0.0.1", "-hcl", 'watches { type = "nodes" args = ["./no"] }'], 0, "./no"),
    ],
)
def test_consuls_options(tmp_path, options, status, said):
    (tmp_path / "a.hcl").write_text(HCL)
    folders = f"-config-dir={tmp_path}", "-data-dir", str(tmp_path / "data")
    address = "-bind", '{{ GetInterfaceIP "lo" }}'
    done = CliRunner().invoke(main, ["agent", "--validate", *folders, *address, *options])
    assert done.exit_code == status and said in done.output, done.output


@pytest.mark.parametrize(
    "content",
    [
        ' {\n"ports": {"http": 1}, "recursors": null}',
        '{"ports": {"http": 1,},}',
        "ports { http = 1 },",
        'ports = { http = 1, }, recursors = ["a", "b",],',
        'ports { http = 1 }\ncheck { name = "nightly", ttl = "25h", },',
    ],
)
def test_what_else_consul_reads_as_hcl(tmp_path, content):
    assert load(tmp_path, a_hcl=content).options.ports.http == 1


def test_a_remembered_check_runs_no_script():
    check = LocalCheck.of(Check(name="a", args=["true"], interval=Duration(SECOND)))
    with pytest.raises(ConsulError, match="Scripts are disabled"):
        check.plan()


def test_services_have_the_defaults_of_consuls_files(tmp_path):
    content = """
    service { name = "a" port = 80.0 weights { warning = 0 } meta = [] check {} }
    service {
      name = "b"
      weights { passing = 5 }
      meta { true_client_ip = <<-END
        on
        END
      }
      check { ttl = "1s" }
      checks = [{ http = "http://localhost" interval = "1s" header { A = ["TOKEN"] } }]
    }
    """
    registry = load(tmp_path, a_hcl=content.replace("TOKEN", "x" * 16_384)).registry
    a, b = (each.definition for each in registry.services.values())
    assert [(each.weights.passing, each.weights.warning) for each in (a, b)] == [(1, 0), (5, 1)]
    assert (a.port, b.meta) == (80, {"true_client_ip": "on\n"})
    types = {id: check.plan()[0] for id, check in registry.checks.items()}
    assert types == {"service:b:1": "ttl", "service:b:2": "http"}


@pytest.mark.parametrize("keys", [("check", "checks"), ("checks", "check")])
def test_checks_are_numbered_in_the_order_of_the_file(tmp_path, keys):
    blocks = " ".join(f'{key} {{ name = "{key}" ttl = "1s" }}' for key in keys)
    checks = load(tmp_path, a_hcl=f'service {{ name = "a" {blocks} }}').registry.checks
    assert (checks["service:a:1"].name, checks["service:a:2"].name) == keys
