"""The job that validates a document against a schema. It runs in a worker process."""

from __future__ import annotations


def fault_of(key: bytes, document: bytes | None, schema: bytes) -> str:
    """Returns why a document does not fit; empty if it does. See `checks.check`."""
    # The node itself does not need the library, which takes much memory.
    from coordinator_common.configuration.schemas.checks import Unfit, check

    try:
        check(key, document, schema)
    except Unfit as error:
        return str(error)[:1000]
    return ""
