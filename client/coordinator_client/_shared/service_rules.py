"""The rules for services and their instances, as docs/reference/keys.md specifies them: keys, names, sizes, states.

The client library and the server both import this module, which only needs the standard library. A function named
`…_fault` returns what is wrong with a value, as the end of a sentence that starts with the name of the field; None if
the value is valid. `caller_fault` is only for new registrations, the others are also for existing ones.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping
from typing import Protocol

from coordinator_client._shared.validation import shown

# --- keys -----------------------------------------------------------------------------------------

ROOT = "/services/"
DEFINITIONS = "instances"
STATES = "state"
CHECKS = "checks"
SETTINGS = "settings"

_ROOT = ROOT.encode()

SERVICE_PATTERN = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
ID_PATTERN = re.compile(r"[A-Za-z0-9_][A-Za-z0-9._-]{0,127}")
ID_SIZE_MAX = 128
LABEL_PATTERN = re.compile(r"[A-Za-z0-9._-]{1,128}")
"""For tags, zones, versions, protocols, and names of ports and checks."""


def split_key(key: bytes) -> tuple[str, str, str] | None:
    """Returns (service, DEFINITIONS or STATES, id), or (service, SETTINGS, ""); None for any other key."""
    if not key.startswith(_ROOT) or not key.isascii():
        return None
    parts = key[len(_ROOT) :].decode("ascii").split("/")
    if len(parts) == 2 and parts[1] == SETTINGS and SERVICE_PATTERN.fullmatch(parts[0]):
        return parts[0], SETTINGS, ""
    if len(parts) != 3 or parts[1] not in (DEFINITIONS, STATES):
        return None
    if not SERVICE_PATTERN.fullmatch(parts[0]) or not is_id(parts[2]):
        return None
    return parts[0], parts[1], parts[2]


def split_check_key(key: bytes) -> tuple[str, str, str] | None:
    """Returns (service, id, check) for the key of a check's result; None for any other key."""
    if not key.startswith(_ROOT) or not key.isascii():
        return None
    parts = key[len(_ROOT) :].decode("ascii").split("/")
    if len(parts) != 4 or parts[1] != CHECKS or not SERVICE_PATTERN.fullmatch(parts[0]):
        return None
    if not is_id(parts[2]) or not is_label(parts[3]):
        return None
    return parts[0], parts[2], parts[3]


def service_fault(value: object) -> str | None:
    """Returns what is wrong with the name of a service."""
    if isinstance(value, str) and SERVICE_PATTERN.fullmatch(value):
        return None
    return f"{shown(value)} is not 1 to 63 of a-z, 0-9 and '-', with no '-' at either end"


def id_fault(value: object) -> str | None:
    """Returns what is wrong with the id of an instance."""
    if is_id(value):
        return None
    return (
        f"{shown(value)} is not 1 to 128 of A-Z, a-z, 0-9, '.', '_' and '-', "
        "the first neither '.' nor '-'"
    )


def is_id(value: object) -> bool:
    """Whether a value may be the id of an instance."""
    return isinstance(value, str) and ID_PATTERN.fullmatch(value) is not None


def is_label(value: object) -> bool:
    """Whether a value may be a tag, or the name of a port or check."""
    return isinstance(value, str) and LABEL_PATTERN.fullmatch(value) is not None


def label_fault(value: object) -> str | None:
    """Returns what is wrong with a tag, a zone, a version or the name of a port or check."""
    if is_label(value):
        return None
    return f"{shown(value)} is not 1 to 128 of A-Z, a-z, 0-9, '.', '_' and '-'"


# --- definitions ----------------------------------------------------------------------------------

ADDRESS_PATTERN = re.compile(r"[A-Za-z0-9_.:%-]{1,253}")
PORT_MAX = 65_535
WEIGHT_MAX = 65_535
TAGS_MAX = 64
PORTS_MAX = 32
CHECKS_MAX = 32
METADATA_PAIRS_MAX = 64
METADATA_KEY_SIZE_MAX = 128
METADATA_VALUE_SIZE_MAX = 512
PROXIES_MAX = 32
PROTOCOL = "tcp"
"""The default protocol of a port."""


def definition_fault(fields: Mapping[str, object]) -> tuple[str, str] | None:
    """Returns the name of the first invalid field of a definition (in JSON), and what is wrong with it."""
    for name, fault_of in _FIELDS.items():
        value = fields.get(name)
        if value is None and name not in _REQUIRED:
            continue
        fault = fault_of(value)
        if fault is not None:
            return name, fault
    return None


def address_fault(value: object) -> str | None:
    """Returns what is wrong with the address of an instance."""
    if isinstance(value, str) and ADDRESS_PATTERN.fullmatch(value):
        return None
    if isinstance(value, str) and "://" in value:
        return f"{shown(value)} is a URL; give the host alone"
    if isinstance(value, str) and value.startswith("["):
        return f"{shown(value)} is in brackets; give the IPv6 address without them, and no port"
    return f"{shown(value)} is not an IP address or host name"


def caller_fault(address: str) -> str | None:
    """Returns why callers could not connect to an address."""
    host = address.partition("%")[0]
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        if ":" in address:
            return f"{shown(address)} has a port in it, or is no IPv6 address; give the host alone"
        if re.fullmatch(r"[0-9]+(\.[0-9]+)+", address):
            return f"{shown(address)} is not an IP address"
        unspecified = address == "0"
    else:
        mapped = getattr(ip, "ipv4_mapped", None)
        unspecified = ip.is_unspecified or (mapped is not None and mapped.is_unspecified)
    if unspecified:
        return (
            f"{shown(address)} stands for all interfaces of a machine, and callers can't connect to it; "
            "give the address by which they reach this one"
        )
    return None


