"""The HTTP endpoint that shows the cluster's members and this member's status."""

from typing import Annotated

from msgspec import Meta, Struct

from coordinator.http_framework.calls import HttpCall
from coordinator.http_framework.endpoints import Endpoint
from coordinator.http_framework.values import Id, NodeName, ReadRevision
from coordinator.node.health.polls import member_lags
from coordinator.version import BUILD

Role = Annotated[
    str,
    Meta(
        description="The member's role: `leader`, `follower` or `learner`. A learner does not vote."
    ),
]


def role_of(*, leader: bool, voter: bool) -> str:
    """Returns the role of a member."""
    return "leader" if leader else "follower" if voter else "learner"


class Member(Struct, kw_only=True):
    """A member of the cluster."""

    id: Id
    name: NodeName
    role: Role
    connected: Annotated[
        bool, Meta(description="Whether the node that replies is connected to this member.")
    ]
    address: Annotated[
        str,
        Meta(
            description="The address at which the member serves clients. The field is empty until the address is "
            "known."
        ),
    ]
    peer_address: Annotated[
        str, Meta(description="The address at which other members reach this member.")
    ]
    lag: Annotated[
        int | None,
        Meta(
            description="The number of committed log entries that the member has not applied yet, or null if "
            "that is unknown."
        ),
    ]


class Alarm(Struct, kw_only=True):
    """A problem that needs an operator."""

    kind: Annotated[str, Meta(description="The kind of alarm, such as `disk` or `space_quota`.")]
    member: Annotated[
        str,
        Meta(
            description="The name of the affected member. It is empty if the alarm concerns the whole cluster."
        ),
    ]
    message: Annotated[str, Meta(description="What is wrong.")]


class Outage(Struct, kw_only=True):
    """Describes a stale node, which can't confirm that its data is up to date.

    A node counts as stale once it has been unable to do so for longer than a leader election takes.
    """

    age_s: Annotated[
        float | None,
        Meta(
            description="The number of seconds since the node was last up to date, or null if it has not been up "
            "to date since it started."
        ),
    ]


class Cluster(Struct, kw_only=True):
    """The status of the cluster, as seen by the node that replies."""

    id: Id
    revision: ReadRevision
    term: Annotated[int, Meta(description="Raft's term, which grows with each election.")]
    leader: Annotated[
        str,
        Meta(
            description="The name of the leader. It is empty while the node that replies knows of no leader."
        ),
    ]
    outage: Annotated[
        Outage | None,
        Meta(
            description="Says for how long the replying node has been unable to confirm that its data is up to "
            "date. The field is null while the node is up to date, and during interruptions that last no longer "
            "than a leader election."
        ),
    ]
    members: Annotated[list[Member], Meta(description="The voters and learners.")]
    alarms: Annotated[list[Alarm], Meta(description="The alarms that are raised.")]
    node: Annotated[Node, Meta(description="The node that replies.")]


class Node(Struct, kw_only=True):
    """The status of the node that replies."""

    name: NodeName
    version: Annotated[str, Meta(description="The version of Coordinator that it runs.")]
    uptime_s: Annotated[float, Meta(description="The time since the node started.")]
    keys: Annotated[int, Meta(description="The number of keys.")]
    sessions: Annotated[int, Meta(description="The number of sessions.")]
    watches: Annotated[int, Meta(description="The number of watches on this node.")]
    compacted_revision: Annotated[
        int, Meta(description="The revision up to which history was dropped, or 0.")
    ]
    state_size_bytes: Annotated[int, Meta(description="The size of the state.")]
    state_size_bytes_max: Annotated[int, Meta(description="The quota for the size of the state.")]
    history_size_bytes: Annotated[int, Meta(description="The size of the retained history.")]
    disk_free_bytes: Annotated[
        int | None, Meta(description="The free space for the data folder, if known.")
    ]
    staleness_s: Annotated[
        float | None,
        Meta(
            description="The number of seconds since the node was last known to have applied all committed changes, "
            "or null if it has not caught up since it started."
        ),
    ]
    trouble: Annotated[
        str,
        Meta(
            description="The node's current problem, such as `disk-hangs` or `cut-off`. It is empty if the node "
            "has no problem."
        ),
    ]


async def describe_cluster(call: HttpCall) -> Cluster:
    """Returns the cluster's members and alarms, and the status of the node that replies."""
    node = call.node
    lags = await member_lags(node)
    members, state = node.members(), node.state
    names = {member.peer.id: member.peer.name for member in members}
    stale, age_s = node.freshness.is_stale(), node.freshness.age_s
    return Cluster(
        id=str(state.cluster_id),
        revision=state.revision,
        term=node.term,
        leader=next((member.peer.name for member in members if member.leader), ""),
        outage=Outage(age_s=age_s and round(age_s, 1)) if stale else None,
        members=[
            Member(
                id=str(member.peer.id),
                name=member.peer.name,
                role=role_of(leader=member.leader, voter=member.peer.voter),
                connected=member.connected,
                address=member.client_address,
                peer_address=member.peer.address,
                lag=lags.get(member.peer.id),
            )
            for member in members
        ],
        alarms=[
            Alarm(
                kind=alarm.kind.name.lower(),
                member=names.get(alarm.member, str(alarm.member or "")),
                message=alarm.message,
            )
            for alarm in node.alarms()
        ],
        node=Node(
            name=node.member.name,
            version=BUILD,
            uptime_s=round(node.uptime_s, 1),
            keys=state.key_count,
            sessions=state.session_count,
            watches=node.watch_count,
            compacted_revision=state.compacted_revision,
            state_size_bytes=state.size_bytes,
            state_size_bytes_max=node.limits.state_size_bytes_max,
            history_size_bytes=state.history_size_bytes,
            disk_free_bytes=node.disk_free_bytes,
            staleness_s=age_s and round(age_s, 3),
            trouble=node.trouble,
        ),
    )


ENDPOINTS = (Endpoint("GET", "/cluster", describe_cluster, about_node=True),)
