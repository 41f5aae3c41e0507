"""The check of `coordctl doctor` for configuration documents that are faulty.

Such a document is a warning, as a service that is down is: the cluster works, but programs can't start.
"""

import shlex
from collections.abc import Iterator

import msgspec

from coordinator_common.diagnosis.rules import Diagnosis, Finding, Severity, summarize

CHECK = "documents"
NAMED_MAX = 10
WAIT_S = 3.0
"""How long a diagnosis waits for this check."""


class _Row(msgspec.Struct):
    """The part of a row of `GET /api/v1/overview/config` that the check reads."""

    name: str
    unreadable: int
    unchecked: int
    errors: dict[str, str] = {}


def with_documents(diagnosis: Diagnosis, rows: object) -> Diagnosis:
    """Returns a diagnosis with this check added. `rows` are those of `GET /api/v1/overview/config`."""
    checked = check(msgspec.convert(rows, list[_Row], from_attributes=True))
    found = [Finding(CHECK, severity, "", problem, advice) for severity, problem, advice in checked]
    return summarize(diagnosis.node, [*diagnosis.checks, CHECK], [*diagnosis.findings, *found])


def check(rows: list[_Row]) -> Iterator[tuple[Severity, str, str]]:
    """Warns of configuration documents that are faulty.

    The check names up to 10, of those that the user may read. It is left out where the client port serves only gRPC.
    """
    named = [(row.name, *each) for row in rows for each in row.errors.items()][:NAMED_MAX]
    for application, key, error in named:
        yield (
            "warning",
            f"The document {key} is faulty: {error.rstrip('.')}.",
            "Programs that read it may get wrong or old settings, or fail to start. Store a correct version "
            f"with `coordctl config put`, or find the change in `coordctl config history {shlex.quote(application)}`.",
        )
    if more := sum(row.unreadable for row in rows) - len(named):
        yield (
            "warning",
            f"{more:,} {'more ' * bool(named)}configuration document{'s are' if more > 1 else ' is'} faulty.",
            "The dashboard's page Config shows which.",
        )
    if unchecked := sum(row.unchecked for row in rows):
        yield (
            "info",
            f"The time ran out before {unchecked:,} of the configuration documents were checked.",
            "Run `coordctl doctor` again: the node goes on with these documents.",
        )
