"""Validates the documents in a write against their schemas, and attaches proofs of that validation to the write."""

import msgspec

from coordinator.errors import RequestError, Status
from coordinator.schemas.job import fault_of
from coordinator.state.accounts import Rights
from coordinator.state.commands import Range, Selector, Write, puts_in
from coordinator.state.schemas import DOCUMENTS, NEXT, SCHEMAS, Get, pairs_in, schema_key
from coordinator.work.workers import TOO_MUCH_WORK, Workers

CHECK_S = 2.0
"""How much CPU time the validation of one document may take."""


class Prover:
    """Validates documents in the worker processes."""

    def __init__(self, workers: Workers) -> None:
        self._workers = workers

    async def prove(self, write: Write, get: Get, rights: Rights) -> Write:
        """Validates the documents in a write, and returns the write with a proof for each valid document.

        A proof tells the state machine that a document was validated against its schema.

        `get` looks up a key, and `rights` are the permissions of the write's author. Raises RequestError if the write
        can't be applied because a document violates its schema.
        """
        written = {(put.key, put.value) for put in puts_in(write.op) if not put.keep_value}
        _require_documents(write, rights)
        proofs: list[bytes] = []
        faults: list[tuple[bytes, str]] = []
        for proof, (key, document, schema) in pairs_in(write.op, get).items():
            known = [
                content is None or (name, content) in written or _readable(rights, name)
                for name, content in ((key, document), (schema_key(key), schema))
            ]
            fault = await self._ask(write.author, key, document, schema)
            if not fault:
                proofs.append(proof)
            elif all(known):
                faults.append((key, fault))
            elif known[0]:
                name = _shown(schema_key(key))
                faults.append((key, f"only users who may read {name} are told why"))
        if set(proofs) <= set(write.proofs):
            # The write was already refused with all these proofs, so proposing it again would not help.
            raise _unfit(*(faults[0] if faults else (b"", "a document does not fit its schema")))
        return msgspec.structs.replace(write, proofs=tuple(proofs))

    async def _ask(self, user: str, key: bytes, document: bytes | None, schema: bytes) -> str:
        """Returns why a document violates its schema, or an empty string if it is valid."""
        try:
            return await self._workers.run(user, fault_of, key, document, schema, limit_s=CHECK_S)
        except RequestError as error:
            if error.reason != TOO_MUCH_WORK:
                raise
        return f"the check took more than {CHECK_S:g} s, or failed: simplify the schema"


def _require_documents(write: Write, rights: Rights) -> None:
    """Raises RequestError unless the author may read the documents whose schemas it writes.

    A schema is only accepted if its document is valid. So by trying many schemas, a user could work out the document's
    content.
    """
    for put in puts_in(write.op):
        if put.key.startswith(SCHEMAS + DOCUMENTS):
            key = put.key.removeprefix(SCHEMAS)
            if not (_readable(rights, key) and _readable(rights, key + NEXT)):
                raise RequestError(
                    Status.PERMISSION_DENIED,
                    "PERMISSION_DENIED",
                    f"permission denied: this schema needs the right to read {_shown(key)} and {_shown(key + NEXT)}",
                    {"applied": "no"},
                )


def _readable(rights: Rights, key: bytes) -> bool:
    return rights.missing(Range(Selector(key))) is None


def _shown(key: bytes) -> str:
    return key.decode(errors="backslashreplace")


def _unfit(key: bytes, fault: str) -> RequestError:
    return RequestError(
        Status.INVALID_ARGUMENT,
        "SCHEMA_VIOLATION",
        f"{_shown(key)} does not fit its schema: {fault}",
        {"key": _shown(key), "applied": "no"},
    )
