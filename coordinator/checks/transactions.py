"""The transactions that write the results of health checks, and remove instances whose checks failed for too long.

All these transactions share two conditions. The key that assigns the check's slot (its group of checks) to this node
must be unchanged, so a node that has lost the slot writes nothing. And the instance's definition must be unchanged, so
nothing is written about an instance that was deleted or replaced.
"""

from coordinator.catalog.encoding import encode_state
from coordinator.catalog.instances import CHECKS, DEFINITIONS, ROOT, STATES, Instance, InstanceState
from coordinator.serving.slots import slot_key
from coordinator.state.commands import Compare, DeleteRange, Put, Selector, Txn, unchanged
from coordinator.state.model import Cause
from coordinator_common.services.service_rules import NOTE_SIZE_MAX


def _key(instance: Instance, kind: str) -> bytes:
    return ROOT + f"{instance.service}/{kind}/{instance.id}".encode()


def definition_key(instance: Instance) -> bytes:
    """Returns the key of an instance's definition."""
    return _key(instance, DEFINITIONS)


def state_key(instance: Instance) -> bytes:
    """Returns the key of an instance's state."""
    return _key(instance, STATES)


def _result_key(instance: Instance, check: str) -> bytes:
    return _key(instance, CHECKS) + b"/" + check.encode()


def _conditions(instance: Instance, slot: int, revision: int) -> tuple[Compare, Compare]:
    definition = unchanged(definition_key(instance), instance.mod_revision)
    return unchanged(slot_key(slot), revision), definition


def write_result(
    instance: Instance, slot: int, revision: int, check: str, state: InstanceState
) -> Txn:
    """Returns the transaction that writes the result of a check.

    The result's key is attached to the session that registered the instance, so that it is deleted together with the
    instance. `revision` is the revision of the slot's key.
    """
    value = encode_state(state.status, state.note[:NOTE_SIZE_MAX], guarded=state.guarded)
    put = Put(_result_key(instance, check), value, instance.session)
    return Txn(_conditions(instance, slot, revision), (put,))


def remove_instance(
    instance: Instance,
    slot: int,
    revision: int,
    check: str,
    result_revision: int,
    state_revision: int,
) -> Txn:
    """Returns the transaction that deletes all keys of an instance because a check failed for too long.

    `result_revision` and `state_revision` are the revisions of the check's result and of the instance's state that the
    decision was based on. 0 means that the key did not exist. The transaction fails if either key has changed since
    then, for example because an operator has set the state.
    """
    conditions = (
        *_conditions(instance, slot, revision),
        unchanged(_result_key(instance, check), result_revision),
        unchanged(state_key(instance), state_revision),
    )
    results = _key(instance, CHECKS)
    # "0" follows "/" in ASCII, so the last selector covers all keys that start with `results` and a slash.
    selectors = (
        Selector(definition_key(instance)),
        Selector(state_key(instance)),
        Selector(results + b"/", results + b"0"),
    )
    return Txn(conditions, tuple(DeleteRange(s, cause=Cause.CHECK_FAILED) for s in selectors))
