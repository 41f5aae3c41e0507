"""`coordctl doctor` reports unrelated keys below a service's prefix, but only to users who may read those keys."""

from coordinator.catalog.catalog import FOREIGN_SERVICES_MAX
from coordinator.state.commands import DeleteRange, Selector, Write
from coordinator.state.model import SYSTEM
from coordinator_client.pb import cluster_pb2
from coordinator_common.diagnosis.replies import examination_in
from coordinator_common.diagnosis.rules import diagnose
from tests.support.waiting import until
from tests.unit.access.conftest import Gated

DEFINITION = b'{"address": "127.0.0.2", "port": 80}'


async def findings(gated: Gated, user: str) -> list[tuple[str, str]]:
    await until(lambda: gated.catalog.revision == gated.node.state.revision)
    reply = await gated.call(user, "coordinator.v1.Cluster/Examine", cluster_pb2.ExamineRequest())
    found = diagnose(examination_in(reply), {}).findings
    return [(each.severity, each.problem) for each in found if each.check == "foreign-keys"]


async def test_a_finding_follows_the_keys_and_the_service(gated: Gated) -> None:
    for key in b"web/state/a", b"web/checks/a/b", b"web/settings", b"web", b"No_Name/a":
        await gated.put(b"/services/" + key)
    assert await findings(gated, "root") == []
    foreign = b"/services/web/\x1b\xff", b"/services/web/instances/127.0.0.2:80"
    for key in foreign * 2:
        await gated.put(key)
    ((severity, problem),) = await findings(gated, "root")
    assert severity == "info" and "/services/web/ has 2 keys" in problem and problem.isprintable()
    await gated.put(b"/services/web/instances/a", DEFINITION)
    for key in foreign:
        assert [severity for severity, _ in await findings(gated, "root")] == ["warning"]
        await gated.apply(Write(DeleteRange(Selector(key)), author=SYSTEM))
    assert await findings(gated, "root") == []


async def test_the_findings_do_not_depend_on_the_order_of_the_writes(gated: Gated) -> None:
    for number in reversed(range(FOREIGN_SERVICES_MAX + 1)):
        for key in "second", "first":
            await gated.put(f"/services/s{number:03}/{key}".encode())
    found = await findings(gated, "root")
    assert len(found) == FOREIGN_SERVICES_MAX
    assert all(f"/services/s{n:03}/first" in problem for n, (_, problem) in enumerate(found))


async def test_collisions_come_first_of_what_a_user_may_read(gated: Gated) -> None:
    for name in *(f"a{n}" for n in range(FOREIGN_SERVICES_MAX)), "web", "z":
        await gated.put(f"/services/{name}/host:80".encode())
    await gated.put(b"/services/z/instances/a", DEFINITION)
    found = await findings(gated, "root")
    assert len(found) == FOREIGN_SERVICES_MAX and "/services/z/host:80" in found[0][1]
    ((_, problem),) = await findings(gated, "ann")
    assert "/services/web/host:80" in problem
    assert await findings(gated, "bob") == await findings(gated, "") == []
