"""Upgrades clusters of earlier releases node by node, with old and new clients. Also mixes releases and downgrades.

The upgrade from `releases.EARLY_BUILD` also enables TLS between members. TLS is optional at first, as members of that
build don't use it.

    python -m tests.faults.upgrade
"""

import asyncio
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path

import aiohttp
import grpc
import grpc.aio
import pytest
from click.testing import CliRunner

from coordctl.commands import root
from coordinator.version import BUILD
from coordinator_client import aio
from coordinator_client.pb import auth_pb2, kv_pb2
from tests.faults import releases
from tests.faults.client_program import client_program
from tests.faults.fleet import Fleet
from tests.support.certificates import Authority, MemberFiles

SETTLE_S = 2.0
TIMEOUT_S = 30.0
PASSWORD = "a long password"
OPTIONAL = "--peer-tls-optional"
SMALL_JOURNAL = {"COORDINATOR_LIMITS_JOURNAL_SIZE_BYTES_MAX": str(1 << 20)}
ENTRIES = 1800
"""A number of log entries that exceeds both what a leader keeps after a snapshot and what its journal holds."""
SNAPSHOT_INSTALLED = "took over the leader's snapshot"
COORDCTL = "from coordinator_client.cli import main; main()"
DOCUMENT = "/config/orders/default.yaml"
OLD_MEMBERS = "when all members run a release that knows them"


async def call(endpoint: str, method: str, request: object, reply: type, token: str = "") -> object:
    """Calls a method of the native API."""
    async with grpc.aio.insecure_channel(endpoint) as channel:
        return await channel.unary_unary(
            f"/coordinator.v1.{method}",
            request_serializer=type(request).SerializeToString,
            response_deserializer=reply.FromString,
        )(request, timeout=TIMEOUT_S, metadata=[("token", token)] if token else [])


async def add_user(endpoint: str, name: str) -> str:
    """Tries to add a user. Returns the error, or an empty string on success."""
    request = auth_pb2.AddUserRequest(name=name, password=PASSWORD)
    try:
        await call(endpoint, "Auth/AddUser", request, auth_pb2.AuthResponse)
    except grpc.aio.AioRpcError as error:
        return f"{error.code().name}: {error.details()}"
    return ""


async def author_of_a_write(endpoint: str) -> str:
    """Enables authentication, writes as root, and returns the author according to the history."""
    for method, request in (
        ("AddRole", auth_pb2.AddRoleRequest(name="root")),
        ("GrantRole", auth_pb2.GrantRoleRequest(user="root", role="root")),
        ("Enable", auth_pb2.AuthEnableRequest()),
    ):
        await call(endpoint, f"Auth/{method}", request, auth_pb2.AuthResponse)
    login = auth_pb2.LoginRequest(user="root", password=PASSWORD)
    token = (await call(endpoint, "Auth/Login", login, auth_pb2.LoginResponse)).token
    await call(endpoint, "KV/Put", kv_pb2.PutRequest(key=b"/by"), kv_pb2.PutResponse, token)
    asked = kv_pb2.HistoryRequest(key=b"/by")
    history = await call(endpoint, "KV/History", asked, kv_pb2.HistoryResponse, token)
    await call(
        endpoint, "Auth/Disable", auth_pb2.AuthDisableRequest(), auth_pb2.AuthResponse, token
    )
    return history.versions[0].author


async def fill(fleet: Fleet) -> None:
    """Writes a history of changes, and compacts a part of it."""
    async with aio.connect(fleet.endpoints) as client:
        for number in range(300):
            revision = (await client.put(f"/before/{number % 50}", str(number))).revision
        await client.compact(revision - 100)
        await client.delete("/before/7")


async def lead(fleet: Fleet, number: int) -> None:
    async with aio.connect(fleet.endpoints) as client:
        await client.transfer_leadership(fleet.nodes[number - 1].name, timeout_s=TIMEOUT_S)


async def require_tls(fleet: Fleet) -> None:
    """Restarts all nodes, so that they refuse members without TLS."""
    for number in fleet.numbers:
        await fleet.stop(number)
        fleet.options[number] = [o for o in fleet.options[number] if o != OPTIONAL]
        begun = len(fleet.log_path(number).read_text())
        await fleet.start(number)
        await fleet.wait_leader()
        log = fleet.log_path(number).read_text()[begun:]
        assert "connected to member" in log and "without TLS" not in log, log
    print("all members require TLS", flush=True)


