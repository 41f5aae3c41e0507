"""A single put, with or without a preceding compare, takes a fast path that gives the same result."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.json import encode
from msgspec.structs import replace

from coordinator.state.commands import (
    Compare,
    DetailedPut,
    Operator,
    Put,
    Range,
    RequestId,
    Selector,
    Target,
    Txn,
    Write,
)
from coordinator.state.describing import describe
from coordinator.state.keyspace import Keyspace
from coordinator.state.results import Failure
from coordinator.state.transaction import (
    Transaction,
    put_with_compare,
    run_put_with_compare,
    run_single_put,
)

PUTS = st.builds(
    Put,
    key=st.sampled_from([b"/a", b"/b"]),
    value=st.binary(max_size=2),
    session=st.sampled_from([0, 1, 9]),
    prev_kv=st.booleans(),
    keep_value=st.booleans(),
    keep_session=st.booleans(),
)
COMPARES = st.builds(
    Compare,
    selector=st.builds(Selector, st.sampled_from([b"/a", b"/b"])),
    operator=st.sampled_from(Operator),
    target=st.sampled_from(Target),
    operand=st.integers(0, 4) | st.binary(max_size=2),
)


@pytest.mark.ci
@given(st.lists(PUTS, max_size=12))
def test_a_single_put_gives_the_same_result_as_in_a_transaction(puts: list[Put]) -> None:
    alone, within = Keyspace(), Keyspace()
    for op in puts:
        transaction = Transaction(within, {1})
        result = transaction.run(op)
        batch = None if isinstance(result, Failure) else transaction.commit()
        assert run_single_put(alone, {1}, op) == (result, batch)
    assert alone.hash_of_keys == within.hash_of_keys and alone.revision == within.revision
    assert alone.hash_of_history == within.hash_of_history


@pytest.mark.ci
@given(st.lists(st.tuples(COMPARES, PUTS), max_size=12))
def test_a_put_after_a_compare_gives_the_same_result_as_in_a_transaction(
    pairs: list[tuple[Compare, Put]],
) -> None:
    alone, within = Keyspace(), Keyspace()
    for compare, put in pairs:
        op = Txn((compare,), (put,))
        assert put_with_compare(op) is put
        transaction = Transaction(within, {1})
        result = transaction.run(op)
        batch = None if isinstance(result, Failure) else transaction.commit()
        assert run_put_with_compare(alone, {1}, compare, put) == (result, batch)
    assert alone.hash_of_history == within.hash_of_history and alone.revision == within.revision


@pytest.mark.parametrize(
    "put",
    [Put(b"/a", b"x"), Put(b"/a", b"", 7), Put(b"/a", b"", sequence=True), DetailedPut(b"/a", b"")],
)
def test_a_put_after_a_compare_is_described_as_in_any_transaction(put: Put) -> None:
    compare = Compare(Selector(b"/b"), Operator.EQUAL, Target.VERSION, 0)
    op, request = Txn((compare,), (put,)), RequestId(3, 1)
    general = describe(Write(Txn((compare, compare), (put,)), request, "ann"), b"")
    expected = replace(general, access=op, effect=op)
    assert encode(describe(Write(op, request, "ann"), b"")) == encode(expected)


def test_other_transactions_do_not_take_the_faster_path() -> None:
    compare = Compare(Selector(b"/a"), Operator.EQUAL, Target.VERSION, 0)
    span = Compare(Selector(b"/a", b"/b"), Operator.EQUAL, Target.VERSION, 0)
    put = Put(b"/a", b"")
    for other in (
        Txn((), (put,)),
        Txn((compare, compare), (put,)),
        Txn((span,), (put,)),
        Txn((compare,), (put, put)),
        Txn((compare,), (put,), (Range(Selector(b"/a")),)),
        Txn((compare,), (put,), decided_first=True),
        Txn((compare,), (Range(Selector(b"/a")),)),
        Txn((compare,), (Txn((compare,), (put,)),)),
    ):
        assert put_with_compare(other) is None
