"""Under churn on all interfaces, the memory of nodes, agents and clients levels off once their caches are full."""

import contextlib
import os
from collections.abc import Iterator
from itertools import pairwise

import pytest

from coordinator_client._async.settings.flags import MISSES_MAX
from coordinator_common.http2.limits import Http2Limits
from tests.etcd import remote
from tests.faults.churn import WAIT_S
from tests.faults.churned_cluster import ChurnedCluster, Memory

pytestmark = [pytest.mark.full, pytest.mark.timeout(2400)]

PHASES_MAX = 16
"""Even bounded memory may grow for several phases in a row. Only a failing run goes through all phases."""
ROUNDS = int(os.environ.get("ROUNDS", "50"))
"""How often the long test without TLS uses each interface between two memory measurements."""
GROWTH_MIB_MAX = 1.0
REFERENCES_MAX = {
    "coordinator_common.http2.connection.ClosedStreams": Http2Limits().closed_streams_max * 3,
    **{
        f"coordinator_client.{kind}.settings.flags.Flags": 2 * MISSES_MAX
        for kind in ("_async", "_sync")
    },
}
"""The bounds up to which these owners of references may grow.

Lower bounds for closed streams would break connections, and one entry counts as three references. `Flags` remembers the
missing flags that it has logged, beside its other attributes.
"""
ALL = ("leader", "follower", "agent")


def least_growth(values: list[float]) -> float:
    """Returns the smallest growth in any phase. Bounded memory may grow in some phases, but a leak grows in all."""
    return min(after - before for before, after in pairwise(values))


def growing(phases: list[dict[str, Memory]], rounds: int) -> Iterator[str]:
    """Describes what has grown in every phase."""
    for role, last in phases[-1].items():
        resident = [round(each[role].resident_mib, 1) for each in phases]
        if least_growth(resident) > GROWTH_MIB_MAX:
            yield f"{role}, MiB: {resident}"
        for owner in last.references:
            counts = [each[role].references[owner] for each in phases]
            # The threshold detects a leak of a single reference per use of one interface.
            if least_growth(counts) >= 0.8 * rounds and counts[-1] > REFERENCES_MAX.get(owner, 0):
                yield f"{role}, references of {owner}: {counts}"


@pytest.mark.parametrize(
    ("rounds", "secure", "visited"),
    [
        # The leader still serves the blocking client, and all that the follower forwards.
        pytest.param(4, True, ("follower", "agent"), id="short"),
        pytest.param(ROUNDS // 3, True, ALL, id="secure"),
        pytest.param(ROUNDS, False, ALL, id="plain"),
    ],
)
def test_memory_levels_off(tmp_path, monkeypatch, rounds, secure, visited):
    """Compares the memory after N and 3N rounds. Whatever has grown gets further phases of 2N rounds to level off."""
    monkeypatch.setattr(remote, "TIMEOUT_S", WAIT_S)
    with contextlib.ExitStack() as stack:
        cluster = ChurnedCluster(stack, tmp_path, secure)
        cluster.churn(range(rounds // 2), visited)
        phases = [cluster.memory()]
        for phase in range(1, PHASES_MAX):
            cluster.churn(range(phase * rounds, (phase + 1) * rounds), visited)
            phases.append(cluster.memory())
            if not (grown := "\n".join(growing(phases, rounds))):
                break
            print(f"Still growing after phase {phase}:\n{grown}")
    assert not grown, grown
