"""Completed reads equal those of a state machine that cuts nothing, for random transactions."""

import random

from coordinator.state import cut_reads, transaction
from coordinator.state.commands import (
    DeleteRange,
    Order,
    Put,
    Range,
    Selector,
    Txn,
    Write,
    encode_bundle,
    encode_proposal,
)
from coordinator.state.machine import StateMachine

KEYS = [b"/%d%s" % (n, end) for n in range(8) for end in (b"", b"/a", b"/b")]
READS = (
    {},
    {"limit": 5},
    {"keys_only": True},
    {"revision": 9},
    {"start_after": b"/3"},
    {"order": Order.MOD_REVISION, "descending": True},
    {"min_mod_revision": 6},
)
LARGE = 1 << 20


def apply(state, op):
    return state.apply(encode_bundle([encode_proposal(1, 1, Write(op))])).outcomes[0]


def operation(rng, nests=True):
    low, high = sorted(rng.sample(KEYS, 2))
    return rng.choice(
        [
            Put(low, b"new", sequence=rng.random() < 0.3),
            DeleteRange(Selector(low, rng.choice([high, None, b""]))),
            Range(Selector(low, rng.choice([high, b""])), **rng.choice(READS)),
            Range(Selector(b"/", b"0"), delimiter=b"/"),
            *([Txn((), (operation(rng, False), operation(rng, False)))] if nests else []),
        ]
    )


def test_a_read_is_completed_or_can_be_continued(monkeypatch):
    completed = continued = 0
    for seed in range(400):
        rng, state = random.Random(seed), StateMachine()
        for key in rng.sample(KEYS, 16):
            apply(state, Put(key, b"old"))
        txn, digest = Txn((), tuple(operation(rng) for _ in range(4))), state.digest()
        monkeypatch.setattr(transaction, "RANGES_SIZE_BYTES_MAX", LARGE)
        uncut, _ = state.try_out(txn, 0)
        monkeypatch.setattr(transaction, "RANGES_SIZE_BYTES_MAX", 200)
        tried, whole = state.try_out(txn, LARGE)
        assert state.digest() == digest
        outcome = apply(state, txn)
        assert outcome.result == tried
        cut = list(cut_reads.steps_of(txn, tried))
        for place, (op, expected) in enumerate(cut_reads.steps_of(txn, uncut)):
            if place in whole:
                assert whole[place] == expected, seed
                completed += 1
            elif cut[place][1] != expected:
                assert state.range(op) == expected, seed
                continued += 1
        apply(state, DeleteRange(Selector(b"/", b"")))
        assert state.whole_reads(txn, outcome, LARGE) == whole
    assert completed > 100 and continued > 20