async def upgrade(folder: Path, old: Path) -> list[str]:
    """Upgrades a cluster from the release in `old`, node by node, while clients use it. Returns the failures."""
    failures: list[str] = []
    async with Fleet(folder, 3, proxied=False) as fleet:
        authority = Authority(folder)
        fleet.sources = dict.fromkeys(fleet.numbers, old)
        await fleet.start()
        await fleet.wait_leader()
        await fill(fleet)
        async with (
            client_program("new", fleet.endpoints, failures),
            client_program("old", fleet.endpoints, failures, releases.environment(old)),
        ):
            for number in fleet.numbers:
                led = await fleet.wait_leader() == number
                await fleet.stop(number)
                del fleet.sources[number]
                files = MemberFiles(folder, f"n{number}")
                files.certify(authority)
                files.trust(authority)
                fleet.options[number] = [*files.options("peer_tls_"), OPTIONAL]
                await fleet.start(number)
                leader = await fleet.wait_leader()
                print(f"upgraded {number}, which led: {led}; now {leader} leads", flush=True)
                if fleet.sources:
                    # Test a new leader with two old followers first, and then an old leader with two new followers.
                    await lead(fleet, 1 if number == 1 else 3)
                await asyncio.sleep(SETTLE_S)
                refusal = await add_user(fleet.endpoints[number - 1], "root")
                if (OLD_MEMBERS in refusal) != bool(fleet.sources):
                    failures.append(f"AddUser with {len(fleet.sources)} old members: {refusal!r}")
            await require_tls(fleet)
        await fleet.wait_digests_equal()
        if (author := await author_of_a_write(fleet.endpoints[1])) != "root":
            failures.append(f"root's write has the author {author!r}")
        await fleet.wait_digests_equal()
        failures += fleet.ended
    return failures


async def check_data_equal(fleet: Fleet) -> None:
    """Compares the data of the members. Their digests differ while they run different releases."""
    data = []
    for endpoint in fleet.endpoints:
        async with aio.connect(endpoint) as client:
            data.append([kv async for kv in client.range_all("", prefix=True)])
    assert data[0], "there are no keys"
    assert all(other == data[0] for other in data[1:])


async def miss_entries(fleet: Fleet, number: int) -> None:
    """Stops a node, and restarts it after enough writes that the leader must send it a snapshot."""
    await fleet.stop(number)
    leader = await fleet.wait_leader()
    async with aio.connect(fleet.endpoints[leader - 1]) as client:
        for i in range(ENTRIES):
            await client.put(f"/missed/{i % 100}", b"x" * 2048)
    await fleet.start(number)
    await fleet.wait_leader()
    await check_data_equal(fleet)
    log = fleet.log_path(number).read_text()
    assert SNAPSHOT_INSTALLED in log, "the node needed no snapshot"


async def refused(fleet: Fleet, number: int) -> str:
    """Starts a node that must refuse to run, and returns the end of its log."""
    await fleet.start(number)
    code = await fleet.wait_end(number, TIMEOUT_S)
    assert code, f"it ended with code {code}: {fleet.tail(number)}"
    return fleet.tail(number, 1)


