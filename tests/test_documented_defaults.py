"""The defaults in the manual's table "Expiry and timeouts", and in prose anywhere, match the code."""

import ast
import inspect
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import click
import pytest

from coordctl import services, sessions
from coordctl.options import TIMEOUT_S_DEFAULT
from coordinator.access.sign_on.flows import ATTEMPT_S_MAX
from coordinator.access.sign_on.validation import LOGIN_TTL_S_MAX, LOGIN_TTL_S_MIN
from coordinator.gateways.consul.sessions import TTL_FACTOR
from coordinator.gateways.eureka.details import DURATION_S
from coordinator.gateways.rest.instances import Registration
from coordinator.server.gateways import SECTIONS
from coordinator.settings.load import all_settings
from coordinator.state.sign_on.config import Config
from coordinator.thresholds import STALE_ELECTIONS, STALE_WAIT_S
from coordinator.tools.certs.folder import AUTHORITY_DAYS, CERTIFICATE_DAYS
from coordinator_client import Client, HttpCheck, connect
from coordinator_common.session_marks import DIRECT_GRACE_MS, PROXIED_GRACE_MS
from scripts.environment import ROOT

DAY_S = 86_400
UNITS = {"ms": 0.001, "min": 60, "day": DAY_S, "year": 365 * DAY_S, "MiB": 1 << 20}
WORDS = {
    "a day": "1 day",
    "a year": "1 year",
    "ten years": "10 years",
    "twice": "2",
    "an hour": "60 min",
    "a minute": "1 min",
    "12 hours": "720 min",
    "hourly": "60 min",
    "not cached": "0",
}


def amounts(cell: str) -> list[float]:
    """Returns the numbers in a cell, in seconds and bytes."""
    for words, digits in WORDS.items():
        cell = cell.replace(words, digits)
    found = re.findall(rf"(\d[\d,.]*)(?: ({'|'.join(UNITS)}))?", cell)
    return [float(number.replace(",", "")) * UNITS.get(unit, 1) for number, unit in found]


def documented() -> dict[str, list[float]]:
    """Returns the numbers in each row of the expiry table that has any, indexed by the row's first cell."""
    page = (ROOT / "docs/reference/limits.md").read_text(encoding="utf-8")
    section = page.split("\n## Expiry and timeouts\n")[1].partition("\n## ")[0]
    rows = re.findall(r"^\| (.*?) \| (.*?) \|", section, re.MULTILINE)
    return {what: amounts(default) for what, default in rows if amounts(default)}


def settings(*names: str) -> list[float]:
    """Returns the defaults of settings, with times in seconds."""
    defaults = {each.name: each.default_text for each in all_settings(SECTIONS).values()}
    return [float(defaults[name]) / (1000 if "_ms" in name else 1) for name in names]


def argument(function: Callable[..., object], name: str) -> float:
    return float(inspect.signature(function).parameters[name].default)


def option(command: click.Command, name: str) -> float:
    return next(float(str(each.default)) for each in command.params if name in each.opts)


def same(*values: float) -> float:
    """Returns the one default that a row claims for several things."""
    assert len(set(values)) == 1, values
    return values[0]


def test_the_table_has_the_real_defaults() -> None:
    check = HttpCheck()
    with_ttl = (Client.session, Client.lock, Client.election)
    assert documented() == {
        "a session, lock or leadership of a dead Python program": [
            same(*(argument(each, "ttl_s") for each in with_ttl)),
            *settings("session_ttl_ms_max"),
        ],
        "a session from `coordctl session open`": [
            option(sessions.session.commands["open"], "--ttl")
        ],
        "an instance of the Python client or `coordctl register`": [
            DIRECT_GRACE_MS / 1000,
            PROXIED_GRACE_MS / 1000,
            same(argument(Client.register, "ttl_s"), option(services.register, "--ttl")),
        ],
        "an instance that registered over HTTP": [Registration(address="10.0.0.7", port=80).ttl_s],
        "an instance of Eureka's clients": [DURATION_S],
        "a session of Consul's clients": [TTL_FACTOR],
        "a session of ZooKeeper's clients": settings(
            "zookeeper_session_timeout_ms_min", "zookeeper_session_timeout_ms_max"
        ),
        "instances that are kept after a mass expiry": settings("guard_window_ms"),
        "a health check": [check.interval_s, check.timeout_s, check.failures_before_critical],
        "a request of a webhook": settings("webhook_request_ms"),
        "the silence of a watch that asked for progress messages": settings(
            "watch_progress_ms", "etcd_progress_ms"
        ),
        "a call of the Python client or `coordctl`": [
            same(argument(connect, "timeout_s"), TIMEOUT_S_DEFAULT)
        ],
        "old values of keys": settings(
            "history_age_ms_max", "history_revisions_max", "history_size_bytes_max"
        ),
        "old versions of settings and flags": settings(
            "archive_age_ms_min", "archive_versions_min"
        ),
        "the token of a login": settings("token_ttl_ms"),
        "a login through single sign-on": [Config().login_ttl_s, LOGIN_TTL_S_MIN, LOGIN_TTL_S_MAX],
        "a person's [sign-on](../operate/sign-on.md) at the provider": [ATTEMPT_S_MAX],
        "a certificate; an authority": [CERTIFICATE_DAYS * DAY_S, AUTHORITY_DAYS * DAY_S],
        "scheduled backups": [
            *settings("backup_interval_ms", "backup_files_min"),
            *(days * DAY_S for days in settings("backup_days_min")),
        ],
        "the audit log": settings("audit_files_max", "audit_file_size_bytes_max"),
        "a DNS answer in a resolver's cache": [same(*settings("dns_ttl_s", "dns_negative_ttl_s"))],
    }


