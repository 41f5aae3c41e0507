"""Tests which members count towards the majority before a node is stopped."""

import pytest

from coordinator.tools.setup.members import takes_part
from coordinator_client.pb.cluster_pb2 import StatusResponse
from coordinator_common.diagnosis.troubles import TROUBLES


@pytest.mark.parametrize("trouble", ["", *TROUBLES])
def test_only_a_member_that_is_well_or_slow_takes_part(trouble: str) -> None:
    status = StatusResponse(leader_id=1, trouble=trouble)
    assert takes_part(status) == (trouble in ("", "disk-slow", "starved", "snapshot-damaged"))