async def mix(folder: Path, old: Path) -> None:
    """Checks that old and new members exchange snapshots and join, and that the old release is finally refused."""
    async with Fleet(folder, 3, proxied=False, environment=SMALL_JOURNAL) as fleet:
        fleet.sources = {2: old, 3: old}
        await fleet.start()
        await fleet.wait_leader()
        await lead(fleet, 1)
        await miss_entries(fleet, 3)
        print("an old follower took a new leader's snapshot", flush=True)
        await lead(fleet, 2)
        await miss_entries(fleet, 1)
        print("a new follower took an old leader's snapshot", flush=True)
        async with aio.connect(fleet.endpoints) as client:
            joined = fleet.plan_next()
            fleet.sources[joined] = old
            node = fleet.nodes[joined - 1]
            await client.add_member(node.name, node.peer)
            await fleet.start(joined)
            await client.promote_member(node.name, wait=True, timeout_s=TIMEOUT_S)
            await check_data_equal(fleet)
            print("an old member joined", flush=True)
            for source in ({1: old}, {}):
                await fleet.stop(1)
                fleet.sources.pop(1, None)
                fleet.sources |= source
                await fleet.start(1)
                await fleet.wait_leader()
                await check_data_equal(fleet)
            print("a new member was old again for a while", flush=True)
            for number in (2, 3, joined):
                assert OLD_MEMBERS in await add_user(fleet.endpoints[0], "ann")
                await fleet.stop(number)
                del fleet.sources[number]
                await fleet.start(number)
                await fleet.wait_leader()
            async with asyncio.timeout(TIMEOUT_S):
                while await add_user(fleet.endpoints[0], "ann"):
                    await asyncio.sleep(0.1)
            await fleet.wait_digests_equal()

            await fleet.stop(joined)
            fleet.sources[joined] = old
            message = await refused(fleet, joined)
            print(f"the old program on an upgraded folder: {message}", flush=True)
            assert "start the version of the program that wrote it" in message
            del fleet.sources[joined]
            await fleet.start(joined)
            await fleet.wait_leader()

            late = fleet.plan_next()
            fleet.sources[late] = old
            await client.add_member(fleet.nodes[late - 1].name, fleet.nodes[late - 1].peer)
            message = await refused(fleet, late)
            print(f"an old program that joins: {message}", flush=True)
            await client.remove_member(fleet.nodes.pop().name)
        await fleet.wait_digests_equal()


async def wait_for_version(fleet: Fleet) -> None:
    """Waits until every node uses the version of the state that has an archive."""
    async with asyncio.timeout(TIMEOUT_S), aio.connect(fleet.endpoints) as client:
        for number in fleet.numbers:
            while not await archive_size_bytes(fleet.endpoints[number - 1]):
                await client.put("/flags/probe", "")


async def archive_size_bytes(endpoint: str) -> float:
    async with aiohttp.request("GET", f"http://{endpoint}/metrics") as reply:
        found = re.search(r"^coordinator_archive_size_bytes (.*)$", await reply.text(), re.M)
    return float(found[1])


async def texts_of(client: aio.Client, key: str) -> list[str]:
    return [version.kv.text for version in await client.history(key)]


async def upgrade_to_archive(folder: Path, old: Path) -> list[str]:
    """Upgrades from release 0.1.0, which has no archive. Returns the failures."""
    failures: list[str] = []
    async with Fleet(folder, 3, proxied=False) as fleet, aio.connect(fleet.endpoints) as client:
        fleet.sources = dict.fromkeys(fleet.numbers, old)
        await fleet.start()
        await fleet.wait_leader()
        lost = (await client.put(DOCUMENT, "lost")).revision
        await client.put(DOCUMENT, "0")
        await fill(fleet)
        async with (
            client_program("new", fleet.endpoints, failures),
            client_program("old", fleet.endpoints, failures, releases.environment(old)),
        ):
            for number in fleet.numbers:
                written = await client.put(DOCUMENT, str(number))
                await fleet.stop(number)
                del fleet.sources[number]
                await fleet.start(number)
                await fleet.wait_leader()
                # Test a new leader with two old followers first, and then an old leader with two new followers.
                await lead(fleet, 1 if number == 1 else 3)
                await asyncio.sleep(SETTLE_S)
                if fleet.sources and await archive_size_bytes(fleet.endpoints[0]):
                    failures.append(f"there is an archive with {len(fleet.sources)} old members")
        await wait_for_version(fleet)
        await client.compact((await client.put("/busy", "")).revision)
        assert await texts_of(client, DOCUMENT) == ["3", "2", "1", "0"]
        assert (await client.get(DOCUMENT, revision=written.revision - 1)).text == "2"
        with pytest.raises(aio.Compacted, match="no longer kept"):
            await client.get(DOCUMENT, revision=lost)
        await fleet.wait_digests_equal()
        failures += fleet.ended

        await fleet.stop(3)
        fleet.sources[3] = old
        assert "start the version of the program that wrote it" in await refused(fleet, 3)
    return failures


async def mix_with_equal_digests(folder: Path, old: Path) -> None:
    """Checks that members of this release and of 0.1.0 exchange snapshots, and keep the same state."""
    async with Fleet(folder, 3, proxied=False, environment=SMALL_JOURNAL) as fleet:
        fleet.sources = {2: old, 3: old}
        await fleet.start()
        await fleet.wait_leader()
        for leader, behind in ((1, 3), (2, 1)):
            await lead(fleet, leader)
            async with aio.connect(fleet.endpoints) as client:
                await client.put(DOCUMENT, str(leader))
            await miss_entries(fleet, behind)
            await fleet.wait_digests_equal()


