"""The provider for OpenFeature. `tests/clients/test_openfeature.py` has the scenarios of its specification."""

import json
import queue
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from openfeature import api
from openfeature.evaluation_context import EvaluationContext
from openfeature.event import EventDetails, ProviderEvent
from openfeature.exception import ErrorCode
from openfeature.flag_evaluation import Reason
from openfeature.provider import ProviderStatus

import coordinator_client
from coordinator_client import Client
from coordinator_client import openfeature as module
from coordinator_client.openfeature import FlagProvider
from tests.support.ports import NOWHERE
from tests.unit.client.stage import StageThread

WAIT_S = 10


def definition(**fields: Any) -> str:
    return json.dumps({"variants": {"on": True, "off": False}, "defaultVariant": "on"} | fields)


class Events:
    """The events of the provider."""

    def __init__(self) -> None:
        self._received: queue.Queue[tuple[ProviderEvent, EventDetails]] = queue.Queue()
        for event in ProviderEvent:
            api.add_handler(event, self._handler(event))

    def _handler(self, event: ProviderEvent) -> Any:
        return lambda details: self._received.put((event, details))

    def next(self, event: ProviderEvent) -> EventDetails:
        """Returns the next event, which must be of this kind."""
        found, details = self._received.get(timeout=WAIT_S)
        assert found is event, (found, details)
        return details


@pytest.fixture
def events() -> Iterator[Events]:
    events = Events()
    # Skip the event of OpenFeature's default no-op provider.
    events.next(ProviderEvent.PROVIDER_READY)
    yield events
    # This also removes the handlers.
    api.shutdown()
    api.clear_providers()


def test_values_and_their_details(blocking: Client, events: Events) -> None:
    blocking.put("/flags/a", definition(metadata={"team": "x"}))
    blocking.put("/flags/number", '{"variants": {"v": 1}, "defaultVariant": "v"}')
    blocking.put("/flags/rule", definition(targeting={"if": [{"var": "staff"}, "off"]}))
    api.set_provider_and_wait(FlagProvider(blocking))
    client = api.get_client()
    found = client.get_boolean_details("a", False)
    assert (found.value, found.variant, found.reason) == (True, "on", Reason.STATIC)
    assert found.flag_metadata == {"team": "x"} and found.flag_key == "a"
    staff = EvaluationContext("u1", {"staff": True})
    assert client.get_boolean_details("rule", True, staff).reason is Reason.TARGETING_MATCH
    assert type(client.get_float_value("number", 0.5)) is float
    assert type(client.get_integer_value("number", 7)) is int
    missing = client.get_string_details("missing", "x")
    assert (missing.value, missing.error_code) == ("x", ErrorCode.FLAG_NOT_FOUND)
    wrong = client.get_string_details("a", "x")
    assert (wrong.value, wrong.error_code) == ("x", ErrorCode.TYPE_MISMATCH)
    assert client.get_object_details("a", {}).error_code is ErrorCode.TYPE_MISMATCH
    api.shutdown()
    # The client belongs to the program, so the provider's shutdown does not close it.
    assert blocking.get("/flags/a") is not None


