"""Measures the cost of authentication, by making the same calls on the same cluster with it off and on.

Both settings alternate, so that changes of the machine affect them equally. The user has ten roles.
"""

import shutil
from functools import partial

from benchmarks.comparison.clients import CoordinatorClient
from benchmarks.comparison.loops import VALUE, closed_loop, gets, key_of, prepare, puts
from benchmarks.comparison.report import Sample
from benchmarks.comparison.systems import System, until
from benchmarks.comparison.unary import BLASTS, H2LOAD, KEY, blast_once
from coordinator_client import aio

OFF = "users off"
"""The system name under which the results without authentication are reported."""
CALLERS = 64
PASSWORD = "a long password"
ROLES = 10
TURNS = (False, True, True, False)
"""Whether authentication is on in each of the consecutive turns."""
WARM_UP_S_MAX = 2.0

LOOPS = {"put as a user, 64 callers": puts, "linearizable get as a user, 64 callers": gets}
BLASTS_AS_USER = {
    "unary put as a user, 64 callers, h2load": "unary put, 64 callers, h2load",
    "unary linearizable get as a user, 64 callers, h2load": "unary linearizable get, 64 callers, h2load",
}
"""Maps each row that uses h2load to the row of `BLASTS` that makes the same calls."""


def user_rows() -> list[str]:
    """Returns the rows that can be measured on this machine."""
    return [*LOOPS, *(BLASTS_AS_USER if shutil.which(H2LOAD) else ())]


async def add_users(root: aio.Client) -> None:
    """Adds root and the user ann. Ann has several roles, one of which gives access to the keys of the loops."""
    await until(partial(root.add_user, "root", PASSWORD))
    await root.grant_role("root", "root")
    await root.add_user("ann", PASSWORD)
    for number in range(ROLES):
        role = f"team-{number}"
        await root.add_role(role)
        await root.grant_permission(role, "read-write", f"/{role}/", prefix=True)
        await root.grant_role("ann", role)
    await root.grant_permission(f"team-{ROLES // 2}", "read-write", "/bench", prefix=True)


async def measure_users(
    system: System, seconds: float, rows: list[str]
) -> dict[str, dict[str, list[Sample]]]:
    """Returns the samples of each row, under the system's name if authentication was on, and otherwise under `OFF`."""
    found: dict[str, dict[str, list[Sample]]] = {row: {system.name: [], OFF: []} for row in rows}
    seconds /= 2  # Each setting is measured in two turns.
    await (await system.connect()).close()
    async with aio.connect(system.etcd_endpoints, user="root", password=PASSWORD) as root:
        await add_users(root)
        first = CoordinatorClient(system.etcd_endpoints)
        await prepare(first)
        await closed_loop(system, CALLERS, min(seconds, WARM_UP_S_MAX), puts(first))
        await first.close()
        endpoint = system.etcd_endpoints[await system.find_leader()]
        for on in TURNS:
            await (root.enable_auth() if on else root.disable_auth())
            name = system.name if on else OFF
            login = {"user": "ann", "password": PASSWORD} if on else {}
            client = CoordinatorClient(system.etcd_endpoints, tls=None, **login)
            # This put connects and logs in before the measurement begins.
            await client.put(key_of(0), VALUE)
            for row in rows:
                if row in LOOPS:
                    step = LOOPS[row](client)
                    sample = await closed_loop(system, CALLERS, seconds, step)
                else:
                    token = (await root.issue_token("ann", PASSWORD)).token if on else ""
                    blast = BLASTS[BLASTS_AS_USER[row]]
                    sample = await blast_once(
                        system, partial(write_count, root), endpoint, blast, seconds, token
                    )
                found[row][name].append(sample)
            await client.close()
        await root.disable_auth()
    return found


async def write_count(root: aio.Client) -> int:
    """Returns the number of writes to the key of h2load."""
    found = await root.get(KEY)
    assert found is not None
    return found.version