async def switch(fleet: Fleet, number: int, source: Path | None) -> None:
    """Restarts a node with the release in `source`, or with the current code if `source` is None."""
    await fleet.stop(number)
    fleet.sources.pop(number, None)
    fleet.sources |= {} if source is None else {number: source}
    await fleet.start(number)
    await fleet.wait_leader()


async def coordctl(fleet: Fleet, *arguments: str) -> str:
    """Returns the output of a command, which must not crash."""
    shared = ("--endpoints", ",".join(fleet.endpoints), "--timeout", str(TIMEOUT_S))
    done = await asyncio.to_thread(
        CliRunner(catch_exceptions=False).invoke, root, (*shared, *arguments)
    )
    return done.output


async def hold_and_go_back(folder: Path, old: Path) -> None:
    """Checks that 0.1.0 can read this release's data while the format is held, and refuses the data afterwards."""
    environment = SMALL_JOURNAL | {"COORDINATOR_HOLD_FORMAT": "true"}
    async with (
        Fleet(folder, 3, proxied=False, environment=environment) as fleet,
        aio.connect(fleet.endpoints, timeout_s=TIMEOUT_S) as client,
    ):
        fleet.sources = dict.fromkeys(fleet.numbers, old)
        await fleet.start()
        await fleet.wait_leader()
        async with asyncio.timeout(TIMEOUT_S):
            # Adding a user fails until the format is 2.
            while await add_user(fleet.endpoints[0], "ann"):
                await asyncio.sleep(0.1)
        for number in fleet.numbers:
            for endpoint in fleet.endpoints:
                async with aio.connect(endpoint, timeout_s=TIMEOUT_S) as one:
                    with pytest.raises(aio.RequestRefused, match=r"older release|release lacks"):
                        await one.finalize_upgrade()
            shown = await coordctl(fleet, "status")
            assert len(re.findall(r" 0\.1\.0 +-$", shown, re.M)) == 4 - number, shown
            found = await coordctl(fleet, "doctor")
            assert "were not checked on" in found and "is down" not in found, found
            assert ("run different versions" in found) == (number > 1), found
            await switch(fleet, number, None)
        await fleet.wait_until(
            lambda: any("format is held" in fleet.log_path(n).read_text() for n in fleet.numbers),
            TIMEOUT_S,
            "no leader holds the format",
        )

        assert "INFO: The upgrade is not finalized" in await coordctl(fleet, "status")
        assert not await add_user(fleet.endpoints[0], "bob")
        with pytest.raises(aio.RequestRefused, match="upgrade is finalized"):
            await client.set_quota(prefix="/team/", keys=1)
        async with client.register("web", "127.0.0.1", 8000), client.lock("job"):
            for number in range(4):
                await client.put(DOCUMENT, str(number))
                await client.put(f"/large/{number}", b"x" * 600_000)

            async def all_have_snapshots() -> bool:
                return sum(s.snapshot_index > 0 for s in (await fleet.statuses()).values()) == 3

            await fleet.wait_until(all_have_snapshots, TIMEOUT_S, "there are no snapshots")
            await fill(fleet)
            statuses = (await fleet.statuses()).values()
            assert {(s.version, s.format, s.format_held) for s in statuses} == {(BUILD, 2, True)}
            await client.save_snapshot(folder / "held.backup")
            await switch(fleet, 1, old)
            await lead(fleet, 1)
            assert (await client.status(fleet.endpoints[0])).version == "0.1.0"
            assert [each.port for each in await client.instances("web")] == [8000]
        await check_data_equal(fleet)
        await fleet.wait_digests_equal()
        place = (
            "--data-dir",
            folder / "restored",
            "--name",
            "r",
            "--peer-address",
            fleet.nodes[0].peer,
        )
        await run("-m", "coordinator", "restore", folder / "held.backup", *place, source=old)

        await switch(fleet, 1, None)
        assert await coordctl(fleet, "upgrade", "finalize") == "the cluster uses format 5\n"
        await client.set_quota(prefix="/team/", keys=1)
        await fleet.wait_digests_equal()
        for number in fleet.numbers:
            assert re.search("format switched .*format=5", fleet.log_path(number).read_text())
        assert not fleet.ended
        await fleet.stop(3)
        fleet.sources[3] = old
        assert "start the version of the program that wrote it" in await refused(fleet, 3)


