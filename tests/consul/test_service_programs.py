"""Runs random programs with services, nodes and checks on a real Consul and on our node, and compares the replies.

`PROGRAMS` sets the number of programs, and `SEED` the first seed. If the results of a program differ, its seed and its
requests are printed.
"""

import json
import os
import random

import dns.message
import dns.query
import dns.rcode
import pytest

from coordinator.naming import split_address
from tests.consul.comparison import Pair
from tests.consul.servers import real_consul
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.timeout(3_600)]

PROGRAMS = int(os.environ.get("PROGRAMS") or 30)
SEED = int(os.environ.get("SEED") or random.SystemRandom().randrange(1 << 20))
STEPS = 80

OWN_NODE = "ip-127-0-0-1"
NODES = ("ext-1", "ext-2")
NAMES = ("web", "Web", "order_service", "order-service")
IDS = ("a", "b", "host:c:80", "ns/d")
CHECKS = ("c1", "c2", "disk space", *(f"service:{id}" for id in IDS), "service:a:1", "service:a:2")
TAGS = ("blue", "Green", "secure=false", "rule=Host(`a b`)", "v1.2")
STATUSES = ("passing", "warning", "critical")

IGNORED = {"CreateIndex", "ModifyIndex", "ContentHash", "Definition", "Datacenter"}
IGNORED |= {"Proxy", "ServiceProxy"}
"""The fields whose values are not compared.

Indexes are compared by how they change. The other fields are empty, either on our node or in this version of Consul.
"""

COMPARISONS = (
    '"blue" in {s}Tags',
    '{s}Tags not contains "Green"',
    "{s}Tags is empty",
    "{s}Meta is not empty",
    "stage in {s}Meta",
    "{s}Meta.stage == test",
    '{s}Meta["stage"] != `test`',
    "es in {s}Meta.stage",
    "es not in {s}Meta.stage",
    "{s}Port == 80",
    "{s}Port != 81",
    "{s}Weights.Passing == 3",
    "{s}EnableTagOverride == true",
    '{s}ID matches "^[ab]$"',
    '{s}ID not matches "(?i)HOST"',
    '":" in {s}ID',
    '{s}Address == ""',
)
OF_ENTRIES = ("Checks.Status == passing", "Checks.Status != passing", 'Node.Node == "ext-1"')
INVALID = ("{s}Nothing == 1", "{s}Port == x", "{s}Tags == a", "(", "{s}Port ==", "1 in {s}Port")


@pytest.fixture(scope="module")
def real(tmp_path_factory):
    # By default, an agent takes minutes to forward a check's new output to the catalog.
    with real_consul(tmp_path_factory.mktemp("consul"), 'check_update_interval="0s"') as api:
        yield api


def comparable(value):
    """Returns a document without the documented differences: the order of lists, empty fields, and the servers."""
    if isinstance(value, list):
        items = [comparable(item) for item in value if not is_server(item)]
        return sorted(items, key=lambda item: json.dumps(item, sort_keys=True))
    if not isinstance(value, dict):
        return value
    ignored = IGNORED | {"consul"}
    if value.get("Node") == OWN_NODE:
        ignored |= {"ID", "Meta", "NodeMeta", "TaggedAddresses"}
    found = {name: comparable(each) for name, each in value.items() if name not in ignored}
    if "CheckID" in found:
        # The agent's own health endpoints omit these fields.
        found.pop("Type"), found.pop("ServiceTags")
    return {n: each for n, each in found.items() if each not in (None, {}, []) or n in NAMES}


def is_server(item):
    if not isinstance(item, dict):
        return False
    return "consul" in (item.get("Service"), item.get("ServiceName")) or item.get("Node") == "n1"


