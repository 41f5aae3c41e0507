"""Each message that the troubleshooting pages quote exists in the source, so users who search for it find the page."""

import re

import pytest

from scripts.environment import ROOT
from tests.support.string_literals import joined

PAGES = ("docs/troubleshooting.md", "docs/reference/messages.md")
ETCD_PREFIX = "etcdserver: "
"""The etcd gateway puts this prefix before each of its error messages."""


def quoted(page: str) -> list[str]:
    """Returns the code spans in block quotes, and in the first column of tables if its heading is `message`."""
    places = re.findall(r"^> .*", page, re.MULTILINE)
    for rows in re.findall(r"^\| message \|.*\n((?:\|.*\n)+)", page, re.MULTILINE):
        places += re.findall(r"^\| (.*?) \|", rows, re.MULTILINE)
    return re.findall("`(.*?)`", "\n".join(places))


def occurs(message: str, source: str) -> bool:
    """Returns whether the source contains the message, in which `…` stands for any text within a line."""
    parts = message.removeprefix(ETCD_PREFIX).split("…")
    return re.search(".*".join(map(re.escape, parts)), source) is not None


@pytest.mark.ci
def test_quoted_messages_exist() -> None:
    packages = (
        "coordinator",
        "client/coordinator_client",
        "client/coordinator_common",
        "client/coordctl",
    )
    files = (path for package in packages for path in (ROOT / package).rglob("*.py"))
    source = joined("".join(path.read_text(encoding="utf-8") for path in files))
    for page in PAGES:
        messages = quoted((ROOT / page).read_text(encoding="utf-8"))
        assert messages, page
        assert [each for each in messages if not occurs(each, source)] == [], page


def test_a_changed_message_is_noticed() -> None:
    page = "> `a … is full`\n\n| message | do |\n|---|---|\n| `a … is empty` | `fill` |\n"
    source = joined('error(f"a {name} is "\n      "full")')
    assert {each: occurs(each, source) for each in quoted(page)} == {
        "a … is full": True,
        "a … is empty": False,
    }