BALLMER = {"if": [{"===": [{"var": "email"}, "ballmer@macrosoft.com"]}, "zero"]}
TEMPLATE = {"showImages": True, "title": "Check out these pics!", "imagesPerPage": 100}
METADATA = {"string": "1.0.2", "integer": 2, "float": 0.1, "boolean": True}
SPECIFIED: dict[str, dict[str, Any]] = {
    "boolean-flag": {"variants": {"on": True, "off": False}, "defaultVariant": "on"},
    "string-flag": {"variants": {"greeting": "hi", "parting": "bye"}, "defaultVariant": "greeting"},
    "integer-flag": {"variants": {"one": 1, "ten": 10}, "defaultVariant": "ten"},
    "float-flag": {"variants": {"tenth": 0.1, "half": 0.5}, "defaultVariant": "half"},
    "object-flag": {"variants": {"empty": {}, "template": TEMPLATE}, "defaultVariant": "template"},
    "metadata-flag": {"variants": {"on": True}, "defaultVariant": "on", "metadata": METADATA},
    "disabled-flag": {"variants": {"on": True}, "defaultVariant": "on", "state": "DISABLED"},
    "context-aware": {
        "variants": {"internal": "INTERNAL", "external": "EXTERNAL"},
        "defaultVariant": "external",
        "targeting": {"if": [{"===": [{"var": "customer"}, False]}, "internal"]},
    },
} | {
    f"{kind}-{rule}zero-flag": {
        "variants": {"zero": zero, "non-zero": other},
        "defaultVariant": "zero",
        **({"targeting": BALLMER} if rule else {}),
    }
    for kind, zero, other in (
        ("boolean", False, True), ("string", "", "str"), ("integer", 0, 1), ("float", 0.0, 1.0),
        ("object", {}, TEMPLATE),
    )
    for rule in ("", "targeted-")
}  # fmt: skip
"""The flags with which OpenFeature's specification tests evaluations."""
KINDS = {"boolean": True, "string": "bye", "integer": 1, "float": 0.1, "object": {"a": 1}}
"""The types of flags, with a default for each."""


@pytest.mark.ci
def test_evaluations_are_as_specified(blocking: Client, events: Events) -> None:
    """Runs the evaluations of `evaluation_v2.feature`, except the cases for providers that cache results."""
    for name, definition in SPECIFIED.items():
        blocking.put_flag(name, definition)
    api.set_provider_and_wait(FlagProvider(blocking))
    client = api.get_client()

    def evaluate(kind: str, key: str, default: Any = None, **attributes: Any) -> tuple[Any, ...]:
        ask = getattr(client, f"get_{kind}_details")
        default = KINDS[kind] if default is None else default
        found = ask(key, default, EvaluationContext(None, attributes))
        return found.value, found.variant, found.error_code or found.reason

    assert evaluate("boolean", "boolean-flag", False) == (True, "on", Reason.STATIC)
    assert evaluate("string", "string-flag") == ("hi", "greeting", Reason.STATIC)
    assert evaluate("integer", "integer-flag") == (10, "ten", Reason.STATIC)
    assert evaluate("float", "float-flag") == (0.5, "half", Reason.STATIC)
    assert evaluate("object", "object-flag") == (TEMPLATE, "template", Reason.STATIC)
    for kind, default in KINDS.items():
        flag, targeted = f"{kind}-zero-flag", f"{kind}-targeted-zero-flag"
        zero = SPECIFIED[flag]["variants"]["zero"]
        assert evaluate(kind, flag) == (zero, "zero", Reason.STATIC)
        for email, reason in (
            ("ballmer@macrosoft.com", Reason.TARGETING_MATCH),
            ("ballmer@none.com", Reason.DEFAULT),
            (None, Reason.DEFAULT),
        ):
            assert evaluate(kind, targeted, email=email) == (zero, "zero", reason)
        assert evaluate(kind, targeted) == (zero, "zero", Reason.DEFAULT)
        assert evaluate(kind, "non-existent-flag") == (default, None, ErrorCode.FLAG_NOT_FOUND)
        wrong = "string-flag" if kind != "string" else "boolean-flag"
        assert evaluate(kind, wrong) == (default, None, ErrorCode.TYPE_MISMATCH)
    for kind in ("integer", "float"):
        assert evaluate(kind, "boolean-flag") == (KINDS[kind], None, ErrorCode.TYPE_MISMATCH)
    user = {"email": "ballmer@macrosoft.com", "role": "admin", "age": 65, "customer": False}
    assert evaluate("string", "context-aware", **user) == (
        "INTERNAL",
        "internal",
        Reason.TARGETING_MATCH,
    )
    assert evaluate("string", "context-aware") == ("EXTERNAL", "external", Reason.DEFAULT)
    assert evaluate("boolean", "disabled-flag", False) == (False, None, Reason.DISABLED)
    assert client.get_boolean_details("metadata-flag", True).flag_metadata == METADATA
    assert not client.get_boolean_details("boolean-flag", True).flag_metadata
    message = client.get_boolean_details("error-flag", False).error_message
    assert message is not None and "flag error-flag not found" in message