class Program:
    def __init__(self, pair, chance):
        self.pair, self.chance, self.pick = pair, chance, chance.choice
        self.seen = {}
        # An id keeps its service, as Consul would leave the old name in its checks.
        self.names = {id: self.pick(NAMES) for id in IDS}
        self.operations = {
            self.register: 8,
            self.deregister: 2,
            self.register_check: 3,
            self.deregister_check: 2,
            self.report: 5,
            self.maintain: 3,
            self.write_catalog: 4,
            self.delete_from_catalog: 2,
            self.read_service: 12,
            self.read_others: 12,
            self.resolve: 4,
        }

    def maybe(self, **fields):
        return {name: value for name, value in fields.items() if self.chance.random() < 0.5}

    def put(self, path, body=None, **query):
        self.pair.same("PUT", path, body, **query)

    def remove(self, kind, id):
        """This version of Consul reports success for an id that only another node has, and we don't."""
        path, real = f"agent/{kind}/deregister/{id.replace(' ', '%20')}", self.pair.real

        def ids_on(node):
            if kind == "check":
                return [each["CheckID"] for each in real.ask("GET", f"health/node/{node}").json]
            return (real.ask("GET", f"catalog/node/{node}").json or {}).get("Services") or ()

        own = id in real.ask("GET", f"agent/{kind}s").json
        if not own and any(id in ids_on(node) for node in NODES):
            assert self.pair.ours.ask("PUT", path).status == 404
        else:
            self.put(path)

    def service(self):
        return {"ID": self.pick(IDS)} | self.maybe(
            Address=self.pick(["10.0.0.1", "10.0.0.2", "fd00::1"]),
            Port=self.pick([0, 80, 81]),
            Tags=self.chance.sample(TAGS, self.chance.randrange(3)),
            Meta=self.maybe(stage=self.pick(["test", "live"]), long="x" * 512),
            Weights={"Passing": self.pick([1, 3]), "Warning": self.pick([0, 1, 2])},
        )

    def check(self, **more):
        return {"TTL": "1h"} | self.maybe(Status=self.pick(STATUSES), Notes="notes", **more)

    def register(self):
        body = self.service()
        body["Name"] = self.names[body["ID"]]
        body |= self.pick([{}, {"Check": self.check()}, {"Checks": [self.check(), self.check()]}])
        if self.chance.random() < 0.1:
            body |= self.pick(
                [
                    {"Name": ""},
                    {"Address": "0.0.0.0"},
                    {"Weights": {"Passing": 0}},
                    {"Check": {"TTL": "1h", "Status": "fine"}},
                    {"Check": {"TTL": "1h", "Interval": "1s"}},
                    {"Checks": [{}]},
                    {"Unknown": 1},
                ]
            )
        # This version of Consul ends a maintenance, too, when it replaces the checks.
        replaces = self.maybe(**{"replace-existing-checks": "true"})
        if replaces:
            self.pair.both("PUT", f"agent/service/maintenance/{body['ID']}", enable="false")
        self.put("agent/service/register", body, **replaces)

    def deregister(self):
        self.remove("service", self.pick(IDS))

    def register_check(self):
        body = {"Name": self.pick(CHECKS[:3]), **self.check(ServiceID=self.pick(IDS))}
        self.put("agent/check/register", body)

    def deregister_check(self):
        self.remove("check", self.pick(CHECKS))

    def report(self):
        known = [id for id in self.pair.real.get("agent/checks").json if not id.startswith("_")]
        if not known:
            return
        id, note = self.pick(sorted(known)).replace(" ", "%20"), self.pick(["", "slow"])
        if self.pick([True, False]):
            self.put(f"agent/check/{self.pick(['pass', 'warn', 'fail'])}/{id}", note=note)
        else:
            status = self.pick([*STATUSES, "fine"])
            self.put(f"agent/check/update/{id}", {"Status": status, "Output": note})

    def maintain(self):
        path = self.pick(["agent/maintenance", *(f"agent/service/maintenance/{id}" for id in IDS)])
        self.put(path, enable=self.pick(["true", "false", "false"]), **self.maybe(reason="why"))

    def write_catalog(self):
        service = self.service()
        service["Service"] = self.names[service["ID"]]
        check = {"CheckID": self.pick(CHECKS[:2]), "Name": "a check"}
        check |= self.maybe(Status=self.pick(STATUSES), Output="out", ServiceID=service["ID"])
        body = {"Node": self.pick(NODES), "Address": self.pick(["10.0.1.1", "10.0.1.2"])}
        body |= self.maybe(NodeMeta={"rack": self.pick("ab")}, Service=service, Check=check)
        self.put("catalog/register", body)

    def delete_from_catalog(self):
        what = self.pick([{}, {"ServiceID": self.pick(IDS)}, {"CheckID": self.pick(CHECKS[:2])}])
        self.put("catalog/deregister", {"Node": self.pick(NODES), **what})

    def expression(self, prefix, more=(), depth=2):
        if depth == 0 or self.chance.random() < 0.4:
            pool = INVALID if self.chance.random() < 0.03 else (*COMPARISONS, *more)
            return self.pick(pool).format(s=prefix)
        form = self.pick(["{} and {}", "{} or {}", "not ({})", "({} or {})", "not {}"])
        return form.format(*(self.expression(prefix, more, depth - 1) for _ in range(2)))

    def read(self, path, **query):
        theirs, ours = self.pair.both("GET", path, **query)
        if theirs.status == 500:
            assert ours.text.partition(":")[0] == theirs.text.partition(":")[0]
            return
        if not theirs.body.startswith((b"{", b"[", b"null")):
            assert ours.text == theirs.text
            return
        document = comparable(ours.json)
        assert document == comparable(theirs.json)
        assert ("X-Consul-Index" in ours.headers) == ("X-Consul-Index" in theirs.headers)
        if "X-Consul-Index" in ours.headers:
            key = path, json.dumps(query)
            before, index = self.seen.get(key, (None, 0))
            assert ours.index >= index + (document != before)
            self.seen[key] = document, ours.index

    def read_service(self):
        name, query = self.pick([*NAMES, "WEB"]), {}
        if self.chance.random() < 0.4:
            query = self.maybe(tag=self.pick(TAGS).lower(), **{"node-meta": "rack:a"})
            # With a tag, this version of Consul ignores the metadata of nodes.
            query.pop("node-meta" if "tag" in query else "", None)
        kind = self.pick(["health", "health", "catalog", "checks"])
        if kind == "checks":
            self.read(f"health/checks/{name}")
        elif kind == "catalog":
            query |= self.maybe(filter=self.expression("Service"))
            self.read(f"catalog/service/{name}", **query)
        else:
            query |= self.maybe(passing="", filter=self.expression("Service.", OF_ENTRIES))
            self.read(f"health/service/{name}", **query)

    def read_others(self):
        id, node = self.pick(IDS), self.pick([OWN_NODE, *NODES])
        if not self.pair.real.get("agent/services").json:
            # Our server does not list a caller as a node unless the caller has a service.
            self.put("agent/service/register", {"Name": self.names[id], "ID": id})
        match self.chance.randrange(4):
            case 0:
                self.read("agent/services", **self.maybe(filter=self.expression("")))
            case 1:
                path = self.pick([f"id/{id}", f"name/{self.pick(NAMES)}"])
                self.read(f"agent/health/service/{path}")
            case _:
                paths = ["agent/checks", f"agent/service/{id}", f"health/node/{node}"]
                paths += [f"health/state/{self.pick([*STATUSES, 'any'])}", "catalog/services"]
                paths += ["catalog/nodes", f"catalog/node/{node}", f"catalog/node-services/{node}"]
                self.read(self.pick(paths))

    def resolve(self):
        name = self.pick(
            [
                "web.service.consul",
                "WEB.service.dc1.consul",
                "blue.web.service.consul",
                "v1.2.web.service.consul",
                "_web._tcp.consul",
                "_web._green.service.consul",
                "web.service.dc2.consul",
                "nothing.service.consul",
                "ext-1.node.consul",
                "ext-2.node.dc1.consul",
            ]
        )
        kind = "A" if "node" in name else "SRV"
        self.pair.log.append(f"DNS {name} {kind}")
        code, wanted = resolved(self.pair.real, name, kind)

        def agrees():
            ours, found = resolved(self.pair.ours, name, kind)
            # If several instances have the same endpoint but different weights, Consul returns any one of them.
            same = found.keys() == wanted.keys() and all(wanted[e] <= found[e] for e in wanted)
            return ours == code and same

        # The checks of a node reach its instances a moment later.
        wait_until(agrees, 10, lambda: f"{resolved(self.pair.ours, name, kind)}, not {wanted}")

    def finish(self):
        for node in NODES:
            self.put("catalog/deregister", {"Node": node})
        for id in IDS:
            self.put(f"agent/service/deregister/{id}")
        for id in CHECKS[:3]:
            self.put(f"agent/check/deregister/{id.replace(' ', '%20')}")
        self.put("agent/maintenance", enable="false")


def resolved(api, name, kind):
    """Returns the code of the answer, and its addresses or endpoints with their priorities and weights."""
    host, port = split_address(api.dns)
    answer = dns.query.tcp(dns.message.make_query(name, kind), host, 60, port)
    records = [record for rrset in answer.answer for record in rrset]
    addresses = {r.name: r[0].address for r in answer.additional if hasattr(r[0], "address")}
    found = {}
    for record in records:
        if kind == "SRV":
            endpoint = addresses[record.target], record.port
            found.setdefault(endpoint, set()).add((record.priority, record.weight))
        else:
            found[record.address] = set()
    return dns.rcode.to_text(answer.rcode()), found


def test_programs_have_the_same_results(real, ours):
    for seed in range(SEED, SEED + PROGRAMS):
        program = Program(Pair(real, ours), random.Random(seed))
        weights = program.operations
        try:
            for run in program.chance.choices([*weights], [*weights.values()], k=STEPS):
                run()
            program.finish()
            assert ours.get("catalog/services").json == {"consul": []}
            assert [node["Node"] for node in ours.get("catalog/nodes").json] == ["n1"]
        except AssertionError as error:
            error.add_note("\n".join([f"seed {seed}:", *program.pair.log]))
            raise
