"""Commands on the health of the cluster: `status` and `doctor`."""

import base64
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

import click
import msgspec

from coordctl import output
from coordctl.http_api import HttpApi
from coordctl.options import (
    EXIT_UNAVAILABLE,
    connected,
    error_message,
    fail,
    options,
    print_error,
)
from coordctl.survey import ENDPOINTS_CHECK, NO_ANSWER, Answer, survey
from coordinator_client import Client, MemberStatus, errors
from coordinator_common.configuration.keys import ROOT
from coordinator_common.diagnosis import documents, forgotten
from coordinator_common.diagnosis.rules import Diagnosis, Finding, summarize
from coordinator_common.names import UNRESOLVED

STATUS_COLUMNS = ("name", "endpoint", "role", "term", "revision", "applied", "keys", "sessions")
STATUS_CHECKS = ("majority", "members", "troubles", "versions", "certificates", "addresses")
"""The `doctor` checks whose findings `status` also prints, because they help to interpret the table of members."""
STYLES = {"critical": "bold red", "warning": "yellow", "info": "", "ok": "green"}

EXIT_CODES = {"ok": 0, "warning": 1, "critical": 2}
EXIT_UNKNOWN = 3
"""`doctor` uses the exit codes of Nagios plugins, which most monitoring systems understand."""


@click.command(short_help="Shows the status of every member.")
@click.option(
    "--digest",
    is_flag=True,
    help="Also show a hash of each member's state, for comparing the members.",
)
def status(digest: bool) -> None:
    """Shows the status of every member, and warns if the cluster has lost its quorum.

    Exits with 4 if no member replies, and with 1 if the endpoints belong to different clusters.

    The column FORMAT shows the version of the format in which the data is stored. With TLS, the column EXPIRES shows
    the earliest expiry among the member's certificates. In JSON, `majority`
    says whether a majority of the voters is running and has a leader; it is null if no node answers.
    """
    found = survey(connected(), digest=digest)
    statuses = [each.status for each in found.answers if isinstance(each.status, MemberStatus)]
    findings = found.diagnosis.findings if found.diagnosis else []
    printer = options().printer
    if printer.as_json:
        lost = any(each.check == "majority" and each.severity == "critical" for each in findings)
        majority = None if found.diagnosis is None else not lost
        printer.json({"members": list(map(answer_json, found.answers)), "majority": majority})
    else:
        # New columns come last, because scripts select columns by position.
        columns = [*STATUS_COLUMNS, *["digest"] * digest, "version", "format"]
        columns += ["expires"] * any(each.certificate_expiry for each in statuses)
        rows = (answer_row(each)[: len(columns)] for each in found.answers)
        printer.table(columns, rows, output.ADDRESS_WIDTH_MAX)
        held = any(each.format_held for each in statuses)
        for each in findings:
            if each.check in STATUS_CHECKS and (
                each.severity != "info" or (held and each.check == "versions")
            ):
                printer.line(f"{each.severity.upper()}: {each.problem}", STYLES[each.severity])
        for message, names in alarms(statuses).items():
            printer.line(f"ALARM of {', '.join(names)}: {message}", style="bold red")
    for each in findings:
        if each.check == ENDPOINTS_CHECK:
            fail(f"{each.problem} {each.advice}")
    if not statuses:
        for why in failures(found.answers):
            print_error(why)
        click.get_current_context().exit(EXIT_UNAVAILABLE)


def alarms(statuses: Iterable[MemberStatus]) -> dict[str, list[str]]:
    """Returns the message of each alarm, with the names of the members that report it."""
    found: dict[str, list[str]] = {}
    for each in statuses:
        for alarm in each.alarms:
            found.setdefault(alarm.message, []).append(each.name)
    return found


def failures(answers: Iterable[Answer]) -> list[str]:
    return [
        error_message(each.status, each.address)
        for each in answers
        if isinstance(each.status, errors.CoordinatorError)
    ]


def answer_json(answer: Answer) -> dict[str, Any]:
    if isinstance(answer.status, MemberStatus):
        return output.status_json(answer.status)
    error = error_message(answer.status, answer.address)
    return {"endpoint": answer.address, "name": answer.name or None, "error": error}


def answer_row(answer: Answer) -> tuple[object, ...]:
    found = answer.status
    if not isinstance(found, MemberStatus):
        return answer.name, answer.address or "-", "unavailable"
    return (
        found.name,
        answer.address,
        found.role,
        found.term,
        found.revision,
        found.applied_index,
        found.key_count,
        found.session_count,
        *([found.digest] if found.digest else []),
        found.version,
        found.format or "-",
        found.certificate_expiry.date() if found.certificate_expiry else "-",
    )


