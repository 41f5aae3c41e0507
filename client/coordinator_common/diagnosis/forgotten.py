"""The check of `coordctl doctor` for decisions of operators that nothing has matched for a day.

Such a decision is an `info`: it harms nothing until its id or address is used again, and a repair may take days.
"""

import shlex
from collections.abc import Iterator

import msgspec

from coordinator_common.diagnosis.rules import Diagnosis, Finding, summarize

CHECK = "decisions"
NAMED_MAX = 10
WAIT_S = 3.0
"""How long a diagnosis waits for this check."""


class _Decision(msgspec.Struct):
    unmatched_since: str
    author: str = ""
    service: str = ""
    id: str = ""
    place: str = ""
    machine: str = ""


class _Page(msgspec.Struct):
    """The part of the reply of `GET /api/v1/decisions` that the check reads."""

    decisions: list[_Decision]
    next: str = ""


def with_decisions(diagnosis: Diagnosis, page: object) -> Diagnosis:
    """Returns a diagnosis with this check added. `page` is the reply of `GET /api/v1/decisions?forgotten=true`."""
    found = [Finding(CHECK, "info", "", *texts) for texts in check(msgspec.convert(page, _Page))]
    return summarize(diagnosis.node, [*diagnosis.checks, CHECK], [*diagnosis.findings, *found])


def check(page: _Page) -> Iterator[tuple[str, str]]:
    """An `info` for a maintenance whose instance, or a drained machine whose instances, have been absent for a day.

    The check names up to 10, of those that the user may discover. It is left out where the client port serves only
    gRPC.
    """
    for each in page.decisions:
        by, since = f" by {each.author}" * bool(each.author), each.unmatched_since[:10]
        if each.machine:
            yield (
                f"The machine {each.machine} was drained{by}, and has had no instances since {since}.",
                "Instances that start at this address get no calls. If that is no longer wanted, run "
                f"`coordctl machine drain --off {_arguments(each.machine)}`.",
            )
        else:
            to = each.place and f" to {each.place}"
            yield (
                f"The instance {each.id} of {each.service} was put into maintenance{by}, and has been absent since "
                f"{since}.",
                f"It gets no calls when it returns{to}. If that is no longer wanted, run "
                f"`coordctl maintenance --off {_arguments(each.service, each.id)}`.",
            )
    if page.next:
        yield (
            "Further maintenances or drains have matched no instance for a day.",
            "The dashboard's pages Services and Machines show them.",
        )


def _arguments(*words: str) -> str:
    return "-- " * any(word.startswith("-") for word in words) + shlex.join(words)