def port_fault(value: object) -> str | None:
    """Returns what is wrong with a port."""
    return _number_fault(value, 1, PORT_MAX)


def _number_fault(value: object, least: int, most: int) -> str | None:
    if isinstance(value, bool) or not isinstance(value, int):
        return f"{shown(value)} is not a whole number"
    return None if least <= value <= most else f"{shown(value)} is not between {least} and {most}"


def _weight_fault(value: object) -> str | None:
    return _number_fault(value, 0, WEIGHT_MAX)


def _metadata_fault(value: object) -> str | None:
    if not isinstance(value, Mapping):
        return f"{shown(value)} is not a mapping of text to text"
    if len(value) > METADATA_PAIRS_MAX:
        return f"has {len(value)} pairs, more than {METADATA_PAIRS_MAX}"
    for key, text in value.items():
        if not isinstance(key, str) or not isinstance(text, str):
            return f"{shown(key)}: {shown(text)} is not text"
        if not 0 < len(key) <= METADATA_KEY_SIZE_MAX:
            return f"has a key, {shown(key)}, that is not 1 to {METADATA_KEY_SIZE_MAX} characters"
        if len(text) > METADATA_VALUE_SIZE_MAX:
            return f"{shown(key)} is longer than {METADATA_VALUE_SIZE_MAX} characters"
    return None


def _tags_fault(value: object) -> str | None:
    if not isinstance(value, list | tuple):
        return f"{shown(value)} is not a sequence of texts"
    if len(value) > TAGS_MAX:
        return f"has {len(value)} entries, more than {TAGS_MAX}"
    return next(filter(None, map(label_fault, value)), None)


def _ports_fault(value: object) -> str | None:
    if not isinstance(value, Mapping):
        return f"{shown(value)} is not a mapping of names to ports"
    if len(value) > PORTS_MAX:
        return f"has {len(value)} entries, more than {PORTS_MAX}"
    for name, port in value.items():
        number, protocol = port, None
        if isinstance(port, Mapping):
            number, protocol = port.get("port"), port.get("protocol")
        if (fault := label_fault(name)) is not None:
            return f"has a name that breaks the rules: {fault}"
        if (fault := port_fault(number)) is not None:
            return f"{name}: {fault}"
        if protocol is not None and (fault := label_fault(protocol)) is not None:
            return f"{name}: the protocol {fault}"
    return None


def _checks_fault(value: object) -> str | None:
    if not isinstance(value, Mapping):
        return f"{shown(value)} is not a mapping of names to checks"
    if len(value) > CHECKS_MAX:
        return f"has {len(value)} entries, more than {CHECKS_MAX}"
    for name, check in value.items():
        if (fault := label_fault(name)) is not None:
            return f"has a name that breaks the rules: {fault}"
        if not isinstance(check, Mapping):
            return f"{name}: {shown(check)} is not a mapping"
    return None


_FIELDS = {
    "address": address_fault,
    "port": port_fault,
    "metadata": _metadata_fault,
    "ports": _ports_fault,
    "tags": _tags_fault,
    "weight": _weight_fault,
    "zone": label_fault,
    "version": label_fault,
    "checks": _checks_fault,
}
_REQUIRED = ("address", "port")


def proxy_id(address: object, port: object) -> str:
    """Returns the id of a proxy without one, which is the same for every reader."""
    plain = re.sub(r"[^A-Za-z0-9._-]", "-", f"proxy-{address}")
    return f"{plain[: ID_SIZE_MAX - 6]}-{port}"


# --- states ---------------------------------------------------------------------------------------

STATUSES = (
    "passing",
    "warning",
    "critical",
    "maintenance",
    "starting",
    "draining",
    "unknown",
)
HEALTHY = ("passing", "warning")
"""Instances with these states should get calls."""
OPERATORS_STATUSES = ("maintenance", "draining")
"""States that operators set. They are kept when the session of the instance is lost."""
RESULTS = ("passing", "warning", "critical")
"""The possible results of a check."""
RANKS = {"passing": 0, "warning": 1, "starting": 2, "critical": 3}
"""The states that can result from checks, from good to bad."""
NOTE_SIZE_MAX = 4096


def read_state(fields: Mapping[str, object] | None) -> tuple[str, str, bool]:
    """Returns status, note and `guarded` from the JSON object in a state key; None: it has no object."""
    fields = fields or {}
    status, note = fields.get("state"), fields.get("note")
    return (
        status if isinstance(status, str) and status in STATUSES else "unknown",
        note[:NOTE_SIZE_MAX] if isinstance(note, str) else "",
        fields.get("guarded") is True,
    )


class Result(Protocol):
    """The result of a check."""

    @property
    def status(self) -> str: ...

    @property
    def note(self) -> str: ...


def worst(status: str, note: str, checks: Mapping[str, Result]) -> tuple[str, str]:
    """Returns the resulting status of an instance with these checks, and its note.

    If several checks are equally bad, the note is from the first one by name.
    """
    if status not in RESULTS:
        return status, note
    reason = ""
    for name in sorted(checks):
        if RANKS[checks[name].status] > RANKS[status]:
            status, note, reason = checks[name].status, checks[name].note, name
    if reason:
        note = (f"{reason}: {note}" if note else reason)[:NOTE_SIZE_MAX]
    return status, note
