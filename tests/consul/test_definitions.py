"""Given the same service definitions, Consul's agent and ours accept, list and resolve the same services.

Each value below is tried alone, and then in seeded combinations. Health checks point to a port that the test has
reserved.
"""

import json
import random
import re
import socket
from urllib.parse import quote

import dns.message
import dns.query
import pytest

from tests.consul.agents import CHECK_FIELDS, SERVICE_FIELDS
from tests.consul.processes import COORDINATOR, Processes
from tests.consul.servers import Api, real_consul
from tests.support.ports import find_free_ports
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

SEED, COMBINATIONS = 1, 60
HOST = "ip-127-0-0-1"
SETTINGS = 'advertise_addr_ipv6 = "::1"'
TTL = {"ttl": "1h"}
HTTP = {"http": "http://127.0.0.1:PORT/", "interval": "1h"}
TCP = {"tcp": "127.0.0.1:PORT", "interval": "1h"}
URL_ENDS = "", "?q=SELECT%201", "?", "#a", "/a b", "/é?é", "//a", "/a?b#c", "/" + "a" * 3000
HEADERS = [
    {},
    {"Authorization": ["Bearer " + "x" * 1300]},
    {"Cookie": ["x" * 7000]},
    {"A": ["b", "c"], "Host": ["web"]},
    {"A": []},
    {"A": [""]},
    {"A": ["b\tc é"]},
    {"A": "b"},
    {"Connection": ["close"], "Content-Length": ["0"]},
    {"check": ["a"]},
]
CHECKS = [
    {},
    {"name": ""},
    {"name": "nothing"},
    {"interval": "1h"},
    {"http": HTTP["http"]},
    {"alias_service": "other"},
    {"grpc": "127.0.0.1:PORT/a.B", "interval": "1h"},
    *({"ttl": each} for each in ("1h", "1.5h", "100h", "0s", "-1s", "1d", "10", "", 10**12)),
    *(TTL | {"status": each} for each in ("passing", "warning", "")),
    TTL | {"name": "a b", "notes": 'é\n"${a}" \\'},
    TTL | {"notes": "a" * 5000},
    TTL | {"id": "a/b c"},
    TTL | {"CheckID": "a"},
    TTL | {"interval": "1h"},
    TTL | {"http": "", "args": []},
    TTL | {"deregister_critical_service_after": "1000h"},
    TTL | {"misspelt": 1},
    TCP,
    TCP | HTTP,
    TCP | {"tcp": "localhost:PORT", "timeout": "2h"},
    TCP | {"interval": "100h", "timeout": "0s"},
    TCP | {"success_before_passing": 500, "failures_before_critical": -1},
    HTTP | {"http": "HTTP://a:b%40@LOCALHOST:PORT"},
    *(HTTP | {"http": f"http://127.0.0.1:PORT{end}"} for end in URL_ENDS),
    *(HTTP | {"header": each} for each in HEADERS),
    *(HTTP | {"method": each} for each in ("", "head", "POST")),
    HTTP | {"method": "POST", "body": "a" * 5000},
]
WEIGHTS = [
    {},
    {"passing": 3, "warning": 2},
    *({name: each} for name in ("passing", "warning") for each in (0, 5, -1, 65_535, 65_536)),
]
TAGGED = [
    {},
    {"lan_ipv6": {"address": "fd00::6", "port": 1}},
    {"lan_ipv4": {"address": "127.0.0.4"}},
    {"wan_ipv6": {"address": "fd00::7"}, "lan": {"address": "127.0.0.5"}},
    {"wan": {}},
]
ADDRESSES = ["", "127.0.0.3", "fd00::3"]
KEYS = "true_client_ip", "falsey", "true-a", "e1", "_a", "1a", "check", "namespace", "version"
FIELDS = {
    "name": ["", "Web_1", "a.b", "a b", "é", "a" * 200, 1],
    "id": ["", "a:b/c", "é 1", "a" * 300],
    "address": [*ADDRESSES, "localhost", "[fd00::3]"],
    "port": [0, 80, 65_535, "80", 80.0, None],
    "tags": [[], ["b", "a", "b"], [""], ["a=`b` && ${c}"], ["é"], "a", [1], None],
    "meta": [
        {},
        [],
        {"a": ""},
        {"a": 1},
        {"a": True},
        {"a": None},
        {"a.b": "c"},
        *({key: "1+a"} for key in KEYS),
    ],
    "weights": [*WEIGHTS, {"Passing": 2, "Warning": None}, None, [], [{"passing": 2}]],
    "tagged_addresses": TAGGED,
    "enable_tag_override": [True, False, "true", 1],
    "connect": [{}, {"native": False}],
    "proxy": [{}],
    "kind": [""],
    "token": [""],
    "check": [*CHECKS, None, [], [TTL]],
    "checks": [[], [{}], [TTL], [TCP, TTL], [TTL, {}], TTL, {}, None],
}

