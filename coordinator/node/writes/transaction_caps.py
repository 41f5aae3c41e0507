"""Limits every transaction to the largest size that any interface allows. Each interface also has lower limits."""

from collections.abc import Sequence

from coordinator.errors import too_large, too_many_bytes
from coordinator.node.serving import znode_writes
from coordinator.settings.core import Limits
from coordinator.state.commands import VISITED_KEYS_MAX, Put, Txn

INSTANCE_SIZE_BYTES_MIN = 100
"""The smallest size of a service instance, counting its key and its definition.

This size bounds the number of puts in a transaction. When a Consul client changes a Consul node (a machine with service
instances), one transaction rewrites as many of that node's instances as fit into a request.
"""
OPERATION_SIZE_BYTES_MIN = 4
"""The smallest size of an operation in a request of etcd's API."""


class TransactionCaps:
    """The upper bounds for a transaction, derived from the limits of a member."""

    def __init__(self, limits: Limits) -> None:
        request_bytes = limits.request_size_bytes_max
        self._puts_max = max(
            limits.txn_ops_max,
            limits.import_keys_max,
            znode_writes.OPS_MAX,
            request_bytes // INSTANCE_SIZE_BYTES_MIN,
        )
        # Removing a Consul node takes four operations for each of its service instances. Two of the four count towards
        # `VISITED_KEYS_MAX`, the limit on the keys that one command may visit. So such a transaction has at most twice
        # that many operations.
        self._operations_max = max(2 * VISITED_KEYS_MAX, 4 * self._puts_max)
        # Together, the values may be as large as one request of a data import, or as the body of an HTTP request. Keys
        # don't count, as gateways add prefixes to them. `Proposals` limits the size of the whole encoded command.
        self._values_bytes_max = max(limits.peer_frame_size_bytes_max // 2, 2 * request_bytes)
        self._etcd_path_max = limits.txn_ops_max
        self._etcd_operations_max = request_bytes // OPERATION_SIZE_BYTES_MIN

    def check(self, txn: Txn, puts: Sequence[Put]) -> None:
        """Raises RequestError if a transaction is too large. `puts` lists the puts in all of its branches."""
        size = sum([len(put.value) for put in puts])
        if size > self._values_bytes_max:
            raise too_many_bytes("the size of all values", size, self._values_bytes_max)
        count = _operations(txn)
        if len(puts) <= self._puts_max and count <= self._operations_max:
            return
        if count <= self._etcd_operations_max and _longest_path(txn) <= self._etcd_path_max:
            return
        if len(puts) > self._puts_max:
            raise too_large("the number of puts", len(puts), self._puts_max)
        raise too_large("the number of compares and operations", count, self._operations_max)


def _operations(txn: Txn) -> int:
    """Returns the number of compares and operations at any depth."""
    count = len(txn.compares)
    for op in txn.success + txn.failure:
        count += 1 + _operations(op) if type(op) is Txn else 1
    return count


def _longest_path(txn: Txn) -> int:
    """Returns the size of a transaction as etcd counts it, along the longest path of nested transactions.

    Sibling transactions don't add up. For example, if a transaction contains 64 nested transactions, and each of these
    has 64 puts, its size is 64 + 64 = 128.
    """
    nested = (_longest_path(op) for op in txn.success + txn.failure if type(op) is Txn)
    return max(map(len, (txn.compares, txn.success, txn.failure))) + max(nested, default=0)
