"""How `coordctl login` polls, with prepared answers of the nodes and a clock that only its pauses advance."""

from types import SimpleNamespace

import pytest

from coordctl import device_login
from coordinator_client import errors

PROMPT = {
    "url": "https://id.example.com/device\x1b[2J",
    "code": "ABCD",
    "url_with_code": None,
    "interval_s": 2,
    "expires_in_s": 100,
    "attempt": "a",
}
PENDING, SLOW_DOWN = {"slow_down": False}, {"slow_down": True}
LOGIN = {"user": "sso~ann~1", "token": "t", "expires_in_s": 60}


@pytest.fixture
def nodes(monkeypatch, tmp_path):
    found = SimpleNamespace(answers=[], pauses_s=[], tokens=tmp_path / "tokens.json")

    def post(path, document, extra_s):
        if isinstance(answer := found.answers.pop(0), Exception):
            raise answer
        return answer

    clock = SimpleNamespace(sleep=found.pauses_s.append, monotonic=lambda: sum(found.pauses_s))
    monkeypatch.setattr(device_login, "time", clock)
    monkeypatch.setattr(device_login, "HttpApi", lambda *_, **__: SimpleNamespace(post=post))
    monkeypatch.setenv("COORDINATOR_TOKENS", str(found.tokens))
    return found


def test_it_slows_down_for_good_and_backs_off_after_failures(coordctl, nodes):
    down, late = errors.Unavailable("down"), errors.DeadlineExceeded("late")
    nodes.answers += PROMPT, PENDING, SLOW_DOWN, PENDING, down, late, PENDING, LOGIN
    done = coordctl.run("-o", "json", "login")
    assert nodes.pauses_s == [2, 2, 7, 7, 14, 28, 7]
    assert "ABCD" in done.stderr and "\x1b" not in done.stderr
    assert "sso~ann~1" in done.stdout and "sso~ann~1" in nodes.tokens.read_text()


def test_it_stops_at_the_expiry_and_at_a_refusal(coordctl, nodes):
    nodes.answers += PROMPT, *[PENDING] * 49
    assert "run `coordctl login` again" in coordctl.run("login", code=1).stderr
    nodes.answers += PROMPT, errors.LoginFailed("access_denied", "LOGIN_FAILED")
    assert "access_denied" in coordctl.run("login", code=1).stderr
    assert not nodes.answers and not nodes.tokens.exists()
    nodes.answers += PROMPT, LOGIN
    coordctl.run("login")


@pytest.mark.parametrize("reason", device_login.NOT_OFFERED)
def test_without_a_provider_it_asks_for_a_name(coordctl, nodes, reason):
    nodes.answers.append(errors.RequestRefused("no", reason))
    assert "the name of the user is missing" in coordctl.run("login", code=2).stderr
