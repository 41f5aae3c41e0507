"""Address templates, on a host with several interfaces."""

import sys
from ipaddress import ip_interface

import pytest

from coordinator.agent import addresses
from coordinator.agent.address_templates import evaluate
from coordinator.agent.interfaces import Assigned, assigned
from coordinator.errors import ConfigError, NotYet

HOST = [
    Assigned(name, ip_interface(address), frozenset(flags.split()), name == "eth0")
    for name, address, flags in (
        ("lo", "127.0.0.1/8", "up loopback"),
        ("lo", "::1/128", "up loopback"),
        ("docker0", "172.17.0.1/16", "up broadcast"),
        ("veth0a", "10.9.0.1/8", "broadcast"),
        ("eth0", "fe80::1/64", "up broadcast"),
        ("eth0", "fd00::5/64", "up broadcast"),
        ("eth0", "10.0.0.5/24", "up broadcast"),
        ("eth1", "93.184.0.5/24", "up broadcast"),
    )
]
ALL, FIRST = "GetAllInterfaces |", '| attr "address"'


@pytest.mark.parametrize(
    ("template", "result"),
    [
        ("GetPrivateIP", "10.0.0.5"),
        ("GetPrivateIPs", "10.0.0.5 fd00::5 172.17.0.1"),
        ("GetPublicIP", "93.184.0.5"),
        ("GetInterfaceIP `eth0`", "10.0.0.5"),
        ('GetInterfaceIP "^dock\\\\w+"', "172.17.0.1"),
        ('GetInterfaceIP "none"', ""),
        (f'GetPrivateInterfaces | include "network" "172.16.0.0/12|::/0" {FIRST}', "fd00::5"),
        ('GetPrivateInterfaces|exclude "type" "IPv6"|join "address" " "', "10.0.0.5 172.17.0.1"),
        (f'GetDefaultInterfaces | sort "type" {FIRST}', "10.0.0.5"),
        (f'{ALL} include "flags" "loopback" | join "address" " "', "127.0.0.1 ::1"),
        (f'{ALL} exclude "flags" "up" {FIRST}', "10.9.0.1"),
        (f'{ALL} include "name" "^eth" | include "flags" "forwardable" {FIRST}', "fd00::5"),
        (f'{ALL} include "rfc" "1918" | sort "-size,+name" | limit 1 {FIRST}', "10.0.0.5"),
        (f'{ALL} unique "name" | offset -2 {FIRST}', "fe80::1"),
        (f'{ALL} include "address" "^93" | include "size" "24" {FIRST}', "93.184.0.5"),
    ],
)
def test_templates(template, result):
    assert evaluate(f"a {{{{{template}}}}}", HOST, str) == f"a {result}"


@pytest.mark.parametrize(
    "template",
    [
        "",
        "range .",
        "GetAllInterfaces",
        f'{ALL} include "name" "(" {FIRST}',
        f"GetPublicIP {FIRST}",
    ],
)
def test_what_is_not_understood_is_refused(template):
    with pytest.raises(ConfigError):
        evaluate(f"{{{{ {template} }}}}", HOST, str)


def test_the_interfaces_of_this_host():
    loopback = f'{{{{- {ALL} include "flags" "loopback|up" | sort "type" {FIRST} -}}}}'
    assert addresses.expand(loopback, ()) == ["127.0.0.1"]
    with pytest.raises(NotYet, match="no such address"):
        addresses.expand('{{ GetInterfaceIP "^none$" }}', ())


@pytest.mark.ci
async def test_further_addresses_are_published(agent, consul):
    agent.write("wan", advertise_addr_wan='{{ GetInterfaceIP "lo" }}', advertise_addr_ipv6="::1")
    async with agent.running():
        tagged = (await consul.get("catalog/node/db1")).json["Node"]["TaggedAddresses"]
    assert (tagged["lan"], tagged["wan"], tagged["lan_ipv6"]) == ("127.0.0.7", "127.0.0.1", "::1")


@pytest.mark.skipif(sys.platform != "linux", reason="templates need Linux")
def test_the_loopback_interface_of_this_host_comes_first():
    first = assigned()[0]
    assert (first.name, str(first.address), first.default) == ("lo", "127.0.0.1/8", False)
    assert {"up", "loopback"} <= first.flags