STRICTER = [
    {"name": "a/b"},
    *({"address": each} for each in ("0.0.0.0", "127.0.0.3:80", "http://localhost")),
    *({"port": each} for each in (65_536, -1, 80.5)),
    {"tags": ["a\n"]},
    {"check": TTL | {"status": "unknown"}},
    *({"check": HTTP | {"method": each}} for each in ("PATCH", "DELETE")),
    *({"check": HTTP | {"header": {each: ["a"]}}} for each in ("Upgrade", "TE", "Expect")),
]
"""Consul accepts these definitions from files, and the manual says that our agent refuses them."""
LENIENT = [
    {"meta": {"a.b": "c"}},
    *({"checks": each} for each in ([{}], [TTL, {}], TTL, {})),
    *({"check": each} for each in ({}, {"ttl": ""}, {"ttl": 10**12}, {"alias_service": "other"})),
    {"check": TTL | {"CheckID": "a"}},
    {"check": TTL | {"id": "a/b c"}},
    {"check": TCP | {"success_before_passing": 500, "failures_before_critical": -1}},
]
"""Definitions that our agent may accept although Consul refuses them.

The main reason is that our agent accepts the same spellings in files and in requests.
"""
VERBATIM = "verbatim"
"""The value of a field with this name is written into an HCL file as it is."""
HCL_ONLY = [
    "meta { a = <<-END\n    b\n      c\n    END\n}",
    "meta { a = <<-END\n\tb\n\t\tc\n\tEND\n}",
    'meta { a = <<END\n  "b"\\n\nEND\n}',
    "meta { a = <<END\nb\n  END\n}",
    "meta { a = <<END\nEND\n}",
    'meta { a = "${b("c")} $${d} # e" }',
    'meta = { a = "b", "c" = "d", }',
    'tagged_addresses "lan" { address = "127.0.0.5" }',
    'tags = [ # a\n "b", /* c */ "d", // e\n]',
    'tags = ["a"] tags = ["b"]',
    'checks { ttl = "1h" } checks { ttl = "2h" name = "b" }',
    'checks = [{ ttl = "1h" }, { ttl = "2h", },]',
    "port = 0x50",
    "port = 1e3",
    "port = 1 port = 2",
    "Port = 80",
]


def as_hcl(block):
    """Returns the content of a block in HCL, which has no null."""

    def written(value):
        if isinstance(value, dict):
            return f"{{\n{as_hcl(value)}}}"
        if isinstance(value, list):
            return f"[{', '.join(written(each) for each in value if each is not None)}]"
        return json.dumps(value, ensure_ascii=False)

    lines = []
    for name, value in block.items():
        key = name if re.fullmatch(r"[A-Za-z_][\w.-]*", name) else json.dumps(name)
        if name == VERBATIM:
            lines.append(f"{value}\n")
        elif value is not None:
            lines.append(f"{key} {'' if isinstance(value, dict) else '= '}{written(value)}\n")
    return "".join(lines)


