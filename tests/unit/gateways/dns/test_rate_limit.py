"""Each client network has its own token bucket."""

import random

import pytest
from structlog.testing import capture_logs

from coordinator import limit_log
from coordinator.catalog.instances import pack_address
from coordinator.gateways.dns import rate_limit as module
from coordinator.gateways.dns.rate_limit import NETWORKS_MAX, ResponseRateLimit


def admitted(rates: ResponseRateLimit, address: str, now_s: float, tries: int = 20) -> int:
    return sum(rates.admit(pack_address(address), now_s) for _ in range(tries))


def test_a_bucket_is_emptied_and_refills() -> None:
    rates = ResponseRateLimit(10)
    assert admitted(rates, "10.0.0.1", 0.0) == 12, "the bucket and a debt of two"
    assert admitted(rates, "10.0.0.1", 1.0) == 10, "the debt is repaid first"
    assert admitted(rates, "10.0.0.1", 100.0) == 12, "a bucket holds no more than one second"


def test_the_bytes_per_second_are_limited() -> None:
    rates = ResponseRateLimit(10)
    sent = sum(rates.admit(bytes(4), tick / 10, 65_000) for tick in range(1000))
    assert 1000 // 16 <= sent <= 1000 // 16 + 2


def test_networks_have_separate_buckets() -> None:
    rates = ResponseRateLimit(1)
    assert admitted(rates, "10.0.0.1", 0.0) == 1
    assert admitted(rates, "10.0.0.200", 0.0) == 0
    assert admitted(rates, "10.0.1.1", 0.0) == 1
    assert admitted(rates, "2001:db8:0:1::1", 0.0) == 1
    assert admitted(rates, "2001:db8:0:ff::2", 0.0) == 0
    assert admitted(rates, "2001:db8:0:100::2", 0.0) == 1


def test_ever_new_addresses_and_questions_overdraw_a_bucket_by_two_thirds_at_most() -> None:
    rates = ResponseRateLimit(100)
    assert sum(rates.admit(bytes([10, 0, 0, n]), 0.0, question=n) for n in range(256)) == 166


def test_the_number_of_buckets_is_bounded() -> None:
    rates = ResponseRateLimit(1)
    for number in range(NETWORKS_MAX + 100):
        assert rates.admit(number.to_bytes(3, "big") + b"\1", 0.0)
    assert len(rates._buckets) == module.NETWORKS_MAX


def test_the_number_of_counted_askers_is_bounded(monkeypatch) -> None:
    monkeypatch.setattr(module, "ASKERS_MAX", 20)
    rates = ResponseRateLimit(1)
    for number in range(100):
        rates.admit(bytes([10, 0, 0, number]), 0.0, question=number)
    assert len(rates._queries) == 20


JOBS = {
    "another address and question": lambda n: (7, "other"),
    "the same question": lambda n: (7, 0),
    "the same address": lambda n: (1, "other"),
    "the same address with ten questions": lambda n: (1, f"other{n % 10}"),
    "ever new questions": lambda n: (7, n),
    "thirty addresses": lambda n: (7 + n % 30, 0),
}


@pytest.mark.parametrize("per_s", [200, 1000])
@pytest.mark.parametrize("job", JOBS)
def test_a_batch_job_takes_nothing_from_a_proxy_and_the_network_keeps_its_rate(job, per_s) -> None:
    rng, rates, sent = random.Random(1), ResponseRateLimit(100), 0
    # A job that spreads its queries asks less often for each, and so leaves fewer tokens.
    burst = 1 if "ten" in job or "thirty" in job else 10
    for second in range(1, 9):
        for n, offset_s in enumerate(sorted(rng.random() for _ in range(per_s))):
            host, question = JOBS[job](second * per_s + n)
            sent += rates.admit(bytes([10, 0, 0, host]), second - 1 + offset_s, question=question)
        polls = [rates.admit(bytes([10, 0, 0, 1]), second, question=n) for n in range(burst)]
        assert all(polls)
        sent += sum(polls)
        assert 100 * second <= sent <= 100 * (second + 1) + 66


@pytest.mark.parametrize("per_s", [1, 2, 100])
def test_the_limit_is_quiet_up_to_its_rate_shows_a_flood_and_ends(monkeypatch, per_s) -> None:
    monkeypatch.setattr(limit_log, "_periods", {})
    rates = ResponseRateLimit(per_s)
    with capture_logs() as logs:
        for second in range(5):
            assert admitted(rates, "10.0.0.1", second, per_s) == per_s
        assert not logs and not rates.refused
        sent = admitted(rates, "10.0.0.1", 5, per_s + 500)
    assert per_s <= sent <= per_s * 1.2 and rates.refused == per_s + 500 - sent
    assert [each["client"] for each in logs] == ["10.0.0.1"]
    burst = max(1, per_s * 9 // 10)
    after = [admitted(rates, "10.0.0.1", second, burst) for second in range(6, 26)]
    assert after[0] >= per_s / 3 and after[-1] == burst


@pytest.mark.parametrize("size", [100, 101, 150, 5000])
@pytest.mark.parametrize("job", ["the same address", "the same question"])
def test_a_proxy_is_answered_at_the_very_start_of_a_flood(job, size) -> None:
    rates = ResponseRateLimit(100)
    for n in range(size):
        host, question = JOBS[job](n)
        rates.admit(bytes([10, 0, 0, host]), 0.0, question=question)
    assert all(rates.admit(bytes([10, 0, 0, 1]), 0.0, question=0) for _ in range(3))