@click.command()
def doctor() -> None:
    """Checks the cluster, and says what to do about each problem. Works even if the cluster has no leader.

    The command checks that a majority of the voters is running, and that all endpoints belong to one cluster. On the
    members, it checks reported faults, replication lag, versions, clocks, disk latency, disk space, certificates, CAs,
    resolvers and advertised addresses. It compares the settings that must be equal on all members.

    The command also checks quotas, fair shares, services, DNS, webhooks, session expiry, data integrity and backups.
    Finally, it looks for problems with the keys of etcd-based service registries, and with keys that other programs
    have written below /services/. It names configuration documents that are faulty, if you may read them. It
    recalls maintenances and drained machines that have had no instance for a day, which don't change the exit code.

    Unlike other commands, `doctor` uses the exit codes of a Nagios plugin: 0 if all is well, 1 for warnings, 2 if a
    problem is critical or no node answers, and 3 if the checks can't run, for example because of a wrong password or
    certificate.
    """
    try:
        with options().connect() as client:
            found = survey(client)
            diagnosis = found.diagnosis or without_members(found.answers)
            if found.endpoint:
                diagnosis = _with_stored_data(client, found.endpoint, diagnosis)
    except errors.CoordinatorError as error:
        fail(error_message(error, "the nodes"), EXIT_UNKNOWN)
    printer = options().printer
    if printer.as_json:
        printer.json(msgspec.to_builtins(diagnosis))
    else:
        problems = [each for each in diagnosis.findings if each.severity != "info"]
        failed = dict.fromkeys(each.check for each in problems)
        summary = f"{len(diagnosis.checks) - len(failed)} of {len(diagnosis.checks)} checks passed"
        summary += f"; see {', '.join(failed)}" * bool(failed)
        printer.line(f"{diagnosis.status.upper()}: {summary}", STYLES[diagnosis.status])
        for each in diagnosis.findings:
            printer.line("")
            printer.line(f"{each.severity} ({each.check}): {each.problem}", STYLES[each.severity])
            printer.line(f"  {each.advice}")
    click.get_current_context().exit(EXIT_CODES[diagnosis.status])


def _with_stored_data(client: Client, endpoint: str, diagnosis: Diagnosis) -> Diagnosis:
    """Adds the checks of decisions and documents, unless the cluster has no leader or the user may read none.

    A client port that serves only gRPC is no fault, nor is an older node that lists no decisions. So a check that can't
    be made is merely missing from the list of checks.
    """
    if any((each.check, each.severity) == ("majority", "critical") for each in diagnosis.findings):
        return diagnosis
    wait_s = min(documents.WAIT_S, options().timeout_s)
    with suppress(errors.CoordinatorError):
        api = HttpApi(client, connected=True)
        # An attempt to read without the right would enter the audit log as a denied request.
        if readable := api.get_once(endpoint, "/me", wait_s)["may_read"]:
            with suppress(errors.CoordinatorError):
                path = f"/decisions?forgotten=true&limit={forgotten.NAMED_MAX}"
                page = api.get_once(endpoint, path, min(forgotten.WAIT_S, options().timeout_s))
                diagnosis = forgotten.with_decisions(diagnosis, page)
        if any(map(_has_documents, readable)):
            found = api.get_once(endpoint, "/overview/config", wait_s)
            diagnosis = documents.with_documents(diagnosis, found["rows"])
    return diagnosis


def _has_documents(keys: dict[str, str]) -> bool:
    """Returns whether a range of keys in the reply of `/api/v1/me` includes keys of configuration documents."""
    start, end = (
        keys[name].encode() if name in keys else base64.b64decode(keys.get(f"{name}_base64", ""))
        for name in ("start", "end")
    )
    root = ROOT.encode()
    return start.startswith(root) or (start < root and (not end or end > root))


def without_members(answers: list[Answer]) -> Diagnosis:
    """Returns the diagnosis "no node answers", for use when the list of members could not be fetched.

    Raises CoordinatorError instead if some node did answer, even if only with an error.
    """
    for each in answers:
        if isinstance(each.status, MemberStatus):
            raise errors.Unavailable(f"{each.address} did not list the members in time: try again")
        if isinstance(each.status, errors.TlsMismatch) or not isinstance(each.status, NO_ANSWER):
            raise each.status
    reasons = failures(answers)
    finding = Finding(
        check="majority",
        severity="critical",
        member="",
        problem=f"No node answers: {'; '.join(reasons)}.",
        advice="Check `--endpoints`, the DNS records, and this machine's name servers. The nodes may be running."
        if all(UNRESOLVED in each for each in reasons)
        else "Start the nodes, or correct `--endpoints`. If they run, read their logs: a node that has lost a part "
        "of its journal answers nobody until it has caught up.",
    )
    return summarize("", [finding.check], [finding])
