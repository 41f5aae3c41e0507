"""Checks the configuration documents among the keys that a command such as `put`, `txn` or `cp` writes.

Other keys are only checked for masks, so the parsers are imported lazily.
"""

from collections.abc import Mapping, Sequence

from coordinator_client import Client, Delete, Nested, Operation, Put
from coordinator_client.errors import InvalidArgument
from coordinator_common.configuration import ROOT
from coordinator_common.configuration.text import InvalidDocument
from coordinator_common.validation import to_bytes
lazy from coordctl import output
lazy from coordctl.config_files.stored import read_entries
lazy from coordinator_common import masking
lazy from coordinator_common.configuration.review import check_writes, place_written

_ROOT = ROOT.encode()
_SEQUENCE_NUMBER = b"0" * 10


def require_storable(client: Client, operations: Sequence[Operation]) -> None:
    """Raises InvalidArgument if operations that run together write a mask, or a document that may not be stored.

    Both branches of a transaction are checked, each together with the operations around it.
    """
    plain = [each for each in operations if not isinstance(each, Nested)]
    values = {
        to_bytes(each.key, "key") + _SEQUENCE_NUMBER * each.sequence: to_bytes(each.value, "value")
        for each in plain
        if isinstance(each, Put)
    }
    for key, value in values.items():
        if value.isascii() or (key.startswith(_ROOT) and place_written(key)):
            continue
        if masking.has_mask(key.decode(errors="replace"), value.decode(errors="replace")):
            raise InvalidArgument(f"nothing was written: {output.key(key)} {masking.NOT_A_VALUE}")
    try:
        check_documents(client, values, [each for each in plain if isinstance(each, Delete)])
    except InvalidDocument as error:
        raise InvalidArgument(f"nothing was written: {error}") from None
    for each in operations:
        if isinstance(each, Nested):
            for branch in filter(None, (each.then, each.otherwise)):
                require_storable(client, [*plain, *branch])


def check_documents(
    client: Client,
    values: Mapping[bytes, bytes],
    deletes: Sequence[Delete] = (),
    origins: Mapping[bytes, bytes] | None = None,
) -> None:
    """Raises InvalidDocument if one of the values may not be stored. `origins` has the original key of each copy."""
    places = {
        key: place for key in values if key.startswith(_ROOT) and (place := place_written(key))
    }
    for application in sorted({place.application for place in places.values()}):
        own = {key: values[key] for key in places if places[key].application == application}
        # A single value is judged by itself.
        before = read_entries(client, application) if any(places[key].format for key in own) else {}
        gone = (key for key in before if any(_removes(each, key) for each in deletes))
        check_writes(before, dict.fromkeys(gone) | own, origins=origins)


def check_migrated(key: bytes, value: bytes) -> None:
    """Raises InvalidDocument if a key of a migration (see `is_migration`) holds a document that programs can't read."""
    if key.startswith(_ROOT) and (place := place_written(key)) and place.format:
        check_writes({}, {key: value}, restores=True)


def _removes(delete: Delete, key: bytes) -> bool:
    start = to_bytes(delete.key, "key")
    if delete.range_end:
        end = to_bytes(delete.range_end, "range_end")
        return start <= key and (end == b"\0" or key < end)
    return key.startswith(start) if delete.prefix else key == start
