"""Validates a configuration document before it is written, as `coordctl config put` does."""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, Struct

from coordinator.access.user_node import UserNode
from coordinator.features.configuration import jobs
from coordinator.features.configuration.reading import check_size, may_read, readable_keys, run
from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.reviews import Review, line_of
from coordinator.schemas.job import fault_of
from coordinator.schemas.prover import CHECK_S
from coordinator.state.commands import Put
from coordinator.state.schemas import schema_key
from coordinator_common.configuration.keys import place_of, prefix_of
from coordinator_common.configuration.rollouts import NEXT, read_next


class CheckQuery(Struct, kw_only=True):
    """Parameters for validating a document."""

    key: Annotated[
        bytes,
        Meta(
            min_length=1,
            description="The key that the document would be written to, such as `/config/orders/prod.yaml`.",
        ),
    ]


def _may_write(node: UserNode, query: CheckQuery) -> None:
    node.require(Put(query.key, b""))


async def check_document(call: HttpCall, query: CheckQuery, body: bytes) -> Review:
    """Checks whether the configuration document in the body can be parsed and fits its schema. Writes nothing.

    The document is checked against its schema only if the caller may read the schema.
    """
    await call.read(only_reads=True)
    key = query.key.removesuffix(NEXT.encode())
    if place_of(key) is None:
        return Review(
            warnings=["programs ignore this key, as it names no document or single value"]
        )
    if key == query.key:
        return await _review(call, key, body)
    if (following := read_next(body)) is None:
        return Review(fault="this is no next version of a document")
    # This key holds a rollout, which is a record that contains the document's next version. Report no line number,
    # because it would refer to the inner document and not to the text that the caller sent.
    return Review(fault=(await _review(call, key, following.document.encode())).fault)


async def _review(call: HttpCall, key: bytes, content: bytes) -> Review:
    node, place = call.node, place_of(key)
    assert place is not None
    if place.format:
        kvs = readable_keys(node, prefix_of(place.application)) if may_read(node, key) else []
        check_size(kvs)
        entries = [(kv.key, kv.value) for kv in kvs]
        fault, line, warnings = await run(call, jobs.review_document, key, content, entries)
        if fault:
            return Review(fault=fault, line=line or UNSET)
    else:
        warnings = []
    schema = node.state.get(schema_key(key)) if may_read(node, schema_key(key)) else None
    if schema is not None and (
        fault := await call.workers.run(
            node.user, fault_of, key, content, schema.value, limit_s=CHECK_S
        )
    ):
        path, colon, _ = fault.partition(": ")
        names = [name for name in path.split(".") if colon and not name.isdigit()]
        return Review(fault=f"it does not fit its schema: {fault}", line=line_of(content, names))
    return Review(warnings=warnings)


CHECKING = (Endpoint("POST", "/check/config", check_document, authorise=_may_write),)
