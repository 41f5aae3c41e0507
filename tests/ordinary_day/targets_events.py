"""Rights, positions and copies that resemble those which are refused, but mean only one thing."""

from random import Random

from coordinator_client import Delete, Put
from tests.ordinary_day.day import Day
from tests.ordinary_day.events import event


@event()
async def rights_are_revoked_and_readers_resume(day: Day, random: Random) -> None:
    """A whole permission is revoked in one step, and a reader resumes at the very newest revision."""
    root, coordctl = day.production.clients["root"], day.production.coordctl
    await root.add_role("visitor")
    for granted, revoked in (
        ("read", ["read"]),
        ("read-write", ["read-write"]),
        ("read-write", []),
    ):
        await coordctl("role", "grant", "visitor", granted, "/visits/", "--prefix")
        await coordctl("role", "revoke", "visitor", *revoked, "/visits/", "--prefix")
        left = (await root.get_role("visitor")).permissions
        day.judge.require(not left, "a revoked permission has stayed", left)
    # A role is narrowed to one of its folders.
    for prefix in ("/visits/", "/visits/own/"):
        await coordctl("role", "grant", "visitor", "read", prefix, "--prefix")
    await coordctl("role", "revoke", "visitor", "read", "/visits/", "--prefix")
    await root.delete_role("visitor")

    topic = root.topic("visits")
    async with topic.read(after=(await topic.publish("first")).revision) as reader:
        await topic.publish("second")
        text = (await reader.next(60)).text
        day.judge.require(text == "second", f"a reader resumed with {text}")

    await root.put("/visits/old/name", "Ann")
    await root.put("/visits/old/pass", "1", ttl_s=3600)
    await coordctl("cp", "/visits/old/", "/visits/new/")
    await coordctl("cp", "/visits/old/", "/visits/new/")
    await coordctl("mv", "/visits/old/", "/visits/moved/")
    # A clean-up is undone in one folder, and so is a move, for its old keys only.
    for undone, *operations in (
        ("own", Put("/visits/own/name", "Bob"), Delete("/visits/new/name")),
        ("moved", Put("/visits/name", "Ann"), Delete("/visits/moved/name")),
    ):
        done = await root.txn().then(*operations).commit()
        await coordctl("undo", str(done.revision), "--prefix", f"/visits/{undone}/")
    found = [await root.get(f"/visits/{each}/name") is not None for each in ("own", "moved")]
    day.judge.require(found == [False, True], "an undo has missed a key", found)
    for prefix in ("/visits/", topic.prefix):
        await root.delete(prefix, prefix=True)
