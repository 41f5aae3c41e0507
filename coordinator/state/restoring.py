"""Writes copied or restored keys together with their saved ACLs, znode metadata and sequence counters."""

from collections.abc import Container

from coordinator.state.commands import RestoringTxn, Txn
from coordinator.state.counters import next_number
from coordinator.state.keyspace import Keyspace, parent_of
from coordinator.state.model import Batch, Stamp
from coordinator.state.results import Failure, TxnResult
from coordinator.state.transaction import Transaction
from coordinator.state.znodes.change import adopt
from coordinator.state.znodes.restoring import RestoringChange


class RestoringTransaction(Transaction):
    """Runs a `RestoringTxn`.

    The transaction's `folders` (the saved counters and ACLs of key prefixes) are restored even if no key changes. In
    that case no revision is created.
    """

    def __init__(
        self, keyspace: Keyspace, sessions: Container[int], stamp: Stamp | None, op: RestoringTxn
    ) -> None:
        super().__init__(keyspace, sessions, stamp)
        self._op = op
        self._succeeded = False

    def txn(self, op: Txn) -> TxnResult | Failure:
        result = super().txn(op)
        if op is self._op:
            self._succeeded = isinstance(result, TxnResult) and result.succeeded
        return result

    def commit(self) -> Batch | None:
        if not self._succeeded:
            return super().commit()
        keyspace = self._keyspace
        for parent, number in self._counters.items():
            keyspace.set_counter(parent, number)
        for folder in self._op.folders:
            if parent_of(folder.key) == folder.key and folder.sequence > next_number(
                keyspace, folder.key
            ):
                keyspace.set_counter(folder.key, folder.sequence)
        events, steps = tuple(self._changes.values()), None
        if keyspace.tree.root:
            change = RestoringChange(keyspace.tree, keyspace, self._revision, self._stamp, self._op)
            events, steps = adopt(change, events)
        return keyspace.commit(events, self._stamp, steps, adopted=True) if events else None
