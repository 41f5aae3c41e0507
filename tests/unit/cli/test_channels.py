from contextlib import nullcontext

from coordinator_client import ChannelInfo, ChannelMessage
from tests.unit.cli.conftest import Coordctl

MESSAGES = (
    ChannelMessage(b"news", b"one\n"),
    ChannelMessage(b"a\xff", b"\xff", b"a*"),
    ChannelMessage(b"more", b""),
)


class Messages(list):
    interruptions = 0


def test_subscribe_reports_an_interruption_once(coordctl: Coordctl) -> None:
    messages = Messages(MESSAGES)
    coordctl.client.answers["subscribe"] = lambda *_, **__: nullcontext(messages)
    assert not coordctl.run("subscribe", "news").stderr
    messages.interruptions = 1
    assert coordctl.run("subscribe", "news").stderr.count("messages may be missing") == 1


def test_publish_takes_the_message_from_argument_or_input(coordctl: Coordctl) -> None:
    client = coordctl.client
    client.answers["publish"] = 2
    assert coordctl.run("publish", "news", "ä").stdout == "delivered to 2\n"
    coordctl.run("publish", "news", stdin=b"\xff\n")
    assert coordctl.json("publish", "news", "-") == {"receivers": 2}
    assert [arguments for _, arguments, _ in client.calls] == [
        (b"news", "ä".encode()),
        (b"news", b"\xff\n"),
        (b"news", b""),
    ]


def test_subscribe_prints_messages(coordctl: Coordctl) -> None:
    coordctl.client.answers["subscribe"] = lambda *_, **__: nullcontext(Messages(MESSAGES))
    shown = coordctl.run("subscribe", "news", "--pattern", "a*", "--count", "2").stdout
    assert shown == "news  one\\n\n$'a\\xff'  \\xff\n"
    assert coordctl.client.calls[-1][1:] == ((b"news",), {"patterns": (b"a*",)})
    lines = coordctl.run("subscribe", "news", "-o", "json").stdout.splitlines()
    assert lines[:2] == [
        '{"channel": "news", "value": "one\\n"}',
        '{"channel_base64": "Yf8=", "value_base64": "/w==", "pattern": "a*"}',
    ]
    assert "--pattern" in coordctl.run("subscribe", code=2).stderr


def test_channels_lists_them(coordctl: Coordctl) -> None:
    coordctl.client.answers["channels"] = (ChannelInfo(b"news", 3, 1.23),)
    assert coordctl.run("channels").stdout.splitlines()[1].split() == ["news", "3", "1.2"]
    assert coordctl.json("channels", "n*") == {
        "channels": [{"name": "news", "subscribers": 3, "rate": 1.2}]
    }
