from coordinator.state.model import Cause
from coordinator_client.pb import common_pb2


def test_causes_are_numbered_as_on_the_wire() -> None:
    wire = {name.removeprefix("CAUSE_"): number for name, number in common_pb2.Cause.items()}
    assert wire.pop("UNSPECIFIED") == Cause.NONE
    assert wire == {cause.name: cause.value for cause in Cause if cause is not Cause.NONE}
