"""Parses the service instances that etcd-based registries store. See docs/clients/etcd.md.

Each function in `LAYOUTS` parses one registry's format. Its arguments are the service name and the instance id, which
both come from a key, and that key's value. If these don't describe an instance, it raises ValueError with the reason.
"""

import re
from collections.abc import Callable, Mapping
from typing import Annotated, Any, NamedTuple
from urllib.parse import urlsplit

import msgspec

from coordinator.catalog.conventions import weight_in, word_in
from coordinator.catalog.writing.registration import Port, Registration
from coordinator_common.addresses import join_port
from coordinator_common.services.service_rules import WEIGHT_MAX, is_label

SIZE_BYTES_MAX = 256 * 1024
"""The maximum size of an instance's value. go-micro's values are large, as they describe all methods of a service."""
ADDRESS_LENGTH_MAX = 2_048
ENDPOINTS_MAX = 32
VERSION_LENGTH_MAX = 128
KRATOS_WEIGHT_DEFAULT = 100

_DEFAULT_PORTS = {"http": 80, "https": 443}


class _Address(NamedTuple):
    host: str
    port: int
    scheme: str


class _Update(msgspec.Struct, rename="pascal"):
    addr: str
    op: int = 0
    metadata: Any = None


class _Kratos(msgspec.Struct):
    endpoints: Annotated[list[str], msgspec.Meta(min_length=1, max_length=ENDPOINTS_MAX)]
    version: str = ""
    metadata: dict[str, str] | None = None


class _MicroNode(msgspec.Struct):
    address: str
    metadata: dict[str, str] | None = None


class _Micro(msgspec.Struct):
    nodes: tuple[_MicroNode]
    version: str = ""
    metadata: dict[str, str] | None = None


def _address(service: str, id: str, value: bytes) -> Registration:
    # Use the address as the id, because it is stable. go-zero's keys end with the lease id, which changes when the
    # instance registers again. If the instance's id changed too, a state that an operator has set for the instance
    # would be lost.
    found = _split(value.decode())
    return _instance(service, join_port(found.host, found.port), [found], {})


def _endpoints(service: str, id: str, value: bytes) -> Registration:
    update = _decode(value, _Update)
    if update.op:
        raise ValueError(f"its `Op` is {update.op}, and only 0 adds an endpoint")
    given = update.metadata if isinstance(update.metadata, dict) else {}
    metadata = {name: str(each) for name, each in given.items() if type(each) in (str, int)}
    return _instance(service, id, [_split(update.addr)], metadata)


def _kratos(service: str, id: str, value: bytes) -> Registration:
    found = _decode(value, _Kratos)
    addresses = [_split(each) for each in found.endpoints]
    instance = _instance(service, id, addresses, found.metadata or {}, found.version)
    # Kratos reads the weight as a signed 64-bit number, and uses its default weight if the text is not such a number.
    text = instance.metadata.get("weight", "")
    weight = int(text) if re.fullmatch(r"[+-]?[0-9]{1,19}", text) else KRATOS_WEIGHT_DEFAULT
    return msgspec.structs.replace(instance, weight=min(max(weight, 0), WEIGHT_MAX))


def _micro(service: str, id: str, value: bytes) -> Registration:
    found = _decode(value, _Micro)
    (node,) = found.nodes
    metadata = (found.metadata or {}) | (node.metadata or {})
    return _instance(service, id, [_split(node.address)], metadata, found.version)


LAYOUTS: dict[str, Callable[[str, str, bytes], Registration]] = {
    "address": _address,
    "endpoints": _endpoints,
    "kratos": _kratos,
    "micro": _micro,
}


def registration_of(layout: str, prefix: str, rest: str, value: bytes) -> Registration:
    """Parses the instance that is stored under the key `prefix + rest`. Raises ValueError."""
    if len(value) > SIZE_BYTES_MAX:
        raise ValueError(f"its value is larger than {SIZE_BYTES_MAX // 1024} KiB")
    # An id may be a URL. The slashes in the URL don't count as separators of the key.
    folder = rest.partition("://")[0].rpartition("/")[0]
    id = rest[len(folder) :].removeprefix("/")
    service = folder.replace("/", "-") or prefix[:-1].rpartition("/")[2]
    return LAYOUTS[layout](service, id, value)


def _decode[ValueT](value: bytes, kind: type[ValueT]) -> ValueT:
    try:
        return msgspec.json.decode(value, type=kind)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(f"its value is not the JSON of this layout ({error})") from None


def _split(text: str) -> _Address:
    """Reads `host:port` or a URL."""
    try:
        if len(text) > ADDRESS_LENGTH_MAX or any(map(str.isspace, text)):
            raise ValueError
        url = urlsplit(text if "://" in text else f"//{text}")
        # Older versions of Kratos mark a TLS endpoint with `?isSecure=true` in its URL.
        scheme = url.scheme + "s" * (url.query == "isSecure=true" and url.scheme[-1:] != "s")
        port = _DEFAULT_PORTS.get(scheme) if url.port is None else url.port
        if not url.hostname or not port or (not url.scheme and url.netloc != text):
            raise ValueError
    except ValueError:
        raise ValueError(f"{text[:80]!r} is neither host:port nor a URL with both") from None
    return _Address(url.hostname, port, scheme.replace("+", "-"))


def _instance(
    service: str, id: str, addresses: list[_Address], metadata: Mapping[str, str], version: str = ""
) -> Registration:
    """Returns a registration for the first address. Each URL on the same host adds a port named after its scheme."""
    main = addresses[0]
    named = (each for each in reversed(addresses) if each.scheme and each.host == main.host)
    if version and not is_label(version):
        # The `version` field of a registration can't hold a version such as 1.2.0+build5, so the metadata keeps the
        # exact text.
        metadata = {"version": version, **metadata}
        version = "".join(each if is_label(each) else "_" for each in version[:VERSION_LENGTH_MAX])
    return Registration(
        service=service,
        id=id,
        address=main.host,
        port=main.port,
        ports={each.scheme: Port(each.port) for each in named},
        metadata=metadata,
        weight=weight_in(metadata),
        zone=word_in(metadata, "zone"),
        version=version or word_in(metadata, "version"),
    )
