"""Readers of a topic skip and repeat no message after the topic's keys were moved, copied, imported or restored."""

import pytest

from tests.cluster.push.harness import WAIT_S, Scene, run

pytestmark = pytest.mark.full


def test_each_way_of_moving_keys(scene: Scene) -> None:
    client, file = scene.client, scene.folder / "export.jsonl"

    def command(text: str) -> None:
        result = run(scene, text)
        assert result.exit_code == 0, result.output

    def move(old: str, new: str) -> None:
        command(f"mv {old} {new}")

    def copy(old: str, new: str) -> None:
        command(f"cp {old} {new}")

    def move_over_http(old: str, new: str) -> None:
        scene.http().post("copy", json={"from": old, "to": new, "move": True}).raise_for_status()

    def export_and_import(old: str, new: str) -> None:
        move(old, new)
        command(f"export {new} {file}")
        client.delete(new, prefix=True)
        command(f"import {file}")

    def undo(old: str, new: str) -> None:
        move(old, new)
        command(f"undo {client.delete(new, prefix=True).revision}")

    for way in (move, copy, move_over_http, export_and_import, undo):
        old, new = client.topic(f"old.{way.__name__}"), client.topic(way.__name__)
        sent = [old.publish(str(number)) for number in range(5)]
        way(old.prefix, new.prefix)
        sent.append(new.publish("5"))
        for after, rest in ((0, sent), (sent[1].id, sent[2:])):
            for expected in rest:
                with new.read(after=after) as reader:
                    message = reader.next(WAIT_S)
                assert (message.id, message.text) == (expected.id, expected.text), way
                after = message.revision
