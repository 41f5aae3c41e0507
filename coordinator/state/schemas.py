"""Ensures that a configuration document with a JSON Schema is written only with a proof that it fits the schema.

The state machine does not validate documents, because the result could depend on the release of a library. Instead, the
member that proposes a write validates the documents, and adds *proofs* to the command. A proof is a hash of a document
together with its schema. A write is applied only if it has a proof for each pair of document and schema that it
produces. So no invalid document is stored, even if the document or its schema has changed since the validation, and
whichever interface the write comes from.
"""

from collections.abc import Callable, Container, Iterable, Iterator

import xxhash

from coordinator.state.commands import DeleteRange, Op, Put, Txn, Write, puts_in
from coordinator.state.model import Event, KeyValue
from coordinator.state.results import Code, Failure

VERSION = 2
"""The first version of the state's format (`model.VERSION`) in which proofs are required."""
DOCUMENTS = b"/config/"
SCHEMAS = b"/system/schemas"
"""The prefix of the keys of schemas. The key of a document's schema is this prefix, followed by the document's key."""
NEXT = b"+next"
"""The key suffix of the next version of a document, which replaces the current version in a gradual rollout.

Both versions have the same schema.
"""

UNPROVEN = Failure(Code.UNPROVEN, "a document needs a proof that it fits its schema")

_CHECKED = (DOCUMENTS, SCHEMAS + DOCUMENTS)

Get = Callable[[bytes], KeyValue | None]


def schema_key(document: bytes) -> bytes:
    """Returns the key of the schema of a document."""
    return SCHEMAS + document.removesuffix(NEXT)


def proof_of(key: bytes, document: bytes | None, schema: bytes) -> bytes:
    """Returns the proof that a document fits a schema.

    If `document` is None, the proof says only that the schema itself is valid.
    """
    sizes = f"{len(key)} {-1 if document is None else len(document)} ".encode()
    found = xxhash.xxh3_128(sizes)
    for part in (key, document or b"", schema):
        found.update(part)
    return found.digest()


def may_need_proof(key: bytes, get: Get) -> bool:
    """Returns whether a write of a key may need a proof, because the key is a schema or has a schema."""
    if not key.startswith(_CHECKED):
        return False
    return key.startswith(SCHEMAS) or get(schema_key(key)) is not None


def is_proven(events: Iterable[Event], get: Get, proofs: Container[bytes]) -> bool:
    """Returns whether `proofs` has a proof for each pair of a document and its schema that the events change.

    A pair changes if the document or the schema does. `get` returns a key as it is after the events.
    """
    for event in events:
        kv, key = event.kv, event.key
        if kv is None or not key.startswith(_CHECKED):
            continue
        if key.startswith(SCHEMAS):
            documents = _documents_of(key, get)
            if not all(proof_of(name, content, kv.value) in proofs for name, content in documents):
                return False
            continue
        schema = get(schema_key(key))
        if schema is None or (
            event.prev is not None
            and event.prev.value == kv.value
            and schema.mod_revision < kv.mod_revision
        ):
            continue
        if proof_of(key, kv.value, schema.value) not in proofs:
            return False
    return True


def would_be_proven(write: Write, get: Get, revision: int) -> bool:
    """Predicts `is_proven` for a write that would be applied at `revision`.

    The write must consist of puts and deletes of single keys.
    """
    after: dict[bytes, KeyValue | None] = {}
    for op in write.op.success if isinstance(write.op, Txn) else (write.op,):
        if isinstance(op, DeleteRange):
            after[op.selector.key] = None
        elif isinstance(op, Put) and op.key.startswith(_CHECKED):
            after[op.key] = KeyValue(op.key, op.value, revision, revision, 1, 0)
    events = (Event(key, kv, get(key)) for key, kv in after.items())
    return is_proven(events, lambda key: after.get(key, get(key)), write.proofs)


def _documents_of(schema: bytes, get: Get) -> Iterator[tuple[bytes, bytes | None]]:
    """Yields the key and content of each document to which a schema applies.

    If there is no document, yields None as the content, because the schema then needs a proof of its own.
    """
    key = schema[len(SCHEMAS) :]
    found = [kv for kv in (get(key), get(key + NEXT)) if kv is not None]
    if not found:
        yield key, None
    for kv in found:
        yield kv.key, kv.value


def pairs_in(op: Op, get: Get) -> dict[bytes, tuple[bytes, bytes | None, bytes]]:
    """Returns every (key, document, schema) that a write may produce in any of its branches, indexed by proof.

    `get` returns a key as it is before the write.
    """
    puts: dict[bytes, list[bytes]] = {}
    for put in puts_in(op):
        if put.key.startswith(_CHECKED) and not put.keep_value:
            puts.setdefault(put.key, []).append(put.value)

    def versions(key: bytes) -> list[bytes]:
        now = get(key)
        return [*puts.get(key, ()), *([] if now is None else [now.value])]

    documents = {key for key in puts if not key.startswith(SCHEMAS)}
    for key in puts.keys() - documents:
        documents |= {key[len(SCHEMAS) :], key[len(SCHEMAS) :] + NEXT}
    found: dict[bytes, tuple[bytes, bytes | None, bytes]] = {}
    for key in sorted(documents):
        alone = [None] if schema_key(key) in puts and not key.endswith(NEXT) else []
        for schema in versions(schema_key(key)):
            for document in (*alone, *versions(key)):
                found[proof_of(key, document, schema)] = key, document, schema
    return found


def is_schema(put: Put) -> bool:
    """Returns whether a put sets a schema."""
    return put.key.startswith(SCHEMAS + DOCUMENTS)
