"""Queries all members of a cluster in parallel, for `coordctl status` and `coordctl doctor`. It needs no leader."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import msgspec
from google.protobuf.message import Message

from coordctl.calls import ask
from coordctl.endpoints import at_once
from coordctl.options import error_message
from coordinator_client import Client, Member, MemberStatus, errors
from coordinator_client._model import calls
from coordinator_client.pb import cluster_pb2
from coordinator_common.diagnosis.facts import (
    Examination,
    ExaminedMember,
    RaisedAlarm,
    Vitals,
)
from coordinator_common.diagnosis.replies import examination_in
from coordinator_common.diagnosis.rules import Diagnosis, Finding, diagnose, summarize

NO_ANSWER = (errors.Unavailable, errors.DeadlineExceeded)
ENDPOINTS_CHECK = "endpoints"


@dataclass(frozen=True)
class Answer:
    """The status that the node at one address returned, or the error that the request raised."""

    address: str
    status: MemberStatus | errors.CoordinatorError
    examination: Examination | None = None
    name: str = ""
    """The name of the member that is expected at the address, or empty if it is unknown."""


@dataclass(frozen=True)
class Survey:
    """The result of asking all members."""

    answers: list[Answer]
    """One answer for each member, or for each endpoint if the members are unknown."""
    diagnosis: Diagnosis | None
    """The results of the health checks, or None if no node has listed the members."""
    examination: Examination | None = None
    endpoint: str = ""
    """The endpoint that has listed the members; empty if none has."""


def survey(client: Client, *, digest: bool = False) -> Survey:
    """Collects the status and the health reports of all members, and runs the health checks on them.

    Each member is asked at its advertised address. The endpoint in use is asked too, as it may be a load balancer. The
    client's other endpoints are only asked for their status, to detect nodes of another cluster.
    """
    asker = _Asker(client, digest)
    members = asker.members()
    advertised = [each.client_address for each in members]
    endpoints = [asker.endpoint] if members and all(advertised) else client.endpoints
    addresses = list(dict.fromkeys(filter(None, (*advertised, *endpoints))))
    found = at_once(
        lambda each: asker.ask(each) if each in addresses else asker.identify(each),
        dict.fromkeys((*addresses, *client.endpoints)),
    )
    if not members:
        return Survey(found, None)
    answers = {each.address: each for each in found if each.address in addresses}
    foreign = _foreign_nodes(members, answers.get(asker.endpoint), found, client.endpoints)
    for address in foreign.keys() & answers.keys():
        # Discard the foreign node's reports, so that they are not attributed to our member with the same name.
        answers[address] = Answer(address, errors.Unavailable("it belongs to another cluster"))
    shown = [_answer_of(each, answers) for each in members]
    unreachable = {
        member.name: why
        for member, answer in zip(members, shown, strict=True)
        if member.client_address and (why := _failure(member, answer))
    }
    examination = _combined(members, list(answers.values()))
    diagnosis = diagnose(examination, unreachable)
    if foreign:
        findings = [_mixed(asker.endpoint, foreign), *diagnosis.findings]
        diagnosis = summarize(diagnosis.node, [*diagnosis.checks, ENDPOINTS_CHECK], findings)
    return Survey(shown, diagnosis, examination, asker.endpoint)


def _foreign_nodes(
    members: Sequence[Member],
    own: Answer | None,
    answers: Sequence[Answer],
    endpoints: Sequence[str],
) -> dict[str, MemberStatus]:
    """Returns, by address, the nodes that belong to another cluster than the node that gave the answer `own`.

    A node is only included if it is one of the endpoints, or has the id of a member.
    """
    ids = {each.id for each in members}
    own_id = own.status.cluster_id if own and isinstance(own.status, MemberStatus) else 0
    found = {}
    for each in answers:
        if isinstance(status := each.status, MemberStatus):
            listed = status.member_id in ids
            # A cluster has no id until its first election. If a cluster id is missing, the node counts as part of our
            # cluster if it is in our member list.
            same = status.cluster_id == own_id if status.cluster_id and own_id else listed
            if not same and (listed or each.address in endpoints):
                found[each.address] = status
    return found


def _mixed(own: str, foreign: dict[str, MemberStatus]) -> Finding:
    others = ", ".join(f"{status.name} at {address}" for address, status in foreign.items())
    return Finding(
        check=ENDPOINTS_CHECK,
        severity="critical",
        member="",
        problem=f"The endpoints belong to different clusters: that of {own} does not include {others}.",
        advice="Correct `--endpoints`. If these nodes should be one cluster, they were started or restored with "
        "different settings or backups: restore all from one file with one `--cluster`, or keep one side and add "
        "the others to it with empty data folders.",
    )


def examined_members(client: Client) -> Sequence[ExaminedMember]:
    """Returns the members with their own health reports. Raises CoordinatorError if none answers."""
    found = survey(client)
    if found.examination is None:
        failures = (each.status for each in found.answers)
        silent = errors.Unavailable("no node has listed the members in time: try again")
        raise next((each for each in failures if isinstance(each, errors.CoordinatorError)), silent)
    return found.examination.members


def examine(client: Client) -> Examination:
    """Returns the health reports that the connected node collects from the members."""
    return examination_in(ask(client, calls.EXAMINE, cluster_pb2.ExamineRequest()))


class _Asker:
    """Makes the calls of a survey: lists the members, and asks single nodes for their status.

    A login may need a leader. If the first call gets no answer and the client has not managed to log in, all further
    calls are made anonymously, so that a cluster without a leader can still be examined.
    """

    def __init__(self, client: Client, digest: bool) -> None:
        self._client = client
        self._digest = digest
        self._anonymous = False
        self.endpoint = ""
        """The endpoint that has listed the members; empty if none has."""

    def members(self) -> Sequence[Member]:
        """Returns the members, or an empty sequence if no endpoint lists them."""
        client = self._client
        try:
            found = client.members(lag=True)
            self.endpoint = client.endpoint
            return found
        except errors.CoordinatorError as error:
            if not isinstance(error, NO_ANSWER):
                return ()
        # The login, or an endpoint that hangs, may have used up the timeout. So ask all endpoints in parallel.
        self._anonymous = not client._connection.login.ready
        for endpoint, found in zip(
            client.endpoints, at_once(self._list, client.endpoints), strict=True
        ):
            if found:
                self.endpoint = endpoint
                return found
        return ()

    def _list(self, endpoint: str) -> tuple[Member, ...]:
        try:
            reply = self._call(endpoint, calls.MEMBER_LIST, cluster_pb2.MemberListRequest(lag=True))
        except errors.CoordinatorError:
            return ()
        return tuple(map(calls.member, reply.members))

    def identify(self, address: str) -> Answer:
        """Returns a node's status without logging in, because it may belong to a cluster that lacks the user."""
        try:
            reply = self._client._connection.call_endpoint(
                address,
                msgspec.structs.replace(calls.STATUS, anonymous=True),
                cluster_pb2.StatusRequest(),
            )
        except errors.CoordinatorError as error:
            return Answer(address, error)
        return Answer(address, calls.member_status(reply, address))

    def ask(self, address: str) -> Answer:
        """Returns the status of the node at an address, and the reports that it collects from the other members."""
        try:
            reply = self._call(
                address, calls.STATUS, cluster_pb2.StatusRequest(digest=self._digest)
            )
        except errors.CoordinatorError as error:
            return Answer(address, error)
        status = calls.member_status(reply, address)
        try:
            examined = self._call(address, calls.EXAMINE, cluster_pb2.ExamineRequest())
            return Answer(address, status, examination_in(examined))
        except errors.CoordinatorError, msgspec.ValidationError:
            # The node's status is still worth showing.
            return Answer(address, status)

    def _call[Request: Message, Reply: Message](
        self, address: str, method: calls.Method[Request, Reply], request: Request
    ) -> Reply:
        method = msgspec.structs.replace(method, anonymous=self._anonymous)
        return self._client._connection.call_endpoint(
            calls.parse_endpoint(address), method, request
        )


