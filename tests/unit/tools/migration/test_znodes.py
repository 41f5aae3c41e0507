"""Znodes with extreme numbers and sizes are restored in Coordinator, and read back."""

from asyncio import to_thread

from kazoo.protocol.states import ZnodeStat
from kazoo.security import OPEN_ACL_UNSAFE, make_acl

from coordinator.gateways.zookeeper.protocol import IMPORT_SCHEME
from coordinator.tools.migration.ensemble import Znode, connected
from coordinator.tools.migration.systems import Action, Refused, Step
from coordinator.tools.migration.znode_import import Restorer
from coordinator.tools.migration.znodes import created_below
from tests.unit.gateways.zookeeper.conftest import serving

LIMIT = 5000


def znode(data: bytes = b"", cversion: int = 0, acl=OPEN_ACL_UNSAFE) -> Znode:
    return Znode(data, acl, ZnodeStat(*[0] * 11)._replace(cversion=cversion), [])


def restore(port: int) -> None:
    with connected("it", [f"127.0.0.1:{port}"], None, [(IMPORT_SCHEME, "")]) as target:
        restorer = Restorer(target, print)
        largest = bytes(LIMIT - 20 - len("/a"))
        # ZooKeeper shows this overflowed number after 1,200,000,000 children.
        wanted = znode(largest, 2_400_000_000 - (1 << 32))
        assert list(restorer.write([("/a", wanted)])) == [None]
        (found,) = target.read(["/a"])
        assert (found.data, found.stat.cversion) == (largest, wanted.stat.cversion)
        assert created_below(found.stat) == 1_200_000_000
        assert target.client.create("/a/", sequence=True) == "/a/1200000000"

        def refusal(path: str, wanted: Znode) -> Refused | None:
            try:
                restorer.plan(Step("znode", path, Action.COPY), path, wanted, None)
            except Refused as refused:
                return refused
            return None

        late = wanted._replace(stat=wanted.stat._replace(mtime=(1 << 63) - 1, version=-1))
        restorer.plan(step := Step("znode", "/c", Action.COPY), "/c", late, None)
        assert "version and mtime" in step.loss and list(restorer.write([("/c", late)])) == [None]
        assert refusal("/b", wanted) is None
        assert refusal("/bb", wanted).needs == {"zookeeper_request_size_bytes_max": LIMIT + 1}
        assert "(custom)" in str(refusal("/b", znode(acl=[make_acl("custom", "x", all=True)])))


async def test_extreme_znodes() -> None:
    async with serving(zookeeper_import=True, zookeeper_request_size_bytes_max=LIMIT) as members:
        await to_thread(restore, members.ports[0])
