import pytest

from coordctl import subscribers
from coordinator_client.pb import subscribers_pb2 as pb


@pytest.mark.parametrize(("total", "code"), [(1, 0), (2, 1)])
@pytest.mark.parametrize("arguments", [(), ("web",)])
def test_a_list_that_is_cut_is_a_failure(coordctl, monkeypatch, arguments, total, code) -> None:
    reply = pb.DependenciesResponse(dependencies=[{}], total=total)
    if arguments:
        reply = pb.ListSubscribersResponse(subscribers=[{}], total=total)
    monkeypatch.setattr(subscribers, "ask", lambda *_: reply)
    done = coordctl.run("subscribers", *arguments, code=code)
    assert ("the first 1 of 2" in done.stderr) == bool(code)