def test_events(stage_thread: StageThread, blocking: Client, events: Events) -> None:
    # The SDK runs handlers in a pool of threads, so events that follow each other closely arrive in any order. With one
    # reachable node at a time, each step of this test causes exactly one event.
    stage_thread.stop_front(1)
    stage_thread.stop_front(2)
    blocking.put("/flags/a", definition())
    api.set_provider_and_wait(FlagProvider(stage_thread.addresses))
    events.next(ProviderEvent.PROVIDER_READY)
    blocking.put("/flags/a", definition(state="DISABLED"))
    assert events.next(ProviderEvent.PROVIDER_CONFIGURATION_CHANGED).flags_changed == ["a"]
    assert api.get_client().get_boolean_details("a", True).reason is Reason.DISABLED
    for serving, other in ((0, 1), (1, 2)):
        stage_thread.stop_front(serving)
        events.next(ProviderEvent.PROVIDER_STALE)
        assert api.get_client().get_provider_status() is ProviderStatus.STALE
        assert api.get_client().get_boolean_details("a", True).reason is Reason.DISABLED
        stage_thread.start_front(other)
        events.next(ProviderEvent.PROVIDER_READY)
        assert api.get_client().get_provider_status() is ProviderStatus.READY


@pytest.mark.ci
def test_flags_from_a_file_are_stale(
    stage_thread: StageThread, blocking: Client, events: Events, tmp_path: Path
) -> None:
    blocking.put("/flags/a", definition())
    with blocking.flags(keep_in=tmp_path / "flags"):
        pass
    for node in range(3):
        stage_thread.stop_front(node)
    api.set_provider_and_wait(
        FlagProvider(stage_thread.addresses, keep_in=tmp_path / "flags", keep_wait_s=0)
    )
    while events._received.get(timeout=WAIT_S)[0] is not ProviderEvent.PROVIDER_STALE:
        pass
    client = api.get_client()
    assert client.get_provider_status() is ProviderStatus.STALE
    assert client.get_boolean_value("a", False) is True
    stage_thread.start_front(0)
    while client.get_provider_status() is not ProviderStatus.READY:
        events._received.get(timeout=WAIT_S)


@pytest.mark.ci
def test_it_waits_for_the_cluster(
    stage_thread: StageThread, blocking: Client, events: Events, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "RETRY_S", 0.05)
    blocking.put("/flags/a", definition())
    for node in range(3):
        stage_thread.stop_front(node)
    with coordinator_client.connect(stage_thread.addresses, timeout_s=0.2) as impatient:
        api.set_provider(FlagProvider(impatient))
        client = api.get_client()
        assert client.get_boolean_details("a", False).error_code is ErrorCode.PROVIDER_NOT_READY
        events.next(ProviderEvent.PROVIDER_ERROR)
        found = client.get_boolean_details("a", False)
        assert (found.value, found.error_code) == (False, ErrorCode.PROVIDER_NOT_READY)
        for node in range(3):
            stage_thread.start_front(node)
        events.next(ProviderEvent.PROVIDER_READY)
        assert client.get_boolean_value("a", False) is True
        api.shutdown()


def test_a_mistake_in_the_program_is_final(events: Events, tmp_path: Path) -> None:
    with pytest.raises(Exception, match="keep_in"):
        api.set_provider_and_wait(FlagProvider(NOWHERE, keep_in=tmp_path / "missing" / "file"))
    assert api.get_client().get_provider_status() is ProviderStatus.FATAL


def test_a_wrong_id_is_an_error_until_the_flag_is_switched_off(blocking, events) -> None:
    blocking.put("/flags/a", definition(rollout={"variant": "off", "percent": 50}))
    api.set_provider_and_wait(provider := FlagProvider(blocking))
    client, wrong = api.get_client(), EvaluationContext({"id": "ann"})
    assert client.get_boolean_details("a", True, wrong).error_code is ErrorCode.INVALID_CONTEXT
    provider.wait_for_revision(blocking.switch_flag("a", False).revision, WAIT_S)
    assert client.get_boolean_value("a", True, wrong) is False