class Agent:
    """An agent of either kind, which has one definition at a time."""

    def __init__(self, api, folder, port):
        self.api, self.folder, self.port = api, folder, port

    def give(self, form, fields):
        """Replaces the definition. Returns the listed services and checks, or None if the agent refuses it."""
        service = json.loads(json.dumps({"name": "web"} | fields).replace("PORT", str(self.port)))
        for id in self.api.get("agent/services").json:
            assert self.api.put(f"agent/service/deregister/{quote(id)}").status == 200
        if form == "http":
            self.reply = self.api.put("agent/service/register", service)
        else:
            file = self.folder / f"service.{form}"
            file.write_text((as_hcl if form == "hcl" else json.dumps)({"service": service}))
            self.reply = self.api.put("agent/reload")
            file.unlink()
        if self.reply.status != 200:
            return None
        services = self.listed("services", (*SERVICE_FIELDS, "EnableTagOverride"))
        return services, self.listed("checks", CHECK_FIELDS)

    def listed(self, kind, names):
        found = self.api.get(f"agent/{kind}").json
        for each in found.values():
            if each.get("Type") != "ttl":
                # The status of other checks depends on whether they have run yet.
                each.pop("Status", None)
        return {id: {n: each[n] for n in names if each.get(n)} for id, each in found.items()}

    def resolve(self, name, kind):
        host, port = self.api.dns.split(":")
        reply = dns.query.udp(dns.message.make_query(name, kind), host, 10, int(port))
        return reply.rcode(), sorted(str(record) for each in reply.answer for record in each)


@pytest.fixture
def agents(ours, tmp_path):
    """Yields Consul's agent and ours."""
    folders = tmp_path / "real.d", tmp_path / "ours.d"
    for folder in folders:
        folder.mkdir()
    with (
        socket.create_server(("127.0.0.1", 0)) as target,
        real_consul(tmp_path / "real", SETTINGS, options=[f"-config-dir={folders[0]}"]) as real,
        Processes(tmp_path) as processes,
    ):
        web, names = find_free_ports(2)
        options = (
            f"-node={HOST} -data-dir=data -config-dir=ours.d -http-port={web} -dns-port={names}"
        )
        command = *COORDINATOR, "agent", "--nodes", ours.address, "-hcl", SETTINGS
        processes.start("agent", *command, *options.split())
        wait_until(lambda: "is ready" in processes.log("agent"), 60, lambda: processes.log("agent"))
        own, port = Api(f"127.0.0.1:{web}", f"127.0.0.1:{names}"), target.getsockname()[1]
        yield Agent(real, folders[0], port), Agent(own, folders[1], port)
        own.put("agent/leave")


@pytest.mark.parametrize("form", ["json", "hcl", "http"])
def test_both_accept_and_list_the_same(agents, form):
    (real, own), differences = agents, []

    def both_accept(fields):
        if form != "http" and {"check", "checks"} <= fields.keys():
            # As the manual says, the generated ids only equal Consul's if `checks` comes first in the file.
            fields = {"checks": fields["checks"]} | fields
        wanted, found = real.give(form, fields), own.give(form, fields)
        if wanted != found and (wanted or fields not in LENIENT):
            told = wanted or real.reply.text, found or own.reply.text
            differences.append(
                f"{fields!s:.150}\n  Consul: {told[0]!s:.330}\n  ours: {told[1]!s:.330}"
            )
        return wanted and wanted == found

    valid = {
        name: [each for each in values if both_accept({name: each})]
        for name, values in FIELDS.items()
    }
    for text in HCL_ONLY if form == "hcl" else ():
        both_accept({VERBATIM: text})
    both_accept({"check": TTL, "checks": [TCP]})
    chance = random.Random(SEED)
    for _ in range(COMBINATIONS):
        names = chance.sample([name for name in valid if valid[name]], 7)
        both_accept({name: chance.choice(valid[name]) for name in names})
    assert not differences, "\n".join(differences)
    assert all(valid.values())


def test_the_documented_refusals(agents):
    real, own = agents
    for fields in STRICTER:
        assert real.give("json", fields) and not own.give("json", fields), fields


def test_both_resolve_the_same_addresses(agents):
    names = "web.service.consul", "blue.web.service.consul", f"{HOST}.node.consul"

    def answers():
        return [[each.resolve(n, kind) for n in names for kind in ("A", "AAAA")] for each in agents]

    for address in ADDRESSES:
        for tagged in TAGGED:
            fields = {"address": address, "tagged_addresses": tagged, "tags": ["blue"]}
            assert all(each.give("http", fields) for each in agents)
            wanted, found = answers()
            assert found == wanted, fields