async def examine_without_majority(folder: Path, old: Path) -> None:
    """Checks that `coordctl doctor` works without a login, which members of 0.1.0 refuse without a leader."""
    async with Fleet(folder, 3, proxied=False) as fleet:
        fleet.sources = dict.fromkeys(fleet.numbers, old)
        await fleet.start()
        await fleet.wait_leader()
        async with asyncio.timeout(TIMEOUT_S):
            while await add_user(fleet.endpoints[0], "root"):
                await asyncio.sleep(0.1)
        async with aio.connect(fleet.endpoints, timeout_s=TIMEOUT_S) as client:
            await client.grant_role("root", "root")
            await client.enable_auth()
        await fleet.kill(2, 3)

        async def named() -> bool:
            found = await coordctl(fleet, "doctor", "--user", f"root:{PASSWORD}", "--timeout", "2")
            return "only 1 of 3 voters" in found and "n3 is down" in found

        await fleet.wait_until(named, TIMEOUT_S, "the lost majority is not named")


async def run(*arguments: object, source: Path | None = None) -> None:
    """Runs Python with the packages of the release in `source`, or with the current code if `source` is None."""
    environment = os.environ | ({} if source is None else releases.environment(source))
    program = await asyncio.create_subprocess_exec(
        sys.executable, "-P", *map(str, arguments), env=environment
    )
    assert await program.wait() == 0, arguments


async def reopen(folder: Path, old: Path) -> None:
    """Checks that an earlier release's data folder and backup load fully, and that new backups have the archive."""

    async def content(client: aio.Client) -> list[aio.KeyValue]:
        return [kv async for kv in client.range_all("", prefix=True) if "probe" not in kv.name]

    async with (
        Fleet(folder, 1, proxied=False, environment=SMALL_JOURNAL) as fleet,
        aio.connect(fleet.endpoints, numbered_writes=False) as client,
    ):
        (node,) = fleet.nodes
        save = ("-c", COORDCTL, "--endpoints", fleet.endpoints[0], "snapshot", "save")
        fleet.sources = {1: old}
        await fleet.start()
        await fleet.wait_leader()
        await fill(fleet)
        for number in range(3):
            await client.put(DOCUMENT, str(number))
            await client.put(f"/large/{number}", b"x" * 600_000)  # Large values cause a snapshot.
        expected = await content(client)
        await run(*save, folder / "old.backup", source=old)
        await fleet.stop(1)
        del fleet.sources[1]
        await fleet.start()
        await fleet.wait_leader()
        await wait_for_version(fleet)
        await client.compact((await client.put("/probe", "")).revision)
        assert await content(client) == expected
        assert await texts_of(client, DOCUMENT) == ["2", "1", "0"]
        await run(*save, folder / "new.backup")

        for backup, versions in (("old.backup", ["2"]), ("new.backup", ["2", "1", "0"])):
            await fleet.stop(1)
            shutil.rmtree(node.data_dir)
            place = ("--data-dir", node.data_dir, "--name", node.name, "--peer-address", node.peer)
            await run("-m", "coordinator", "restore", folder / backup, *place)
            await fleet.start()
            async with aio.connect(fleet.endpoints, timeout_s=TIMEOUT_S) as restored:
                assert await content(restored) == expected
                assert await texts_of(restored, DOCUMENT) == versions


def main() -> int:
    with tempfile.TemporaryDirectory(prefix="upgrade-") as folder:
        old = releases.unpack(releases.EARLY_BUILD, Path(folder) / "old")
        second = releases.unpack(releases.V0_1_0, Path(folder) / "second")
        if old is None or second is None:
            print(f"the history does not contain {releases.EARLY_BUILD} and {releases.V0_1_0}")
            return 1
        failures = asyncio.run(upgrade(Path(folder) / "upgraded", old))
        asyncio.run(mix(Path(folder) / "mixed", old))
        failures += asyncio.run(upgrade_to_archive(Path(folder) / "archived", second))
        asyncio.run(mix_with_equal_digests(Path(folder) / "equal", second))
        asyncio.run(hold_and_go_back(Path(folder) / "held", second))
    for failure in failures[:20]:
        print(f"  {failure}")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
