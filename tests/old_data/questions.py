"""What a node is asked about its data. A recording has the answers of its release, under the names of these functions.

Never change what a question returns, because the recorded answers can't follow. Add another question instead.
"""

import hashlib
import json
import re
from pathlib import Path

from tests.old_data.node import READER_TOKEN, Node

QUESTIONS = {}
ONLY_OF_FOLDER = set()
"""The questions about what a restored backup lacks."""
DRAINED_MACHINES = {"snapshot": "127.0.0.11", "journal": "127.0.0.12"}
"""The machines whose drains are in a recording's snapshot and in its journal."""


def question(function):
    QUESTIONS[function.__name__] = function
    return function


def question_to_folder(function):
    ONLY_OF_FOLDER.add(function.__name__)
    return question(function)


def answers(node: Node, names) -> dict:
    """Asks in the order of this file, in which the questions that write come last."""
    found = {name: ask(node) for name, ask in QUESTIONS.items() if name in names}
    return json.loads(json.dumps(found))


def pick(document, *names):
    return [document[name] for name in names]


@question
def keys(node):
    """Returns the digest and the revisions of every key outside `/system/`, whose keys the node itself changes."""
    return {
        repr(kv.key): (
            f"{hashlib.sha256(kv.value).hexdigest()[:16]} {kv.create_revision} {kv.mod_revision} {kv.version}"
        )
        for kv in node.client.range_all("", prefix=True)
        if not kv.key.startswith(b"/system/")
    }


@question_to_folder
def value_at_revision_100(node):
    return node.client.get("/released/keys/0003", revision=100).text


@question_to_folder
def history(node):
    return node.http("GET", "/api/v1/history?key=/shop/price")["versions"]


@question
def archive(node):
    return node.http("GET", "/api/v1/history?key=/config/orders/default.yaml")["versions"]


@question
def rights(node):
    return [
        node.http("GET", f"/api/v1/keys/{key}", user="ann") != 403
        for key in ("shop/price", "large/0")
    ]


@question
def quotas(node):
    return re.findall(r"/shop/|\b7\b|\b900\b", node.coordctl("quota list -o json"))


@question
def config(node):
    with node.client.config("orders", profile="prod") as merged:
        return merged.current


@question
def spring_sources(node):
    return [
        each
        for each in node.http("GET", "/spring/orders/prod")["propertySources"]
        if each["source"]
    ]


@question
def refusal_by_schema(node):
    return node.http("PUT", "/api/v1/keys/config/orders/default.yaml", "port: many")


@question
def flag(node):
    return json.loads(node.client.get("/flags/snow").text)


@question
def users_with_flag(node):
    with node.client.flags() as flags:
        return [number for number in range(200) if flags.get("snow", False, f"user-{number}")]


@question
def evaluated_flag(node):
    return node.http(
        "POST", "/ofrep/v1/evaluate/flags/snow", {"context": {"targetingKey": "user-1"}}
    )


@question
def flag_switched_off(node):
    context = {"context": {"targetingKey": "ann"}}
    return node.http("POST", "/ofrep/v1/evaluate/flags/rain", context)["value"]


@question
def topic(node):
    with node.client.topic("orders", keep=100).read(after=0) as messages:
        return [next(messages).text, next(messages).text]


@question
def webhooks(node):
    return [pick(each, "id", "url") for each in node.http("GET", "/api/v1/webhooks")["webhooks"]]


@question
def dead_service(node):
    return "reports" in json.dumps(node.http("GET", "/api/v1/dead-services"))


@question
def znodes(node):
    with node.zookeeper() as zk:
        paths = ["/snapshot", "/journal"]
        paths += [f"{parent}/{child}" for parent in paths for child in zk.get_children(parent)]
        return {
            path: [repr(zk.get(path)[0]), list(zk.get(path)[1]), repr(zk.get_acls(path)[0])]
            for path in paths
        }


@question
def consul_keys(node):
    fields = ("Key", "Value", "Flags", "CreateIndex", "ModifyIndex")
    return [pick(each, *fields) for each in node.consul("GET", "kv/?recurse")]


@question_to_folder
def consul_lock(node):
    return node.consul("GET", "kv/snapshot/lock")[0]["Session"]


@question
def instances(node):
    fields = ("ID", "Service", "Address", "Port", "Tags", "Meta")
    return [
        pick(each["Service"], *fields)
        for each in node.consul("GET", "health/service/order_service")
    ]


@question
def mirrored_instances(node):
    return [
        pick(each["Service"], "Address", "Port")
        for each in node.consul("GET", "health/service/pay.rpc")
    ]


@question
def external_nodes(node):
    fields = ("Node", "Address", "NodeMeta", "ServicePort")
    return [pick(each, *fields) for each in node.consul("GET", "catalog/service/db")]


@question
def prepared_query(node):
    return sorted(
        each["Service"]["ID"] for each in node.consul("GET", "query/orders/execute")["Nodes"]
    )


@question
def consul_policy(node):
    return pick(node.consul("GET", "acl/policy/name/reader"), "ID", "Rules")


@question
def consul_role(node):
    return node.consul("GET", "acl/role/name/readers")["Policies"]


@question
def read_with_token(node):
    return node.consul("GET", "kv/snapshot/flags?raw", token=READER_TOKEN)


@question
def listed_with_token(node):
    return node.consul("GET", "kv/snapshot/?keys", token=READER_TOKEN)


@question
def read_by_edited_policy(node):
    return node.consul("GET", "kv/journal/flags?raw", token=READER_TOKEN)


@question
def edited_token(node):
    return pick(node.consul("GET", "acl/token/self", token=READER_TOKEN), "Description", "Policies")


@question
def decisions(node):
    found = node.http("GET", "/api/v1/decisions")["decisions"]
    return [[each.get(name) for name in ("state", "service", "machine", "note")] for each in found]


@question
def sign_on(node):
    return node.client.get_sign_on()


@question
def users(node):
    return {name: node.client.get_user(name).roles for name in node.client.users()}


@question
def messages_of_pushes(node):
    return "first" in node.coordctl("config history billing")


@question
def changed_password_and_right(node):
    return [
        node.http(method, f"/api/v1/keys/{half}/none", user=half)
        for half in DRAINED_MACHINES
        for method in ("GET", "DELETE")
    ]


@question_to_folder
def next_in_sequence(node):
    with node.zookeeper() as zk:
        return zk.create("/snapshot/item-", sequence=True)


@question_to_folder
def flag_resumes_its_rollout(node):
    return "40" in node.http("POST", "/api/v1/flags/rain/on", {})["gets"]


@question
def flag_stays_disabled(node):
    node.client.put_flag("hail", {"variants": {"on": True, "off": False}, "defaultVariant": "on"})
    return json.loads(node.client.get("/flags/hail").text)["state"]


@question
def instances_under_decisions(node):
    states = []
    for half, drained in DRAINED_MACHINES.items():
        for id, address in (("repaired", "127.0.0.13"), ("new", drained)):
            with node.client.register(half, address, 80, id=id):
                states.append(
                    node.http("GET", f"/api/v1/services/{half}/{id}")["instance"]["state"]
                )
    return states


def imported(node: Node, export: Path) -> dict:
    """Imports an export of `/zk/journal/` to another place, and returns two of its znodes."""
    with node.zookeeper() as zk:
        zk.create("/imported")
        node.coordctl("import --prefix /zk/journal/ --to /zk/imported/", export)
        return {
            name: [repr(zk.get(f"/imported/{name}")[0]), repr(zk.get_acls(f"/imported/{name}")[0])]
            for name in ("empty", "안녕")
        }