def _answer_of(member: Member, answers: dict[str, Answer]) -> Answer:
    """Returns the answer from a member's address, or else an answer that has the member's id.

    The address may be missing, because a node only knows the client addresses of members that it was connected to.
    """
    found = answers.get(member.client_address)
    for answer in answers.values():
        if isinstance(answer.status, MemberStatus) and answer.status.member_id == member.id:
            found = found or answer
    unknown = errors.Unavailable(f"the client address of {member.name} is not known")
    return replace(found or Answer("", unknown), name=member.name)


def _failure(member: Member, answer: Answer) -> str:
    """Returns why clients don't reach a member at its address, or an empty string if they do."""
    if isinstance(answer.status, MemberStatus):
        return "" if answer.status.member_id == member.id else f"{answer.status.name} answers there"
    if isinstance(answer.status, (errors.LoginFailed, errors.PermissionDenied)):
        return ""
    return error_message(answer.status, answer.address).removeprefix(
        f"can't connect to {answer.address}: "
    )


def _combined(members: Sequence[Member], answers: Sequence[Answer]) -> Examination:
    """Merges the nodes' examinations, which are the health reports that each node has collected from the members.

    The most complete examination is the basis. The other answers add the members that its node can't reach.
    """
    statuses = [each.status for each in answers if isinstance(each.status, MemberStatus)]
    examinations = [each.examination for each in answers if each.examination is not None]
    cluster = max(examinations, key=_completeness, default=None) or _without_examination(members)
    reports: dict[int, Vitals] = {}
    for each in (each for examination in examinations for each in examination.members):
        if each.vitals and each.vitals.complete:
            reports[each.id] = each.vitals
    for examination in examinations:
        # A node's report on itself has all fields, and the result of the lookups that it has just made.
        reports |= {
            e.id: e.vitals for e in examination.members if e.name == examination.node and e.vitals
        }
        # The basis may come from a sick node, whose facts may be outdated.
        if any(
            e.name == examination.node and e.vitals and not e.vitals.trouble
            for e in examination.members
        ):
            cluster.failed_services = cluster.failed_services or examination.failed_services
            cluster.stuck_webhooks = cluster.stuck_webhooks or examination.stuck_webhooks
    for status in statuses:
        brief = Vitals(version=status.version, disk_free_bytes=status.disk_free_bytes)
        reports.setdefault(status.member_id, brief)
    for each in cluster.members:
        each.vitals = reports.get(each.id, each.vitals)
    names = {each.id: each.name for each in cluster.members}
    for status in statuses:
        cluster.leader = cluster.leader or status.leader_name
        cluster.alarms += tuple(
            RaisedAlarm(kind=each.kind, member=names.get(each.member_id, ""), message=each.message)
            for each in status.alarms
        )
        if not cluster.node:
            cluster.node = status.name
            cluster.state_size_bytes = status.state_size_bytes
            cluster.state_size_bytes_max = status.state_size_bytes_max
    return cluster


def _completeness(examination: Examination) -> tuple[int, bool]:
    answered = sum(each.vitals is not None for each in examination.members)
    return answered, examination.node == examination.leader


def _without_examination(members: Sequence[Member]) -> Examination:
    """Builds an `Examination` without health reports from the member list, if no node could be examined."""
    return Examination(
        leader=next((each.name for each in members if each.leader), ""),
        members=tuple(
            ExaminedMember(
                id=each.id,
                name=each.name,
                voter=each.voter,
                client_address=each.client_address,
                peer_address=each.peer_address,
                lag=each.lag or 0,
                vitals=None if each.lag is None else Vitals(),
            )
            for each in members
        ),
    )
