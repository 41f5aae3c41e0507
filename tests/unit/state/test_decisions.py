"""The state machine lays the records of operators' decisions over each write of an instance."""

import json
from codecs import BOM_UTF8 as BOM

import pytest

from coordinator.catalog.instances import PASSING, parse_instance, parse_state
from coordinator.catalog.writing.machines import drained_address
from coordinator.state import commands as c
from coordinator.state.decisions import machine_key, machine_keys
from coordinator.state.machine import StateMachine
from coordinator.state.model import DECISIONS_VERSION, Access, KeyValue, Permission
from coordinator.state.results import Failure
from coordinator.state.transaction import TOO_MUCH_WORK
from coordinator.state.view import with_prefix
from coordinator_common.services import decisions, service_rules
from coordinator_common.services.reregistration import FINAL_DRAIN
from tests.unit.state.users import change, run, with_ann

DEFINITION, STATE = b"/services/pay/instances/a", b"/services/pay/state/a"
REGISTER = c.Put(DEFINITION, b'{"address":"10.0.0.7","port":80}')
CRITICAL = b'{"state":"critical","note":"gr\xc3\xb6\xc3\x9fe"}'
RECORDS = {"maintenance": STATE + decisions.RECORD, "draining": machine_key("10.0.0.7")}


def written(*ops: c.Op, version: int = DECISIONS_VERSION) -> StateMachine:
    machine = StateMachine()
    for command in (c.UseVersion(version), *map(c.Write, ops)):
        run(machine, command)
    return machine


@pytest.mark.parametrize("status", RECORDS)
@pytest.mark.parametrize(
    ("ops", "own"),
    [
        ([REGISTER], decisions.PASSING),
        ([c.Put(DEFINITION, BOM + REGISTER.value), c.Put(STATE, BOM + CRITICAL)], BOM + CRITICAL),
        ([c.Txn((), (REGISTER, c.Put(STATE, CRITICAL)))], CRITICAL),
        ([REGISTER, c.Put(STATE, CRITICAL)], CRITICAL),
        ([REGISTER, c.Put(STATE, CRITICAL), c.DeleteRange(c.Selector(STATE))], decisions.PASSING),
        ([REGISTER, c.Put(STATE, b'{},"state":"passing"\xff')], b'{"state":"unknown"}'),
    ],
)
def test_a_record_applies_in_the_revision_of_each_write(status, ops, own):
    machine = written(c.Put(RECORDS[status], b'{"note":"why"}'), *ops)
    state = machine.get(STATE)
    assert state.mod_revision == machine.revision
    assert (parse_state(state.value).status, parse_state(state.value).note) == (status, "why")
    assert decisions.own_value(state.value) == own


@pytest.mark.parametrize("record", RECORDS.values())
def test_no_record_applies_before_its_version(record):
    ops = c.Put(record, b"{}"), c.Txn((), (REGISTER, c.Put(STATE, CRITICAL)))
    assert written(*ops, version=DECISIONS_VERSION - 1).get(STATE).value == CRITICAL


@pytest.mark.parametrize("record", RECORDS.values())
@pytest.mark.parametrize("own", [None, CRITICAL, b'{"state":"draining"}'])
def test_a_decision_does_not_end_with_the_session_of_an_earlier_process(record, own):
    machine = written(c.Put(record, b"{}"))
    run(machine, c.SessionOpen(1, 1000, None), c.SessionOpen(2, 1000, None))
    if own:
        run(machine, c.Write(c.Put(STATE, own, 1)))
    run(machine, *(c.Write(c.Put(DEFINITION, REGISTER.value, session)) for session in (1, 2)))
    run(machine, c.SessionClose(1))
    assert list(machine.session_keys(2)) == [DEFINITION, STATE]
    assert parse_state(machine.get(STATE).value).status in decisions.TAKEN_OUT
    run(machine, c.SessionClose(2))
    assert machine.key_count == 1


