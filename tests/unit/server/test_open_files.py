"""The soft limit of open files is raised, or the connection limits are reduced."""

import resource

import pytest

from coordinator.checks.settings import CheckSettings
from coordinator.gateways.dns.settings import DnsSettings
from coordinator.gateways.redis.settings import RedisSettings
from coordinator.server import open_files
from coordinator.settings.core import Limits, Settings

CONFIG = Settings().having(
    DnsSettings(dns_address="127.0.0.1:53"), CheckSettings(), RedisSettings()
)
NEEDED = 256 + 10_000 + 8_000 + 3 * 256
UNLIMITED = resource.RLIM_INFINITY


class System:
    """Simulates the operating system's limits on open files."""

    def __init__(self, soft: int, hard: int, refuses: bool = False) -> None:
        self.limits = (soft, hard)
        self.refuses = refuses

    def get(self, kind: int) -> tuple[int, int]:
        assert kind == resource.RLIMIT_NOFILE
        return self.limits

    def set(self, kind: int, limits: tuple[int, int]) -> None:
        if self.refuses:
            raise ValueError("not allowed to raise maximum limit")
        assert limits[1] == self.limits[1], "the hard limit can't be raised again"
        self.limits = limits


@pytest.mark.parametrize(
    ("soft", "hard", "after"),
    [
        (1_024, 1_048_576, NEEDED),
        (1_024, UNLIMITED, NEEDED),
        (1_024, NEEDED, NEEDED),
        (65_536, 65_536, 65_536),
        (UNLIMITED, UNLIMITED, UNLIMITED),
    ],
)
def test_the_limit_is_raised_to_what_is_needed(
    monkeypatch: pytest.MonkeyPatch, soft: int, hard: int, after: int
) -> None:
    system = System(soft, hard)
    monkeypatch.setattr(resource, "getrlimit", system.get)
    monkeypatch.setattr(resource, "setrlimit", system.set)
    assert open_files.fit_open_files(CONFIG) is CONFIG
    assert system.limits == (after, hard)


@pytest.mark.parametrize(
    ("soft", "hard", "refuses", "allowed"),
    [(1_024, 4_096, False, 4_096), (1_024, UNLIMITED, True, 1_024), (64, 64, False, 64)],
)
def test_connection_limits_are_reduced(
    monkeypatch: pytest.MonkeyPatch, soft: int, hard: int, refuses: bool, allowed: int
) -> None:
    system = System(soft, hard, refuses)
    monkeypatch.setattr(resource, "getrlimit", system.get)
    monkeypatch.setattr(resource, "setrlimit", system.set)
    fitted = open_files.fit_open_files(CONFIG)
    cut, dns = fitted.limits, fitted.of(DnsSettings)
    shares = [
        cut.connections_max,
        cut.http_connections_max,
        dns.dns_tcp_connections_max,
        dns.dns_forwards_max,
        fitted.of(CheckSettings).checks_concurrent_max,
    ]
    assert fitted.of(RedisSettings) == RedisSettings(), "it is off"
    assert min(shares) >= 1 and cut.connections_max == max(shares)
    assert sum(shares) <= allowed - min(256, allowed // 2) + len(shares)
    assert cut.connections_max >= 0.7 * (allowed - min(256, allowed // 2))
    assert cut.streams_max == Limits().streams_max


def test_limits_of_further_connections_are_reduced_too(monkeypatch: pytest.MonkeyPatch) -> None:
    system = System(4_096, 4_096)
    monkeypatch.setattr(resource, "getrlimit", system.get)
    cut = open_files.fit_open_files(CONFIG.having(RedisSettings(redis_address="127.0.0.1:6379")))
    assert cut.of(RedisSettings).redis_connections_max == cut.limits.connections_max < 4_096 / 2


def test_gateways_leave_room_for_half_of_ten_thousand_programs(monkeypatch):
    monkeypatch.setattr(resource, "getrlimit", System(20_000, 20_000).get)
    redis = RedisSettings(redis_address="127.0.0.1:6379", redis_connections_max=45_000)
    cut = open_files.fit_open_files(CONFIG.having(redis))
    assert cut.limits.connections_max > 7_500
    assert cut.limits.connections_max + cut.of(RedisSettings).redis_connections_max < 20_000 - 256


def test_a_hidden_limit_as_on_macos_is_used_up(monkeypatch):
    system = System(256, UNLIMITED)

    def set_limit(kind, limits):
        system.refuses = limits[0] > 10_240
        system.set(kind, limits)

    monkeypatch.setattr(resource, "getrlimit", system.get)
    monkeypatch.setattr(resource, "setrlimit", set_limit)
    assert open_files.fit_open_files(CONFIG).limits.connections_max > 8_000
    assert system.limits == (10_240, UNLIMITED)


def test_the_limit_of_http_is_reduced_first(monkeypatch: pytest.MonkeyPatch) -> None:
    system = System(1_024, NEEDED - 3_000)
    monkeypatch.setattr(resource, "getrlimit", system.get)
    monkeypatch.setattr(resource, "setrlimit", system.set)
    fewer = Limits(http_connections_max=Limits().http_connections_max - 3_000)
    assert open_files.fit_open_files(CONFIG) == CONFIG.having(fewer)
