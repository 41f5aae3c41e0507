"""Makes every call of py-consul for test_every_call.py. Prints the calls' names and the outcome of each of ROWS."""

import base64
import contextlib
import inspect
import json
import os

import consul

c = consul.Consul()
LOST, LEARNER = os.environ["LOST_HOST"], os.environ["LEARNER"]
ID = "11111111-2222-3333-4444-555555555555"
RULES = {"key_prefix": {"app/": {"policy": "write"}}}
CONFIG = {"JWTValidationPubKeys": [os.environ["JWT_KEY"]], "ClaimMappings": {"sub": "job"}}
PLACE = {"Vec": [0.5] * 8, "Error": 1.5, "Adjustment": 0, "Height": 0}
got = {}
"""The results of earlier rows."""


class Begun(Exception):
    pass


def monitor(call):
    """Tests the call that streams the log. Aborts when the response begins, as py-consul would wait for its end."""

    def begun(response, **_):
        response.raise_for_status()
        response.close()
        raise Begun

    c.http.session.hooks["response"].append(begun)
    try:
        with contextlib.suppress(Begun):
            return call() and False
        return True
    finally:
        c.http.session.hooks["response"].remove(begun)


def status(check):
    return c.agent.checks()[check]["Status"]


def id_of(row, field="ID"):
    return got[row][field]


def names(found, field="Name"):
    return {each[field] for each in found}


def token():
    return id_of("acl.token.create", "AccessorID")


def rule():
    return id_of("acl.binding_rule.create")


def session():
    return got["session.create"]


def without_gossip(*given):
    """Returns a row for a keyring call, which must fail as it does on a Consul without gossip encryption."""

    def row(call):
        try:
            return call(*given) and False
        except consul.ConsulException as error:
            return str(error).startswith("500") and "(encryption not enabled)" in str(error)

    return row


def refused(*rows):
    """Returns rows for calls that have no result to check. Each string has a call's name and its arguments."""
    return {name: lambda f, given=given: f(*given) for name, *given in map(str.split, rows)}


