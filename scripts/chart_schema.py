"""Builds the JSON schema of the Helm chart's values from their defaults and from the settings of a node."""

from functools import partial
from typing import Any, cast

from coordinator.server.gateways import SECTIONS
from coordinator.settings.load import all_settings

Schema = dict[str, Any]

TYPES = {bool: "boolean", int: "integer", str: "string"}
SET_BY_CHART = frozenset(
    {
        *("name", "cluster", "cluster_token", "join", "join_secret", "rejoin"),
        *("data_dir", "backup_dir", "auth_from_start", "dns_allow_remote"),
        *("tls_cert_file", "tls_key_file", "tls_client_ca_file"),
        *("peer_tls_cert_file", "peer_tls_key_file", "peer_tls_ca_file"),
    }
)
"""The settings that the chart sets itself. The chart's value `settings` refuses them, and all address settings."""


def closed(properties: Schema, *required: str) -> Schema:
    """Returns the schema of an object that has no other properties."""
    schema = {"type": "object", "additionalProperties": False, "properties": properties}
    return schema | ({"required": required} if required else {})


def text(pattern: str) -> Schema:
    return {"type": "string", "pattern": f"^({pattern})$"}


def array(items: Schema) -> Schema:
    return {"type": "array", "items": items}


OBJECT, STRING = {"type": "object"}, {"type": "string"}
STRINGS_BY_NAME = {"type": "object", "additionalProperties": STRING}
DNS_NAME = "[a-z0-9]([-a-z0-9.]*[a-z0-9])?"
DNS_LABEL = text("[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
USER = closed({"grants": array(STRING), "namespaces": array(DNS_LABEL)})
BYTES = text(r"[0-9]+(\.[0-9]+)?([kMGT]|[KMGT]i)?") | {"type": ["string", "integer"]}
AMOUNTS = {"type": "object", "properties": {"memory": BYTES}}
SPREAD = {"enum": ["DoNotSchedule", "ScheduleAnyway"]}
BY_KEY: dict[str, Schema] = {
    **dict.fromkeys(("labels", "commonLabels", "podLabels", "nodeSelector"), STRINGS_BY_NAME),
    **dict.fromkeys(("annotations", "podAnnotations"), STRINGS_BY_NAME),
    **dict.fromkeys(("affinity", "podSecurityContext", "containerSecurityContext"), OBJECT),
    **dict.fromkeys(("extraArgs", "loadBalancerSourceRanges"), array(STRING)),
    **dict.fromkeys(("existingSecret", "namespace"), text(f"|{DNS_NAME}")),
    **dict.fromkeys(("machines", "zones"), SPREAD),
    **dict.fromkeys(("duration", "interval"), text("([0-9]+[hms])+")),
    "clusterDomain": text(DNS_NAME),
    "digest": text("|sha256:[0-9a-f]{64}"),
    "dnsCacheSeconds": {"type": "integer", "minimum": 0, "maximum": 3600},
    "existingSecretLayout": {"enum": ["perNode", "shared"]},
    "extraHosts": array(text(rf"(\*\.)?{DNS_NAME}|[0-9a-f]*:[0-9a-f]*:[0-9a-f:]*")),
    "extraObjects": array({"type": ["object", "string"]}),
    # Other charts share these values, so they may have any form.
    "global": OBJECT,
    "hosts": array(text(rf"(\*\.)?{DNS_NAME}")),
    "imagePullSecrets": array(closed({"name": STRING}, "name")),
    "issuerRef": closed(dict.fromkeys(("name", "kind", "group"), STRING)),
    "openshift": {"enum": ["auto", True, False]},
    "port": {"type": "integer", "minimum": 1024, "maximum": 65535},
    "pullPolicy": {"enum": ["", "Always", "IfNotPresent", "Never"]},
    "replicaCount": {"enum": [1, 3, 5]},
    # Only the registry's host may have a colon, because the tag and the digest are values of their own.
    "repository": text("([^/@]+/)?[^:@]*"),
    "resources": closed({"requests": AMOUNTS, "limits": AMOUNTS}),
    "size": BYTES,
    "tag": {"type": ["string", "integer"]},
    "type": {"enum": ["ClusterIP", "NodePort", "LoadBalancer"]},
    "updateStrategy": closed({"type": {"enum": ["RollingUpdate", "OnDelete"]}}),
    "users": OBJECT | {"propertyNames": DNS_LABEL, "additionalProperties": USER},
}
"""These schemas apply wherever their key occurs. All other values must have the type of their default."""


def of_default(value: object) -> Schema:
    if isinstance(value, dict):
        return closed({key: BY_KEY.get(key) or of_default(value[key]) for key in value})
    return array(OBJECT) if isinstance(value, list) else {"type": TYPES[type(value)]}


def of_settings() -> Schema:
    """Returns the schema of the value `settings`.

    It lists every valid name, because a node would silently ignore most misspelled environment variables.
    """
    tables: dict[str, Schema] = {"": {}, "limits": {}, "timing": {}}
    for full_name, setting in all_settings(SECTIONS).items():
        table, _, name = full_name.rpartition(".")
        if name in SET_BY_CHART or name.endswith("_address"):
            continue
        if table:
            # The parser of a number is a partial function whose arguments are the bounds.
            least, most = cast("partial[int]", setting.parse).args
            schema = {"type": "integer", "minimum": least} | ({"maximum": most} if most else {})
        elif "|" in setting.metavar:
            schema = {"enum": setting.metavar.split("|")}
        elif isinstance(setting.default, tuple):
            schema = array(STRING)
        else:
            schema = of_default(setting.default)
        tables[table][name] = schema
    return closed(tables.pop("") | {name: closed(table) for name, table in tables.items()})


def nullable(schema: Schema) -> Schema:
    """Returns a schema that also allows null, at any depth outside of lists."""
    result = schema.copy()
    if "enum" in schema:
        result["enum"] = [*schema["enum"], None]
    else:
        kinds = schema["type"]
        result["type"] = [*([kinds] if isinstance(kinds, str) else kinds), "null"]
    if "properties" in schema:
        result["properties"] = {key: nullable(each) for key, each in schema["properties"].items()}
    if schema.get("additionalProperties"):
        result["additionalProperties"] = nullable(schema["additionalProperties"])
    return result


def cleared(value: object, key: str = "") -> object:
    """Returns what a null makes of a default: an empty value or, if it can't be empty, the default itself."""
    if key in ("settings", "resources", "podSecurityContext", "containerSecurityContext"):
        return {}
    if isinstance(value, dict):
        return {name: cleared(each, name) for name, each in value.items()}
    return type(value)() if isinstance(value, list | bool) else value


def of_values(defaults: dict[str, Any]) -> Schema:
    schema = of_default(defaults)
    # A chart that depends on this one passes `enabled`.
    schema["properties"] |= {"settings": of_settings(), "enabled": {"type": "boolean"}}
    return {"$schema": "http://json-schema.org/draft-07/schema#", **nullable(schema)}