def stated(page: str) -> list[tuple[str, list[float]]]:
    """Returns the name and the numbers of each "NAME (30 s by default)"."""
    found = re.findall(
        r"(`\S+`|lease|validity|authority) \(([^()]*) by default\)", " ".join(page.split())
    )
    return [(name.strip("`"), amounts(text)) for name, text in found if amounts(text)]


def test_defaults_are_found_in_sentences() -> None:
    page = "`a_ms`\n(500 ms by\ndefault), a lease (a day by default), `b` (off by default)"
    assert stated(page) == [("a_ms", [0.5]), ("lease", [DAY_S])]


def docstrings(source: str) -> list[str]:
    """Returns the docstrings of a module, including those of its constants and attributes."""
    return [
        node.value.value
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Expr)
        and isinstance(node.value, ast.Constant)
        and isinstance(node.value.value, str)
    ]


def test_docstrings_are_found_at_every_level() -> None:
    source = '"module"\nA = "value"\n"constant"\nclass B:\n    def c(self):\n        "method"\n'
    assert sorted(docstrings(source)) == ["constant", "method", "module"]


def prose() -> Iterator[tuple[Path, str]]:
    """Yields the manual, the designs, the benchmarks' page and the product's docstrings, each with its file."""
    pages = [*(ROOT / "docs").rglob("*.md"), ROOT / "benchmarks/README.md"]
    for package in (ROOT / "coordinator", ROOT / "client"):
        pages += package.rglob("DESIGN.md")
        for path in package.rglob("*.py"):
            # Parsing all modules would take seconds.
            if "default)" in (source := path.read_text(encoding="utf-8")):
                yield from ((path, text) for text in docstrings(source))
    yield from ((path, path.read_text(encoding="utf-8")) for path in pages)


@pytest.mark.ci
def test_sentences_have_the_real_defaults() -> None:
    check = HttpCheck()
    with_ttl = (Client.session, Client.lock, Client.election, Client.register)
    not_settings = {
        "ttl_s": same(*(argument(each, "ttl_s") for each in with_ttl)),
        "disconnect_grace_s": DIRECT_GRACE_MS / 1000,
        "timeout_s": argument(connect, "timeout_s"),
        "--timeout": TIMEOUT_S_DEFAULT,
        "ttl_s of http.md": Registration(address="10.0.0.7", port=80).ttl_s,
        "lease": DURATION_S,
        "interval_s": check.interval_s,
        "timeout_s of health.md": check.timeout_s,
        "failures_before_critical": check.failures_before_critical,
        "validity": CERTIFICATE_DAYS * DAY_S,
        "authority": AUTHORITY_DAYS * DAY_S,
    }
    known = {each.name for each in all_settings(SECTIONS).values()} | not_settings.keys()
    seen = set()
    for path, text in prose():
        for name, numbers in stated(text):
            if f"{name} of {path.name}" in known:
                name = f"{name} of {path.name}"
            assert name in known, f"{path}: add the default of {name} to this test"
            real = [not_settings[name]] if name in not_settings else settings(name)
            assert numbers == pytest.approx(real), f"{path}: {name}"
            seen.add(name)
    assert seen > not_settings.keys()


def test_the_timeline_of_a_stale_node_has_the_real_times() -> None:
    page = " ".join((ROOT / "docs/reference/guarantees.md").read_text(encoding="utf-8").split())
    stale_s = STALE_ELECTIONS * settings("election_timeout_ms_max")[0]
    assert f"{stale_s:g} s by default" in page
    assert f"| {stale_s:g} s | is stale" in page
    assert f"| {stale_s + STALE_WAIT_S:g} s | ends its stale wait" in page