# Each row is a function that gets the library's method, and returns a true value if the method's result is right.
ROWS = {
    "kv.put": lambda f: f("app/a", "1"),
    "kv.get": lambda f: f("app/a")[1]["Value"] == b"1",
    "txn.put": lambda f: f(
        [{"KV": {"Verb": "set", "Key": "b", "Value": base64.b64encode(b"2").decode()}}]
    )["Results"],
    "kv.delete": lambda f: f("b") and c.kv.get("b")[1] is None,
    "event.fire": lambda f: f("deploy", "now"),
    "event.list": lambda f: f("deploy")[1][0]["Payload"] == b"now",
    "agent.self": lambda f: f()["Config"]["NodeName"] == "db1",
    "agent.members": lambda f: "db1" in names(f()),
    "agent.join": lambda f: f("db1"),
    "agent.force_leave": lambda f: f(LOST) and LOST not in names(c.agent.members()),
    "agent.reload": lambda f: f(),
    "agent.monitor": monitor,
    "agent.service.register": lambda f: f("web", port=80, tags=["blue"]),
    "agent.services": lambda f: f()["web"]["Port"] == 80,
    "agent.service_definition": lambda f: f("web")["Tags"] == ["blue"],
    "agent.check.register": lambda f: f("c", consul.Check.ttl("1h"), service_id="web"),
    "agent.checks": lambda f: f()["c"]["ServiceID"] == "web",
    "agent.check.ttl_warn": lambda f: f("c") and status("c") == "warning",
    "agent.check.ttl_fail": lambda f: f("c") and status("c") == "critical",
    "agent.check.ttl_pass": lambda f: f("c") and status("c") == "passing",
    "health.checks": lambda f: "c" in names(f("web")[1]),
    "agent.check.deregister": lambda f: f("c") and "c" not in c.agent.checks(),
    "agent.service.maintenance": lambda f: (
        f("web", "true") and c.agent.checks() and f("web", "false")
    ),
    "agent.maintenance": lambda f: f("true") and c.agent.checks() and f("false"),
    "catalog.register": lambda f: f("far", "127.0.0.9", service={"Service": "db"}),
    "catalog.datacenters": lambda f: f() == ["dc1"],
    "catalog.nodes": lambda f: {"db1", "far"} <= names(f()[1], "Node"),
    "catalog.node": lambda f: "db" in f("far")[1]["Services"],
    "catalog.services": lambda f: f()[1]["web"] == ["blue"],
    "catalog.service": lambda f: names(f("web")[1], "Node") == {"db1"},
    "health.service": lambda f: f("web")[1][0]["Service"]["Port"] == 80,
    "health.node": lambda f: "serfHealth" in names(f("db1")[1], "CheckID"),
    "health.state": lambda f: "db1" in names(f("passing")[1], "Node"),
    "query.create": lambda f: f("web", "front"),
    "query.update": lambda f: f(id_of("query.create"), "db", "front"),
    "query.list": lambda f: names(f()) == {"front"},
    "query.get": lambda f: f(id_of("query.create"))[0]["Service"]["Service"] == "db",
    "query.execute": lambda f: f("front")["Nodes"][0]["Node"]["Node"] == "far",
    "query.explain": lambda f: f("front")["Query"]["Name"] == "front",
    "query.delete": lambda f: f(id_of("query.create")) and c.query.list() == [],
    "catalog.deregister": lambda f: f("far") and c.catalog.service("db")[1] == [],
    "agent.service.deregister": lambda f: f("web") and c.agent.services() == {},
    "session.create": lambda f: f("job", ttl=600),
    "session.info": lambda f: f(session())[1]["Node"] == "db1",
    "session.list": lambda f: names(f()[1]) == {"job"},
    "session.node": lambda f: names(f("db1")[1]) == {"job"},
    "session.renew": lambda f: f(session())["ID"] == session(),
    "session.destroy": lambda f: f(session()) and c.session.list()[1] == [],
    "acl.policy.create": lambda f: f("app"),
    "acl.policy.update": lambda f: f(id_of("acl.policy.create"), "app", rules=RULES),
    "acl.policy.read": lambda f: json.loads(f(id_of("acl.policy.create"))["Rules"]) == RULES,
    "acl.policy.list": lambda f: names(f()) == {"app", "global-management"},
    "acl.role.create": lambda f: f("team"),
    "acl.role.update": lambda f: f(id_of("acl.role.create"), "team", policies_name=["app"]),
    "acl.role.read": lambda f: names(f(id_of("acl.role.create"))["Policies"]) == {"app"},
    "acl.role.read_by_name": lambda f: f("team")["ID"] == id_of("acl.role.create"),
    "acl.role.list": lambda f: names(f(id_of("acl.policy.create"))) == {"team"},
    "acl.token.create": lambda f: f(policies_name=["app"], secret_id=ID),
    "acl.token.update": lambda f: f(token(), description="a", roles_name=["team"]),
    "acl.token.read": lambda f: names(f(token())["Roles"]) == {"team"},
    "acl.token.read_self": lambda f: f(ID)["AccessorID"] == token(),
    "acl.token.clone": lambda f: f(token(), description="b")["SecretID"] != ID,
    "acl.token.list": lambda f: names(f(), "Description") == {"a", "b"},
    "acl.token.delete": lambda f: f(token()) and len(c.acl.token.list()) == 1,
    "acl.role.delete": lambda f: f(id_of("acl.role.create")) and c.acl.role.list() == [],
    "acl.policy.delete": lambda f: f(id_of("acl.policy.create")) and len(c.acl.policy.list()) == 1,
    "acl.bootstrap": lambda f: names(f(ID)["Policies"]) == {"global-management"},
    "acl.templated_policy.list": lambda f: "builtin/dns" in f(),
    "acl.templated_policy.read": lambda f: "{{.Name}}" in f("builtin/node")["Template"],
    "acl.templated_policy.preview": lambda f: (
        'node "a"' in f("builtin/node", {"Name": "a"})["Rules"]
    ),
    "acl.auth_method.create": lambda f: f("ci", "jwt", config=CONFIG),
    "acl.auth_method.update": lambda f: f("ci", "jwt", config=CONFIG, max_token_ttl="1h"),
    "acl.auth_method.read": lambda f: f("ci")["Config"] == CONFIG,
    "acl.auth_method.list": lambda f: names(f(), "MaxTokenTTL") == {"1h0m0s"},
    "acl.binding_rule.create": lambda f: f("ci", "role", "team"),
    "acl.binding_rule.update": lambda f: f(rule(), "ci", "service", "${value.job}"),
    "acl.binding_rule.read": lambda f: f(rule())["BindType"] == "service",
    "acl.binding_rule.list": lambda f: names(f("ci"), "ID") == {rule()},
    "acl.login": lambda f: f("ci", os.environ["JWT"]),
    "acl.logout": lambda f: (
        names(c.acl.token.list(authmethod="ci")[0]["ServiceIdentities"], "ServiceName") == {"web"}
        and f(id_of("acl.login", "SecretID"))
        and c.acl.token.list(authmethod="ci") == []
    ),
    "acl.binding_rule.delete": lambda f: f(rule()) and c.acl.binding_rule.list() == [],
    "acl.auth_method.delete": lambda f: f("ci") and c.acl.auth_method.read("ci") is None,
    "status.leader": lambda f: f() in c.status.peers(),
    "status.peers": lambda f: len(f()) == 3,
    "coordinate.datacenters": lambda f: names(f(), "Datacenter") == {"dc1"},
    "coordinate.update": lambda f: f("db1", PLACE),
    "coordinate.node": lambda f: f("db1")[1][0]["Coord"] == PLACE,
    "coordinate.nodes": lambda f: names(f()[1], "Node") == {"db1"},
    "snapshot.save": lambda f: f(),
    "snapshot.restore": lambda f: (
        c.kv.put("app/a", "2") and f(got["snapshot.save"]) and c.kv.get("app/a")[1]["Value"] == b"1"
    ),
    "operator.raft_config": lambda f: LEARNER in names(f()["Servers"], "Address"),
    "operator.autopilot_health": lambda f: f()["Healthy"] is False,
    "operator.raft_remove_peer": lambda f: f(LEARNER),
    "operator.autopilot_configuration": lambda f: f()["CleanupDeadServers"] is False,
    "operator.usage": lambda f: f()["Usage"]["dc1"]["Nodes"] > 3,
    "operator.raft_transfer_leader": lambda f: f(),
    "operator.update_autopilot_configuration": lambda f: (
        f(max_trailing_logs=250, cas=c.operator.autopilot_configuration()["ModifyIndex"])
        and c.operator.autopilot_configuration()["MaxTrailingLogs"] == 250
    ),
    "operator.keyring_list": without_gossip(),
    "operator.keyring_install": without_gossip("k"),
    "operator.keyring_use": without_gossip("k"),
    "operator.keyring_remove": without_gossip("k"),
    "agent.metrics": lambda f: "coordinator_agent_services" in names(f()["Gauges"]),
    "agent.token.set": lambda f: f("default", ID),
    "agent.token.set_default": lambda f: f(""),
    "agent.token.set_agent": lambda f: f(""),
    "agent.token.set_agent_recovery": lambda f: f(ID),
    "agent.token.set_config_file_service_registration": lambda f: f(ID),
    "config.set": lambda f: f("service-defaults", "web"),
    "connect.ca.update_configuration": lambda f: f("consul", {}),
    **refused(
        "agent.token.set_replication t",
        *("agent.connect.authorize web uri 1", "agent.connect.ca.roots"),
        *("agent.connect.ca.leaf web", "catalog.connect web", "catalog.gateway_services web"),
        *("health.connect web", "health.ingress web", "discovery_chain.get web"),
        *("config.get kind web", "config.list kind", "config.delete kind web"),
        *("connect.ca.roots", "connect.ca.configuration", "connect.intentions.list"),
        *("connect.intentions.upsert a b", "connect.intentions.read a b"),
        *("connect.intentions.delete a b", "connect.intentions.check a b"),
        "connect.intentions.match source a",
    ),
    "agent.leave": lambda f: f(),
}


def calls_in(part, path="", seen=None):
    """Yields the public methods of a client's API objects. An object with two names appears only under the first."""
    seen = {id(part)} if seen is None else seen
    for name, each in vars(part).items():
        if type(each).__module__.startswith("consul.api.") and id(each) not in seen:
            seen.add(id(each))
            for method, call in inspect.getmembers(each, inspect.ismethod):
                if not method.startswith("_"):
                    yield f"{path}{name}.{method}", call
            yield from calls_in(each, f"{path}{name}.", seen)


calls, outcomes = dict(calls_in(c)), {}
for name, row in ROWS.items():
    try:
        got[name] = row(calls[name])
        outcomes[name] = "ok" if got[name] else f"wrong result: {got[name]!r}"
    except Exception as error:
        outcomes[name] = str(error) if isinstance(error, consul.ConsulException) else repr(error)
print(json.dumps({"calls": [*calls], "outcomes": outcomes}))
