"""The job that validates a document against a schema. It runs in a worker process."""


def fault_of(key: bytes, document: bytes | None, schema: bytes) -> str:
    """Returns why a document violates its schema, or an empty string if it is valid. See `checks.check`."""
    # Imported here, because the node's own process does not need the validation library, which takes much memory.
    from coordinator_common.configuration.schemas.checks import Unfit, check

    try:
        check(key, document, schema)
    except Unfit as error:
        return str(error)[:1000]
    return ""