@pytest.mark.parametrize("decided_first", [False, True])
def test_a_restarted_member_agrees_on_who_may_use_a_session_that_got_a_state_key(decided_first):
    machine = with_ann(DECISIONS_VERSION)
    right = c.GrantPermission("r", Permission(DEFINITION, None, Access.READ_WRITE))
    change(machine, c.AddRole("r"), right, c.GrantRole("ann", "r"))
    register = c.Write(c.Put(DEFINITION, REGISTER.value, 1), author="ann")
    decide = c.Write(c.Put(RECORDS["maintenance"], b"{}"), author="root")
    run(machine, *((decide, register) if decided_first else (register, decide)))
    restarted = StateMachine()
    restarted.restore(StateMachine.prepare(machine.capture().encode()))
    assert run(restarted, register) == run(machine, register)


@pytest.mark.parametrize("large", ["instances/%d", "state/%d", "state/%d/decision"])
def test_a_small_write_makes_the_state_machine_parse_only_so_much(large):
    def puts(name: str, value: bytes, count: int = 8) -> tuple[c.Put, ...]:
        return tuple(c.Put(f"/services/pay/{name % id}".encode(), value) for id in range(count))

    value = json.dumps({"address": "a", "state": "draining", "more": "x" * (1 << 20)}).encode()
    machine = written(c.Put(RECORDS["draining"], b"{}"), *puts("instances/%d", b"{}"))
    assert not isinstance(run(machine, c.Write(c.Txn((), puts(large, value)))), Failure)
    small, revision = "instances/%d" if large == "state/%d" else "state/%d", machine.revision
    assert run(machine, c.Write(c.Txn((), puts(small, b"{}")))) == TOO_MUCH_WORK
    assert machine.revision == revision
    for op in c.Txn((), puts(small, b"{}", 2)), c.DeleteRange(with_prefix(b"/services/")):
        assert not isinstance(run(machine, c.Write(op)), Failure)


def generated(**fields: object) -> bytes:
    return json.dumps({"address": "10.0.0.7", "port": 80, "generated_id": True} | fields).encode()


@pytest.mark.parametrize(
    ("name", "definition", "covered"),
    [
        ("10.0.0.7:80", generated(), True),
        ("db1.example:80", generated(address="Db1.Example"), True),
        ("[0000:0000:0000:0000:0000:0000:0000:000a]:80", generated(address="::A"), True),
        ("c2a908d98f5df987ade41b5fce213067:80", generated(address="a" * 200), True),
        ("10.0.0.7:80", generated(port=81), False),
        ("10.0.0.7:80", generated(port="80"), False),
        ("10.0.0.7:80", generated(address="10.0.0.8"), False),
        ("10.0.0.7:80", generated(address="\ud800"), False),
        ("10.0.0.7:80", generated(generated_id=False), False),
    ],
    ids=range(9),
)
def test_a_record_covers_each_generated_id_at_its_address_and_port(name, definition, covered):
    record = c.Put(f"/services/pay/state/@{name}/decision".encode(), b"{}")
    ops = record, c.Txn((), (c.Put(DEFINITION, definition), c.Put(STATE, CRITICAL)))
    assert decisions.scope_of(written(*ops).get(STATE).value) == decisions.ID * covered
    assert written(*ops, version=DECISIONS_VERSION - 1).get(STATE).value == CRITICAL


@pytest.mark.parametrize(
    "port", [0, 80, -80, 99_999, 10**999, 80.0, True, None, [80]], ids=range(9)
)
def test_any_definition_has_no_place_or_one_with_a_valid_record(port):
    odd = "", "\ud800", "a/b", "a\n", "@", "É" * 999, ":" * 45, "::1%lo", "::999.1.1.1", 7, {}
    for address in ("10.0.0.7", "::ffff:10.0.0.7", *odd):
        place = decisions.place_of(definition := generated(address=address, port=port))
        assert bool(place) == (type(port) is int and 0 <= port <= 99_999)
        record = decisions.place_key("pay", place or "a:1")
        assert decisions.is_record(record) and not decisions.KEY.fullmatch(record)
        machine = written(c.Put(record, b"\xff"), c.Put(DEFINITION, definition))
        assert (machine.get(STATE) is not None) == bool(place)


@pytest.mark.parametrize("service", ["pay", "other"])
def test_definitions_are_read_only_in_a_service_with_the_record_of_a_place(service):
    def puts(kind: str, value: bytes) -> c.Txn:
        return c.Txn((), tuple(c.Put(b"/services/pay/%s/%d" % (kind, n), value) for n in range(8)))

    record = c.Put(f"/services/{service}/state/@a:1/decision".encode(), b"{}")
    machine = written(puts(b"instances", generated(more="x" * (1 << 20))), record)
    assert (run(machine, c.Write(puts(b"state", b"{}"))) == TOO_MUCH_WORK) == (service == "pay")


