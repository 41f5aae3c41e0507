"""Single requests, most of them mistaken, get the same status as from a real Consul."""

import pytest

SAME_TEXT = [
    ("POST", "status/leader", None),
]


@pytest.mark.parametrize(("method", "path", "body"), SAME_TEXT, ids=lambda value: str(value)[:40])
def test_same_status_and_text(real, ours, method, path, body):
    theirs, found = real.ask(method, path, body), ours.ask(method, path, body)
    assert (found.status, found.text.strip()) == (theirs.status, theirs.text.strip())
