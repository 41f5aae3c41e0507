"""Tests which addresses webhooks may connect to. Nothing here connects anywhere."""

import socket

import pytest

from coordinator.net.outbound.networks import WebhookNetworks
from coordinator.net.outbound.resolver import Address


def admits(networks: tuple[str, ...], host: str) -> bool:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    return WebhookNetworks(networks).admit(Address(family, host, 80))


EVERYTHING = ("0.0.0.0/0", "::/0")


@pytest.mark.parametrize("host", ["127.0.0.1", "10.0.0.1", "192.0.2.1", "::1", "2001:db8::1"])
def test_by_default_nothing_is_allowed(host: str) -> None:
    assert not admits((), host)


def test_only_what_is_in_an_allowed_network() -> None:
    networks = ("10.1.0.0/16", "2001:db8:1::/48")
    assert admits(networks, "10.1.255.255") and admits(networks, "2001:db8:1::5")
    assert not admits(networks, "10.2.0.0") and not admits(networks, "2001:db8:2::5")


@pytest.mark.parametrize(
    "host",
    [
        "127.0.0.1",
        "127.8.9.10",
        "0.0.0.0",
        "169.254.169.254",
        "169.254.1.1",
        "100.100.100.200",
        "168.63.129.16",
        "192.0.0.192",
        "224.0.0.1",
        "255.255.255.255",
        "::",
        "::1",
        "fe80::1%2",
        "fd00:ec2::254",
        "fd20:ce::254",
        "ff02::1",
        "::ffff:127.0.0.1",
        "::ffff:169.254.169.254",
        "64:ff9b::a9fe:a9fe",
        "2002:7f00:1::",
        "2001:0:a9fe:a9fe::1",
    ],
)
def test_large_networks_exclude_sensitive_addresses(host: str) -> None:
    assert not admits(EVERYTHING, host)


@pytest.mark.parametrize("host", ["10.0.0.1", "192.0.2.1", "2001:db8::1", "64:ff9b::c000:201"])
def test_large_networks_include_everything_else(host: str) -> None:
    assert admits(EVERYTHING, host)


@pytest.mark.parametrize(
    ("network", "host"),
    [
        ("127.0.0.0/8", "127.0.0.1"),
        ("127.0.0.1/32", "::ffff:127.0.0.1"),
        ("::1/128", "::1"),
        ("169.254.0.0/16", "169.254.1.1"),
        ("fe80::/10", "fe80::1%2"),
        ("169.254.169.254/32", "169.254.169.254"),
    ],
)
def test_an_address_that_is_named_itself_is_allowed(network: str, host: str) -> None:
    assert admits((*EVERYTHING, network), host)


def test_credentials_of_the_machine_are_not_included_in_link_local_addresses() -> None:
    assert not admits(("169.254.0.0/16",), "169.254.169.254")