@pytest.mark.parametrize(
    "record", [b"/services/pay/state/@10.0.0.7:80/decision", RECORDS["draining"]]
)
def test_a_record_counts_from_the_write_that_creates_or_deletes_it(record):
    put, define = c.Put(record, b"{}"), c.Put(DEFINITION, generated())
    assert decisions.scope_of(written(c.Txn((), (define, put))).get(STATE).value)
    assert written(put, c.Txn((), (define, c.DeleteRange(c.Selector(record))))).get(STATE) is None


def test_the_stored_bytes_never_change():
    ops = REGISTER, c.Put(STATE, CRITICAL), c.Put(RECORDS["maintenance"], b'{"note":"why"}')
    assert written(*ops).get(STATE).value == (
        rb'{"state":"maintenance","note":"why","decided":"id",'
        rb'"beneath":"{\"state\":\"critical\",\"note\":\"gr\u00f6\u00dfe\"}"}'
    )
    ended = written(*ops, c.DeleteRange(c.Selector(RECORDS["maintenance"])))
    assert ended.get(STATE).value == CRITICAL


def test_what_lies_beneath_is_limited():
    large = json.dumps({"state": "critical", "note": "n" * 100_000, "more": "x" * 100_000}).encode()
    drained = decisions.cover(CRITICAL, "draining", "\U0001f680" * 4096, decisions.PROCESS)
    for value, status in ((large, "critical"), (drained, "draining")):
        ops = REGISTER, c.Put(RECORDS["maintenance"], b"{}"), c.Put(STATE, value)
        stored = written(*ops).get(STATE).value
        assert len(stored) < decisions.BENEATH_SIZE_BYTES_MAX
        assert parse_state(decisions.without_record(stored)).status == status
        assert parse_state(decisions.own_value(stored)).status == "critical"


@pytest.mark.parametrize(
    ("value", "fields"),
    [
        (b'{"a":' + b"1" * 10_000 + b',"b":NaN}', {"a": b"1" * 10_000, "b": None}),
        (b'{"a":"' + b"[" * 100 + b'"}', {"a": "[" * 100}),
        (b'{"a":' + b"[" * 64 + b"]" * 64 + b"}", {}),
        (b"[" * 100_000, {}),
        (b"\xff", {}),
        (rb'{"a":"\\","b":"\"' + b"[" * 100 + b'"}', {"a": "\\", "b": '"' + "[" * 100}),
        (rb'{"a":"\\","b":' + b"[" * 64 + b"]" * 64 + b"}", {}),
        (b'{"a":"' + b"[]," * 100_000 + b'"}', {"a": "[]," * 100_000}),
        *((b'{"a":[' + each * 200_000 + b"0]}", {}) for each in (b"0,", b"[],", b'"",')),
    ],
    ids=range(11),
)
def test_the_parser_does_not_depend_on_the_interpreters_limits(value, fields):
    assert decisions.fields_of(value) == fields


@pytest.mark.parametrize(
    "fields",
    [
        {"address": "Db1.Example"},
        {"address": "2001:DB8::0:1"},
        {"address": "::ffff:10.0.0.7"},
        {"address": "fe80::1%eth0"},
        {"address": "172.17.0.2", "node": "db1", "own": {"node_address": "10.0.0.7"}},
        {"address": "172.17.0.2", "node": "ip-10-0-0-7", "own": {"node_address": "10.0.0.7"}},
        {"address": "10.0.0.7", "own": {"host_name": "db1"}},
    ],
)
def test_the_state_machine_and_the_catalog_agree_on_an_instances_machine(fields):
    value = json.dumps(fields | {"port": 80}).encode()
    instance = parse_instance("pay", "a", KeyValue(DEFINITION, value, 1, 1, 1, 0), PASSING)
    *_, key = machine_keys(value)
    assert drained_address(key) == instance.machine
    assert key == machine_key(instance.machine)


def test_the_frozen_constants_equal_those_of_the_readers():
    assert decisions.TAKEN_OUT == service_rules.OPERATORS_STATUSES
    assert FINAL_DRAIN.note == decisions._STOPPING
