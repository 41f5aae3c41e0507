"""Evaluates Consul's address templates, such as `{{ GetPrivateIP }}`.

A template is a pipeline of functions from the go-sockaddr library. Go's variables and loops are not supported.
"""

import re
from collections.abc import Callable, Sequence
from ipaddress import ip_network

from coordinator.agent.interfaces import FLAGS, Assigned
from coordinator.errors import ConfigError

Test = Callable[[Assigned], object]

_TEMPLATE = re.compile(r"(?:\s*\{\{-\s|\{\{)(.*?)(?:\s-\}\}\s*|\}\})", re.S)
_WORD = re.compile(r'"((?:[^"\\]|\\.)*)"|`([^`]*)`|(\|)|([^\s|]+)')
_LOCAL = (
    "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 192.0.0.0/24 192.0.2.0/24 198.51.100.0/24 203.0.113.0/24 240.0.0.0/4 "
    "::/127 ::ffff:0:0/96 2001:db8::/32 2001:10::/28 fe80::/10"
)
"""The networks that RFC 6890 marks as not forwardable."""
_RFCS = {
    "1918": "10.0.0.0/8 172.16.0.0/12 192.168.0.0/16",
    "3927": "169.254.0.0/16",
    "4193": "fc00::/7",
    "6598": "100.64.0.0/10",
    "6890": f"{_LOCAL} 10.0.0.0/8 100.64.0.0/10 172.16.0.0/12 192.88.99.0/24 192.168.0.0/16 198.18.0.0/15 "
    "64:ff9b::/96 100::/64 2001::/23 2002::/16 fc00::/7",
}


def _within(networks: str) -> Test:
    parsed = [ip_network(each, strict=False) for each in networks.split()]
    return lambda each: any(each.address.ip in network for network in parsed)


def _forwardable(each: Assigned) -> bool:
    return not _within(_LOCAL)(each)


_KINDS: dict[str, Test] = {
    "forwardable": _forwardable,
    "global unicast": lambda each: not (each.address.is_loopback or each.address.is_link_local),
    "link-local unicast": lambda each: each.address.is_link_local,
}
_ORDERS: dict[str, Callable[[Assigned], tuple[object, ...]]] = {
    "address": lambda each: (each.address.version, int(each.address)),
    "default": lambda each: (not each.default,),
    "name": lambda each: (each.name,),
    "private": lambda each: (not _within(_RFCS["6890"])(each),),
    "size": lambda each: (each.address.version, each.address.network.prefixlen),
    "type": lambda each: (each.address.version,),
}
_ATTRIBUTES: dict[str, Callable[[Assigned], str]] = {
    "address": lambda each: str(each.address.ip),
    "name": lambda each: each.name,
}


def evaluate(text: str, assigned: Sequence[Assigned], private: Callable[[], str]) -> str:
    """Returns `text` with each `{{ … }}` template replaced by its result. Raises ConfigError.

    `private` is a function that supplies the result of `GetPrivateIP` on a host without a private address.
    """

    def replace(template: re.Match[str]) -> str:
        stages: list[list[str]] = [[]]
        for quoted, raw, pipe, bare in _WORD.findall(template[1]):
            if pipe:
                stages.append([])
            else:
                stages[-1].append(re.sub(r'\\(["\\])', r"\1", quoted) or raw or bare)
        value: list[Assigned] | str = list(assigned)
        for number, words in enumerate(stages):
            try:
                if isinstance(value, str):
                    raise ValueError
                value = _step(words, value) if number else _source(words, value)
            except KeyError, ValueError, OverflowError, re.error:
                raise ConfigError(f"{template[0]}: `{' '.join(words)}` is not supported") from None
        if not isinstance(value, str):
            raise ConfigError(f'{template[0]}: end it with | attr "address"')
        return value or (private() if stages == [["GetPrivateIP"]] else "")

    return _TEMPLATE.sub(replace, text)


def _source(words: list[str], found: list[Assigned]) -> list[Assigned] | str:
    match words:
        case ["GetAllInterfaces"]:
            return found
        case ["GetDefaultInterfaces"]:
            return [each for each in found if each.default]
        case ["GetPrivateInterfaces" | "GetPublicInterfaces" as name]:
            usable = [each for each in found if "up" in each.flags and _forwardable(each)]
            choice = "include" if "Private" in name else "exclude"
            return _step([choice, "rfc", "6890"], _sorted("default,type,size", usable))
        case ["GetPrivateIP" | "GetPublicIP" | "GetPrivateIPs" | "GetPublicIPs" as name]:
            chosen = _source([name.partition("IP")[0] + "Interfaces"], found)
        case ["GetInterfaceIP" | "GetInterfaceIPs" as name, pattern]:
            # Prefer an interface with exactly this name, because the pattern `eth0` also matches `veth0a`.
            named = [each for each in found if each.name == pattern]
            chosen = _sorted("type,size", named or [*filter(_test("name", pattern), found)])
            if name == "GetInterfaceIP":
                chosen = [*filter(_forwardable, chosen)] or [
                    each for each in chosen if each.address.version == 4
                ]
        case _:
            raise ValueError
    assert isinstance(chosen, list)
    return _step(["join", "address", " "], chosen if name.endswith("s") else chosen[:1])


def _step(words: list[str], found: list[Assigned]) -> list[Assigned] | str:
    match words:
        case ["include" | "exclude" as choice, selector, wanted]:
            test = _test(selector.lower(), wanted)
            return [each for each in found if bool(test(each)) == (choice == "include")]
        case ["sort", orders]:
            return _sorted(orders, found)
        case ["unique", attribute]:
            values = [*map(_ATTRIBUTES[attribute.lower()], found)]
            return [each for n, each in enumerate(found) if not n or values[n] != values[n - 1]]
        case ["limit", count] if count.isdigit():
            return found[: int(count)]
        case ["offset", count]:
            return found[int(count) :]
        case ["attr", attribute]:
            return "".join(map(_ATTRIBUTES[attribute.lower()], found[:1]))
        case ["join", attribute, separator]:
            return separator.join(map(_ATTRIBUTES[attribute.lower()], found))
    raise ValueError


def _test(selector: str, wanted: str) -> Test:
    choices = wanted.lower().split("|")
    match selector:
        case "name":
            return lambda each: re.search(wanted, each.name)
        case "address":
            return lambda each: re.search(wanted, str(each.address).removesuffix("/32"))
        case "network":
            return _within(" ".join(choices))
        case "rfc" | "rfcs":
            return _within(" ".join(_RFCS[each] for each in choices))
        case "size":
            return lambda each: each.address.network.prefixlen == int(wanted)
        case "type":
            versions = [{"ip": (4, 6), "ipv4": (4,), "ipv6": (6,)}[each] for each in choices]
            return lambda each: any(each.address.version in some for some in versions)
        case "flag" | "flags":
            # As in Consul, an address matches if its interface has all the named flags, or if the address is of any of
            # the named kinds.
            flags = {FLAGS[each] for each in choices if each not in _KINDS}
            kinds = [_KINDS[each] for each in choices if each in _KINDS]
            return lambda each: (flags and flags <= each.flags) or any(k(each) for k in kinds)
    raise ValueError


def _sorted(orders: str, found: list[Assigned]) -> list[Assigned]:
    for order in reversed(orders.lower().replace(" ", "").split(",")):
        found = sorted(found, key=_ORDERS[order.lstrip("+-")], reverse=order.startswith("-"))
    return found
