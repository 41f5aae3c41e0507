"""Every duration in the public API has a name that ends with `_s`."""

import dataclasses
import inspect

import pytest

import coordinator_client
from coordinator_client import aio, errors, testing
from tests.support.ports import NOWHERE

NO_DURATIONS = {"clock", "metadata", "rate", "sessions_for", "share_max", "pause_s_max"}
"""Parameters that mention `float` and are no durations, or have their unit elsewhere than at the end."""
REQUIRED = {
    "double_barrier": ("a", 2),
    "election": ("a",),
    "lock": ("a",),
    "register": ("a", "127.0.0.1", 80),
    "rwlock": ("a",),
    "semaphore": ("a", 2),
    "session": (),
}


def public_calls(module):
    for name in module.__all__:
        thing = getattr(module, name)
        if inspect.isfunction(thing):
            yield None, thing
        elif inspect.isclass(thing):
            for member, method in inspect.getmembers(thing, inspect.isfunction):
                if member == "__init__" or not member.startswith("_"):
                    yield thing, method


def durations(module):
    return [
        (owner, function, name)
        for owner, function in public_calls(module)
        for name, parameter in inspect.signature(function).parameters.items()
        if "float" in str(parameter.annotation) and name not in NO_DURATIONS
    ]


@pytest.mark.parametrize("module", [coordinator_client, aio, testing])
def test_the_name_of_each_duration_ends_with_its_unit(module):
    found = durations(module)
    assert found
    assert [row for row in found if not row[-1].endswith("_s")] == []


@pytest.mark.parametrize("module", [coordinator_client, aio])
async def test_the_error_for_a_wrong_duration_of_a_session_names_the_argument(module):
    client = module.connect(NOWHERE)
    try:
        for method, arguments in REQUIRED.items():
            call = getattr(client, method)
            names = inspect.signature(call).parameters.keys()
            for name in names & {"ttl_s", "disconnect_grace_s", "drain_s"}:
                call(*arguments, **{name: 3})
                with pytest.raises(errors.InvalidArgument, match=f"^{name} is -1"):
                    call(*arguments, **{name: -1})
    finally:
        if inspect.iscoroutine(closing := client.close()):
            await closing


def test_a_ttl_arrives_by_position_and_by_name():
    with coordinator_client.connect(NOWHERE) as client:
        sessions = client.session(3), client.session(ttl_s=3), client.session()
        assert [session.ttl_s for session in sessions] == [3, 3, 10]
    assert aio.TtlCheck(3) == aio.TtlCheck(ttl_s=3)


@pytest.mark.parametrize(
    ("check", "names"),
    [
        (aio.HttpCheck("/up"), "interval timeout"),
        (aio.TcpCheck(port=1), "interval timeout"),
        (aio.GrpcCheck(), "interval timeout"),
        (aio.TtlCheck(3), "ttl"),
    ],
)
def test_the_seconds_of_a_check_are_stored_as_milliseconds(check, names):
    for name in ("deregister_critical_after", *names.split()):
        replaced = dataclasses.replace(check, **{f"{name}_s": 7})
        assert replaced.to_json() == check.to_json() | {f"{name}_ms": 7000}
        with pytest.raises(errors.InvalidArgument, match=f"^{name}_s is -1"):
            dataclasses.replace(check, **{f"{name}_s": -1})
