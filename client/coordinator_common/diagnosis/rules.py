"""The checks of `coordctl doctor`. Each check reads an examination of the cluster, and yields its findings.

The docstrings of the functions in `CHECKS` are their descriptions in docs/operate/monitoring.md.
"""

import re
import shlex
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from statistics import median_low
from typing import Annotated, Literal

from msgspec import Meta, Struct

from coordinator_common.diagnosis import authorities, client_certificates, memory
from coordinator_common.diagnosis.clone import HELD, RELEASE
from coordinator_common.diagnosis.facts import (
    FULL_SHARE,
    Certificate,
    ClientCertificate,
    Examination,
    ExaminedMember,
    TightLimit,
    Vitals,
)
from coordinator_common.diagnosis.recovery import compare_copies
from coordinator_common.diagnosis.troubles import SYNC_S_MAX, TROUBLES
from coordinator_common.sizes import size_text

LAG_ENTRIES_MAX = 1_000
STALENESS_S_SHOWN = 2.0
CLOCK_OFFSET_S_MAX = 1.0
SET_BACK_FORMAT = 4
"""The first version of the cluster's data format that lets the leader set back a write clock that runs ahead.

The write clock gives each write its timestamp.
"""
DISK_FREE_BYTES_MIN = 10**9
LASTING_S = 60.0
"""Refusals, and a service without a healthy instance, are an `info` for this long: bursts and starts cause them too."""
WEBHOOK_FAILING_S = 300.0
"""A failing webhook is an `info` for this long, as its receiver may just be restarting."""
BACKUP_INTERVALS_MAX = 2
POSTPONED_S_MAX = 2.0
USERS_NAMED_MAX = 20
CONNECTING_S = 10.0
"""How long a node may take after its start to connect to the others."""
_IF_FROM_COMPANY = "If your company's authority issued the certificate, get the new one there."
_REPLACE = re.compile("run `coordctl member replace [^`]*`")

Severity = Literal["critical", "warning", "info"]
Verdict = Literal["critical", "warning", "ok"]
SEVERITIES: tuple[Severity, ...] = ("critical", "warning", "info")


class Finding(Struct, frozen=True):
    """A problem that a diagnostic check has found in the cluster, with advice on how to solve it."""

    check: Annotated[str, Meta(description="The name of the diagnostic check.")]
    severity: Annotated[Severity, Meta(description="How urgent the problem is.")]
    member: Annotated[
        str,
        Meta(
            description="The name of the affected member. It is empty if the problem affects the whole cluster."
        ),
    ]
    problem: Annotated[str, Meta(description="What is wrong.")]
    advice: Annotated[
        str,
        Meta(
            description="The steps that solve the problem. Commands and settings in the text are enclosed in "
            "backticks."
        ),
    ]


class Diagnosis(Struct, frozen=True, kw_only=True):
    """The result of checking a cluster, with the most severe finding first."""

    status: Annotated[
        Verdict,
        Meta(
            description="The highest severity among the findings. It is `ok` if there are no findings, or only "
            "`info` findings."
        ),
    ]
    node: Annotated[
        str,
        Meta(
            description="The name of the member that examined the cluster, by asking all members for their "
            "state."
        ),
    ]
    checks: Annotated[
        list[str],
        Meta(description="The names of all diagnostic checks that were run on the cluster."),
    ]
    findings: Annotated[list[Finding], Meta(description="The problems that were found.")]


@dataclass(frozen=True)
class _Case:
    """The input of the checks."""

    cluster: Examination
    unreachable: Mapping[str, str]

    @property
    def running(self) -> list[tuple[ExaminedMember, Vitals]]:
        return [(each, each.vitals) for each in self.cluster.members if each.vitals is not None]

    @property
    def reporting(self) -> list[tuple[ExaminedMember, Vitals]]:
        return [(each, vitals) for each, vitals in self.running if vitals.complete]

    @property
    def beyond_link(self) -> list[ExaminedMember]:
        """The members that have no connection to the examining member, but to another one, and so must be running."""
        connected = {each.name: vitals.connected for each, vitals in self.reporting}
        return [
            each
            for each in self.cluster.members
            if each.vitals is None
            and each.id not in connected.get(self.cluster.node, (each.id,))
            and any(each.id in ids for ids in connected.values())
        ]

    @property
    def clocks(self) -> list[tuple[float, float, str]]:
        """For each member whose clock was measured: the clock's offset, the measurement error and the name."""
        return [
            (each.clock_offset_s, each.clock_error_s, each.name)
            for each in self.cluster.members
            if each.clock_offset_s is not None
        ]

    @property
    def reports(self) -> dict[str, Vitals]:
        """The complete reports, by the name of their member."""
        return {each.name: vitals for each, vitals in self.reporting}

    @property
    def has_majority(self) -> bool:
        """Whether a majority of the voters runs and can write, as is required for any membership change."""
        voters = [each.vitals for each in self.cluster.members if each.voter]
        working = sum(vitals is not None and vitals.trouble != "disk-hangs" for vitals in voters)
        return 2 * working > len(voters)

    def alarms(self, kind: str) -> list[tuple[str, str]]:
        """Returns the name of each member that has an alarm of this kind, with the alarm's message.

        Several nodes may report the same alarm, each with its own figures. Only one of their messages is kept.
        """
        found = {each.member: each.message for each in self.cluster.alarms if each.kind == kind}
        return sorted(found.items())


_Found = Iterator[tuple[Severity, str, str, str]]
"""The findings of a check, each as its severity, member, problem and advice."""


def diagnose(cluster: Examination, unreachable: Mapping[str, str]) -> Diagnosis:
    """Runs all checks.

    `unreachable` maps the name of each member that clients can't reach at its advertised address to the reason.
    """
    case = _Case(cluster, unreachable)
    findings = [
        Finding(check, severity, member, problem, _feasible(case, advice))
        for check, rule in CHECKS.items()
        for severity, member, problem, advice in rule(case)
    ]
    return summarize(cluster.node, list(CHECKS), findings)


def _feasible(case: _Case, advice: str) -> str:
    """Returns advice that can be followed now: without a majority, it doesn't suggest `coordctl member replace`."""
    if case.has_majority:
        return advice
    return _REPLACE.sub("replace it once a majority is back", advice)


def summarize(node: str, checks: list[str], findings: Sequence[Finding]) -> Diagnosis:
    """Returns the diagnosis with these findings, sorted by severity, and with the overall status."""
    ordered = sorted(findings, key=lambda each: SEVERITIES.index(each.severity))
    worst = ordered[0].severity if ordered else "info"
    status: Verdict = "ok" if worst == "info" else worst
    return Diagnosis(status=status, node=node, checks=checks, findings=ordered)


def _majority(case: _Case) -> _Found:
    """Critical if there is no majority or no leader, or if no node answers.

    Warns if members are down and one more failure would end the majority. Fewer than three voters are an `info`.
    """
    voters = [each for each in case.cluster.members if each.voter]
    down = [each.name for each in voters if each.vitals is None]
    running, needed = len(voters) - len(down), len(voters) // 2 + 1
    count = f"{running} of {len(voters)} voters"
    shortened = [
        each.name for each in voters if each.vitals and each.vitals.trouble == "journal-lost"
    ]
    # A member whose state is current follows a leader, even if the examining member can't reach that leader.
    ages_s = (vitals.staleness_s for _, vitals in case.running)
    current = any(age_s is not None and age_s < STALENESS_S_SHOWN for age_s in ages_s)
    if current and case.beyond_link and (running < needed or not case.cluster.leader):
        return
    if running < needed:
        yield (
            "critical",
            "",
            f"There is no majority: only {count} can be reached, and writes need {needed}.",
            f"Start {_listed(down)}, or repair the network. If a majority can't be started, {compare_copies()}.",
        )
    elif not case.cluster.leader and running - len(shortened) < needed:
        yield (
            "critical",
            "",
            f"There is no leader: {_listed(shortened)} can't lead after a loss in the journal, and can only vote "
            f"for a member that is sure to have what was lost. An election needs {needed} of {len(voters)} voters.",
            f"Start {_listed(down)}. If that is not enough, {compare_copies()}."
            if down
            else f"If this lasts, {compare_copies()}.",
        )
    elif not case.cluster.leader:
        yield (
            "critical",
            "",
            f"There is no leader, although {count} run, so writes fail.",
            "An election takes about a second. If this lasts, check the connections between the members, and their "
            "logs.",
        )
    elif running == needed and down:
        yield (
            "warning",
            "",
            f"Only {count} can be reached: one more failure stops all writes.",
            f"Restart no other node before {_listed(down)} is back.",
        )
    elif len(voters) < 3:
        yield (
            "info",
            "",
            f"With {len(voters)} voter{'s' * (len(voters) > 1)}, the cluster survives no failure.",
            "Production needs three or five: see `coordctl member add`.",
        )


def _members(case: _Case) -> _Found:
    """Warns if a member does not answer within a second."""
    # Skip members that stopped because their log contradicts the cluster's log. The advice below, to start or replace
    # the member, is wrong for them. They are reported with the `forked-history` alarm instead.
    forked = dict(case.alarms("forked-history"))
    for each in case.cluster.members:
        if each.vitals is None and each.name not in forked and each not in case.beyond_link:
            yield (
                "warning",
                each.name,
                f"{each.name} is down, hangs, or is cut off: it does not answer.",
                f"Start its node, or read its log; other members connect to it at {each.peer_address}. If its data is "
                f"lost, run `coordctl member replace {each.name}`.",
            )


def _leader_lacks_snapshot(case: _Case) -> bool:
    """Returns whether the leader's snapshot is damaged, which keeps lagging members from catching up."""
    return any(
        each.name == case.cluster.leader and vitals.trouble == "snapshot-damaged"
        for each, vitals in case.running
    )


def _troubles(case: _Case) -> _Found:
    """Warns if a member is sick. Critical if the disks of so many members hang that writes stop."""
    for each, vitals in case.running:
        if vitals.trouble == "behind" and _leader_lacks_snapshot(case):
            continue
        # `cut-off` means that a member hears from no leader. Don't report that for each member if the cluster has no
        # leader at all, because `_majority` reports the cause.
        if vitals.trouble in TROUBLES and (case.cluster.leader or vitals.trouble != "cut-off"):
            problem, advice = (text.format(name=each.name) for text in TROUBLES[vitals.trouble])
            if (vitals.staleness_s or 0) >= STALENESS_S_SHOWN:
                problem += f" Its state is {_duration(vitals.staleness_s or 0)} old."
            stops_writes = vitals.trouble == "disk-hangs" and not case.has_majority
            yield "critical" if stops_writes else "warning", each.name, problem, advice


def _lag(case: _Case) -> _Found:
    """Warns if a member is more than 1,000 log entries behind."""
    for each, vitals in case.running:
        if each.lag > LAG_ENTRIES_MAX and not vitals.trouble and not _leader_lacks_snapshot(case):
            yield (
                "warning",
                each.name,
                f"{each.name} is {each.lag:,} log entries behind.",
                "After a start, it catches up by itself. If the lag in `coordctl member list` does not shrink, check "
                "its disk, processor and network.",
            )


def _versions(case: _Case) -> _Found:
    """Warns if members run different versions.

    An upgrade that is not finalized is an `info`, and so are members of which only the status could be read.
    """
    versions = {each.name: vitals.version for each, vitals in case.running if vitals.version}
    reports = [vitals for _, vitals in case.reporting]
    if len(set(versions.values())) == 1 and len({vitals.format_max for vitals in reports}) > 1:
        # Different builds can report the same version if their commit is unknown, so tell them apart by the newest data
        # format that they support.
        versions = {
            name: f"{vitals.version} with formats up to {vitals.format_max}"
            for name, vitals in case.reports.items()
        }
    if len(set(versions.values())) > 1:
        advice = "Upgrade the remaining nodes one at a time, or take the others back."
        switches = any(vitals.format < vitals.format_max for vitals in reports)
        if switches and not any(vitals.format_held for vitals in reports):
            advice += " Without the setting `hold_format`, there is no way back once the last node is upgraded."
        yield "warning", "", f"The members run different versions: {_by_value(versions)}.", advice
    elif held := [vitals for vitals in reports if vitals.format_held]:
        yield (
            "info",
            "",
            f"The upgrade is not finalized: the cluster keeps format {held[0].format}, and refuses the features that "
            f"need format {held[0].format_max}.",
            "Run `coordctl upgrade finalize` once no node needs to go back.",
        )
    if silent := [each.name for each, vitals in case.running if not vitals.complete]:
        yield (
            "info",
            "",
            f"Clocks, disk latency, certificates, settings and backups were not checked on {_listed(silent)}.",
            "Only the status of these members could be read. Run `coordctl doctor` again.",
        )


def _clocks(case: _Case) -> _Found:
    """Warns if a clock differs from the members' median by over a second, or if writes get a time in the future."""
    if stuck := [vitals for _, vitals in case.running if vitals.stamps_ahead_s]:
        held = stuck[0].format < SET_BACK_FORMAT
        yield (
            "warning",
            "",
            f"Writes get a time that is {_duration(stuck[0].stamps_ahead_s)} ahead, so TTL znodes don't expire.",
            "Upgrade all nodes and run `coordctl upgrade finalize`; the time is then set back."
            if held
            else "Synchronize the clocks with NTP. The leader sets the time back as soon as it can write.",
        )
    if not (measured := case.clocks):
        return
    usual_s, usual_error_s, usual_name = median_low(measured)
    for offset_s, error_s, name in measured:
        if abs(offset_s - usual_s) - error_s - usual_error_s > CLOCK_OFFSET_S_MAX:
            side = "ahead of" if offset_s > usual_s else "behind"
            yield (
                "warning",
                name,
                f"The clock of {name} is {_duration(abs(offset_s - usual_s))} {side} that of {usual_name}.",
                "Synchronize the clocks with NTP. Nodes use the median of the voters' clocks, but each checks "
                "certificates by its own.",
            )


def _disk_latency(case: _Case) -> _Found:
    """Warns if over a tenth of a member's last 100 syncs took more than 50 ms."""
    for each, vitals in case.running:
        if vitals.sync_s > SYNC_S_MAX and vitals.trouble not in ("disk-hangs", "disk-slow"):
            yield (
                "warning",
                each.name,
                f"The disk of {each.name} is slow: a tenth of its latest syncs took {vitals.sync_s * 1000:,.0f} ms or "
                "more.",
                TROUBLES["disk-slow"][1],
            )


def _disk_space(case: _Case) -> _Found:
    """Warns if less than 1 GB is free, or less than twice `disk_free_bytes_min`. Critical during the alarm `disk`."""
    full = dict(case.alarms("disk"))
    for name in full:
        yield (
            "critical",
            name,
            f"The disk of {name} is nearly full and no majority has room, so the cluster refuses writes that add data.",
            "Free space there or enlarge the disk, or start a member that is down.",
        )
    for each, vitals in case.running:
        free = vitals.disk_free_bytes
        wanted = max(DISK_FREE_BYTES_MIN, 2 * vitals.disk_free_bytes_min)
        if (
            free is not None
            and free < wanted
            and each.name not in full
            and vitals.trouble != "disk-low"
        ):
            yield (
                "warning",
                each.name,
                f"The disk of {each.name} has only {size_text(free)} left.",
                "Free space there or enlarge the disk: below `disk_free_bytes_min`, the member drops out.",
            )


def _memory(case: _Case) -> _Found:
    """Warns if the memory limit of a member's container or systemd unit is below what the space quota needs.

    See docs/operate/performance.md#sizing.
    """
    quota_bytes = case.cluster.state_size_bytes_max
    for each, vitals in case.running:
        if shortage := memory.shortage(each.name, vitals.memory_limit_bytes, quota_bytes):
            yield "warning", each.name, shortage.problem, shortage.advice


def _quotas(case: _Case) -> _Found:
    """Warns if the state, a quota, a limit or a user's fair share of a limit is 90 % full.

    That covers the limits of space, sessions, watches, subscriptions, streams, connections, flags and webhooks. It also
    warns if any quota or fair share has kept refusing a user for a minute; until then, refusals are an `info`. Critical
    during the alarm `space-quota`. See docs/operate/teams.md.
    """
    size, size_max = case.cluster.state_size_bytes, case.cluster.state_size_bytes_max
    advice = (
        "`coordctl du` shows what takes the space. "
        "Delete keys, or raise `state_size_bytes_max` on all nodes if they have the memory."
    )
    if case.alarms("space-quota"):
        problem = f"The state has reached its quota of {size_text(size_max)}, so writes that add data are refused."
        yield "critical", "", problem, advice
    elif size > FULL_SHARE * size_max > 0:
        problem = (
            f"The state takes {100 * size // size_max} % of its quota of {size_text(size_max)}."
        )
        yield "warning", "", problem, advice
    for each in case.cluster.quotas:
        if each.used >= FULL_SHARE * each.limit > 0:
            owner = f"The prefix {each.prefix}" if each.prefix else f"The user {each.user}"
            amount = size_text if each.resource.endswith("_bytes") else "{:,}".format
            yield (
                "warning",
                "",
                f"{owner} uses {amount(each.used)} of its quota of {amount(each.limit)} for `{each.resource}`.",
                "Free some, or raise the quota with `coordctl quota set`.",
            )
    yield from _tight_limits(case)


def _tight_limits(case: _Case) -> _Found:
    reported = (each for _, vitals in case.running for each in vitals.tight_limits)
    # Several members may report the same limit. The worst report is kept.
    worst = {
        (each.kind, each.user, each.prefix, each.resource, each.refused_for_s is None): each
        for each in sorted(reported, key=lambda each: each.refused_for_s or each.used)
    }
    for _, each in sorted(worst.items()):
        brief = each.refused_for_s is not None and each.refused_for_s < LASTING_S
        advice = (
            "Use less, or raise the quota with `coordctl quota set`."
            if each.kind in ("user", "prefix")
            else "`coordctl top` shows who holds what. Free some, or raise the limit in the settings of all nodes."
        )
        yield "info" if brief else "warning", "", _tightness(each), advice


def _tightness(tight: TightLimit) -> str:
    who = f"The user {tight.user}" if tight.user else "A caller without a login"
    limit = {
        "user": f"its quota for `{tight.resource}`",
        "prefix": f"the quota of the prefix {tight.prefix!r} for `{tight.resource}`",
    }.get(tight.kind, f"its fair share of the {tight.resource}")
    if tight.refused_for_s is not None:
        when = (
            "recently"
            if tight.refused_for_s < LASTING_S
            else f"repeatedly for {_duration(tight.refused_for_s)}"
        )
        return f"{who} was refused {when}, because of {limit}."
    if tight.kind == "total":
        who, limit = "The cluster", f"its limit of {tight.resource}"
    amount = size_text if "bytes" in tight.resource else "{:,}".format
    verb = "has reached" if tight.used >= tight.limit else "is close to"
    return f"{who} {verb} {limit}: it uses {amount(tight.used)} of {amount(tight.limit)}."


def _services(case: _Case) -> _Found:
    """Warns if a service has been down for a minute.

    A service that has been down for less, or is dead, is an `info`. The check names up to 10 dead services and 10 that
    are down.
    """
    for each in case.cluster.failed_services:
        argument = "-- " * each.name.startswith("-") + shlex.quote(each.name)
        if each.cause:
            # A service is also dead after its programs have just exited, as jobs do.
            yield (
                "info",
                "",
                f"The service {each.name} has lost all its instances ({each.cause.replace('_', '-')}).",
                f"Start its programs. If it is not meant to return, run `coordctl dismiss {argument}`.",
            )
        else:
            yield (
                "info" if each.down_s < LASTING_S else "warning",
                "",
                f"The service {each.name} has had no healthy instance for {_duration(each.down_s)}.",
                f"`coordctl services {argument}` shows their states. Repair or restart their programs.",
            )


def _webhooks(case: _Case) -> _Found:
    """Warns if a webhook has failed for five minutes. A shorter failure, or a pause after status 410, is an `info`."""
    for each in () if case.cluster.clone else case.cluster.stuck_webhooks:
        webhook = f"The webhook {each.id}" + f" of the user {each.owner}" * bool(each.owner)
        if each.gone:
            advice = f"Repair its target and run `coordctl webhook resume {each.id}`, or remove the webhook."
            # A receiver may answer with this status in order to unsubscribe.
            yield (
                "info",
                "",
                f"{webhook} is paused, because its target answered with status 410.",
                advice,
            )
        else:
            yield (
                "info" if each.failing_s < WEBHOOK_FAILING_S else "warning",
                "",
                f"{webhook} has been failing for {_duration(each.failing_s)}.",
                "`coordctl webhook list` says why. Repair its target, or pause the webhook.",
            )


def _large_ranges(case: _Case) -> _Found:
    """Warns if the keys that a client of etcd reads or deletes in one call take 80 % of the limit for that.

    It is an `info` if the cluster has more keys than such a client can read at once. See
    docs/clients/etcd.md#large-ranges.
    """
    reported = [each for _, vitals in case.running for each in vitals.large_ranges]
    # Remove duplicates, because several members may have served the same range.
    seen = {(each.start, each.deleted): each for each in reported if not each.assumed}
    for each in [seen[key] for key in sorted(seen)] or reported[:1]:
        keys = f"the keys from {each.start} on" if each.start else "a range of keys"
        size, size_max = size_text(each.used), size_text(each.limit)
        advice = (
            "Make the program read in pages, as Kubernetes does, or raise `etcd_reply_size_bytes_max` and "
            "`connection_unread_bytes_max` on all nodes."
        )
        if each.assumed:
            problem = (
                f"All keys take about {size}, and a client of etcd can read {size_max} in one call."
            )
        elif each.deleted:
            problem = (
                f"A client of etcd deletes {keys} in one call. There are {each.used:,}, and the limit is "
                f"{each.limit:,}."
            )
            advice = "Keep fewer keys there, or make the program delete them in parts."
        else:
            problem = f"A client of etcd reads {keys} in one call. They take about {size}, and the limit is {size_max}."
        problem += " A program that exceeds it may fail only at its next start."
        yield "info" if each.assumed else "warning", "", problem, advice


def _registries(case: _Case) -> _Found:
    """Warns if an entry in `/system/registries/` has no effect, or if a key of such a registry is not in the catalog.

    See docs/clients/etcd.md#an-instance-is-missing.
    """
    # Use only the leader's report, because a former leader may still report outdated keys.
    reports = (
        vitals.skipped_keys for each, vitals in case.running if each.name == case.cluster.leader
    )
    skipped = next(reports, ())
    named = [each for each in skipped if each.key]
    for each in named:
        if each.key.startswith("/system/registries/"):
            problem = f"The entry {each.key} has no effect: {each.reason}."
            advice = "Correct it with `coordctl put`, or delete it."
        else:
            problem = f"The key {each.key} is not in the catalog of services: {each.reason}."
            advice = (
                "Correct the program that writes it, or the layout in `/system/registries/`. If a right is missing, "
                "give it with `coordctl role grant`, and `--register` for the service."
            )
        yield "warning", "", problem, advice
    if skipped and skipped[0].total > len(named):
        yield (
            "warning",
            "",
            f"Keys of registries that have no effect on the catalog of services: {skipped[0].total:,} in all.",
            "Correct those above to see the next ones."
            if named
            else "Run `coordctl doctor` as `root` to see them.",
        )


def _foreign_keys(case: _Case) -> _Found:
    """Warns if another program has keys below a service's prefix `/services/NAME/`.

    While no service has that name, this is an `info`. The check names up to 10 services, of those that the user may
    discover. See docs/clients/etcd.md#reserved-prefixes.
    """
    for each in case.cluster.foreign_keys:
        keys = "a key" if each.count == 1 else f"{each.count:,} keys"
        problem = f"The prefix /services/{each.service}/ has {keys} of another program, such as {each.example}. "
        problem += (
            "A program that reads this prefix also gets the catalog's JSON, and may take it for addresses."
            if each.exists
            else "Once a service of this name registers, a program that reads this prefix also gets the catalog's JSON."
        )
        advice = "Give that program a prefix outside `/services/`, and delete the keys that it leaves behind."
        yield "warning" if each.exists else "info", "", problem, advice


_INTEGRITY_ADVICE = {
    "diverged": "Don't just restart it: check its memory and disk, then run `coordctl member replace {member}`.",
    "disagreement": "Stop writing, compare important keys with `coordctl get --local` on each member, and replace all "
    "but the one that is right. Keep their data folders.",
    "forked-history": "Keep its data folder, which may be the last copy of acknowledged writes. Stop writing, and read "
    "its log: it says how to save both histories, and how to go on with one.",
    "shrunk-log": "Find out whether it was started from an old copy of its data folder or machine, which can lose "
    "acknowledged writes. It catches up by itself; check that all members run. This alarm ends after 15 minutes.",
    "clone": "Stop the copy at once: together they can vote twice, and lose writes. Then run `coordctl member replace "
    "{member}`.",
    "raised-no-space": "Find out who raised it in `coordctl audit`, and end it with `etcdctl alarm disarm`.",
    "raised-corrupt": "Find out who raised it in `coordctl audit`, and end it with `etcdctl alarm disarm`.",
}


def _integrity(case: _Case) -> _Found:
    """Critical during any alarm other than `disk` and `space-quota`."""
    for kind, advice in _INTEGRITY_ADVICE.items():
        for name, message in case.alarms(kind):
            yield "critical", name, f"Alarm: {message}.", advice.format(member=name)


def _certificates(case: _Case) -> _Found:
    """Critical if a node's certificate or authority has expired, is not yet valid, or is for another purpose.

    Warns if one is due for renewal, if the certificate lacks the advertised host, or if changed files can't be
    reloaded. See docs/operate/certificates.md.
    """
    for each, vitals in case.running:
        # Several settings often name the same file, so group them into one finding.
        settings: defaultdict[tuple[float, bool, str], list[str]] = defaultdict(list)
        for file in vitals.certificates:
            if vitals.time_s >= min(file.warn_s, file.expires_s):
                authority = bool(file.expiring_authority) or file.setting.endswith("ca_file")
                settings[file.expires_s, authority, file.expiring_authority].append(
                    f"`{file.setting}`"
                )
            yield from _unusable_files(each.name, file, vitals.time_s)
            if file.missing_host:
                yield (
                    "warning",
                    each.name,
                    f"The certificate of {each.name} does not name {file.missing_host}, which it advertises.",
                    f"Run `coordinator certs renew DIR {each.name} --add-host {file.missing_host}` and install the "
                    "result, or correct `advertised_client_address`. " + _IF_FROM_COMPANY,
                )
        for (expires_s, authority, issuer), names in settings.items():
            left_s = expires_s - vitals.time_s
            when = f"expires in {_duration(left_s)}," if left_s > 0 else "expired"
            kind = "authority" if authority else "certificate"
            kind += f" {issuer!r}" if issuer else ""
            date = time.strftime("%Y-%m-%d", time.gmtime(expires_s))
            yield (
                "warning" if left_s > 0 else "critical",
                each.name,
                f"The {kind} of {each.name} ({_listed(names)}) {when} on {date}.",
                "Replace it with `coordinator certs replace-authority`. If it is your company's, install its successor "
                "on nodes and clients, and remove it from the files. If nothing uses it any more, just remove it."
                if authority
                else f"Run `coordinator certs renew DIR {each.name}` and install the result; it needs no restart. "
                + _IF_FROM_COMPANY,
            )


def _client_certificates(case: _Case) -> _Found:
    """Warns if clients use certificates that are due for renewal. Only the role root learns of other users'."""
    seen = [each for _, vitals in case.running for each in vitals.client_certificates]
    now_s = max((vitals.time_s for _, vitals in case.running), default=0.0)
    renew = "Run `coordinator certs renew DIR USER`, and restart each program that has the old certificate. "
    if ending := client_certificates.ending(seen):
        problem = f"Certificates in use end soon: {_ends(ending, now_s)}."
        yield "warning", "", problem, renew + _IF_FROM_COMPANY
    if short := client_certificates.never_renewed(seen, now_s):
        problem = f"No renewal of these short-lived certificates has been seen yet: {_ends(short, now_s)}."
        yield (
            "info",
            "",
            problem,
            "Check that they are renewed automatically, or no longer needed by then.",
        )


def _ends(certificates: Sequence[ClientCertificate], now_s: float) -> str:
    """Names the users whose certificates expire first, with the time."""
    left_s: dict[str, float] = {}
    for each in sorted(certificates, key=lambda each: (each.expires_s, each.user)):
        left_s.setdefault(each.user, each.expires_s - now_s)
    named = [
        f"{user!r} (in {_duration(left)})" if left > 0 else f"{user!r} (expired)"
        for user, left in list(left_s.items())[:USERS_NAMED_MAX]
    ]
    further = len(left_s) - len(named)
    return _listed([*named, f"at least {further} more users"] if further else named)


def _unusable_files(member: str, file: Certificate, now_s: float) -> _Found:
    if file.reload_error:
        yield (
            "warning",
            member,
            f"{member} can't reload `{file.setting}` with its key and authorities: {file.reload_error}.",
            f"Correct the files before the node restarts. For `{file.setting}`, it uses only their sound parts, "
            "and keeps trying. Its other port judges the files separately, and may have taken them.",
        )
    # Skip an expired certificate here, because `_certificates` reports it.
    if file.fault and now_s < file.expires_s:
        problem = f"New connections fail with `{file.setting}` of {member}: {file.fault}."
        yield (
            "critical",
            member,
            problem,
            "Check its clock, or replace the file; that needs no restart.",
        )


def _roots_beside_intermediates(case: _Case) -> _Found:
    files = (each for vitals in case.reports.values() for each in vitals.certificates)
    for setting, parents, intermediates in sorted(
        {(each.setting, each.parents, each.intermediates) for each in files if each.parents}
    ):
        who = "any user, including root" if setting == authorities.OF_CLIENTS else "any member"
        yield (
            "info",
            "",
            f"`{setting}` has {_listed(parents)} besides the intermediate {_listed(intermediates)}. Each of these "
            f"authorities, and every authority below them, can issue a certificate for {who}.",
            "If an intermediate is a leftover, remove it. If it has issued all certificates that should be let in, "
            "keep only that in the file. Remove revocation lists together with their authority, which they need.",
        )


def _authorities(case: _Case) -> _Found:
    """Critical if a member's certificate is revoked, or if another member does not know its authority.

    Warns if the members trust different authorities. While an authority is being replaced, the check names the next
    step. If a file contains a root beside an intermediate, an `info` says whom that lets in.
    """
    yield from _roots_beside_intermediates(case)
    members, step = case.reports, "coordinator certs replace-authority DIR"
    for name, vitals in members.items():
        if any(each.revoked for each in vitals.certificates):
            yield (
                "critical",
                name,
                f"The certificate of {name} is revoked.",
                f"Create a new one with `coordinator certs node DIR {name} HOST` and install it.",
            )
        refusing = [other for other, each in members.items() if authorities.refuses(each, vitals)]
        if refusing:
            yield (
                "critical",
                name,
                f"The authority that has signed for {name} is unknown to {_listed(refusing)}, so they can't connect "
                "again.",
                "Restart no node until `peer_tls_ca_file` has that authority on all of them.",
            )
    trusted: tuple[str, ...] = ()
    for setting in authorities.TRUSTING:
        lists = {name: authorities.trusted(each, setting) for name, each in members.items()}
        if len(set(map(frozenset, lists.values()))) > 1:
            values = {name: ", ".join(each) or "none" for name, each in lists.items()}
            yield (
                "warning",
                "",
                f"The members trust different authorities in `{setting}`: {_by_value(values)}.",
                "Install the same file on all nodes. During a replacement, complete this step before the next one.",
            )
            return
        trusted = trusted or next(iter(lists.values()), ())
    # `replace-authority` creates only root CAs, so its steps don't apply to intermediate CAs.
    foreign = any(file.intermediates for each in members.values() for file in each.certificates)
    if foreign or len(trusted) < 2 or len(members) < len(case.cluster.members):
        return
    waiting = [name for name, each in members.items() if authorities.signers(each) - {trusted[-1]}]
    if not waiting:
        problem = f"All members use {trusted[-1]}, and still trust {_listed(trusted[:-1])}."
        advice = (
            f"Once all clients have new certificates, run `{step} finish` and install the result."
        )
    elif len(waiting) == len(members):
        problem = f"All members trust {trusted[-1]}, but none uses it yet."
        advice = f"Once all clients trust it, too, run `{step} switch` and install the result."
    else:
        problem = f"There is no certificate of {trusted[-1]} on {_listed(waiting)} yet."
        advice = f"Install the result of `{step} switch` there."
    yield "info", "", problem, advice


def _settings(case: _Case) -> _Found:
    """Warns if the members differ in a setting that must agree, such as `login_required`, `consul_prefix` or
    `state_size_bytes_max`.
    """
    members = case.reports
    for setting in sorted({name for each in members.values() for name in each.settings}):
        values = {
            name: each.settings[setting] or "empty"
            for name, each in members.items()
            if setting in each.settings
        }
        if len(set(values.values())) > 1:
            yield (
                "warning",
                "",
                f"The members differ in `{setting}`: {_by_value(values)}.",
                "Give all nodes the same value, and restart them one at a time.",
            )


def _by_value(values: Mapping[str, str]) -> str:
    """Returns a text that lists each distinct value with the members that have it.

    `values` maps the name of each member to its value.
    """
    names: defaultdict[str, list[str]] = defaultdict(list)
    for name, value in values.items():
        names[value].append(name)
    return "; ".join(f"{value} on {_listed(names[value])}" for value in sorted(names))


def _clone(case: _Case) -> _Found:
    """Warns if the cluster is a copy for staging, which runs no webhooks, Spring refreshes, health checks or scheduled
    backups.

    See docs/operate/recovery.md#copy-production-for-staging.
    """
    if case.cluster.clone:
        yield "warning", "", f"This cluster {HELD}.", RELEASE


def _backups(case: _Case) -> _Found:
    """Warns if a member's last scheduled backup failed, or if its newest is two intervals old.

    It is an `info` if no member takes scheduled backups.
    """
    for each, vitals in case.running:
        if (backups := vitals.backups) is None or case.cluster.clone:
            continue
        now_s = vitals.time_s
        if each.clock_offset_s is not None:
            # A backup's timestamp is the median of all members' clocks. To compute the backup's age, convert this
            # member's current time to that median too.
            now_s += median_low(case.clocks)[0] - each.clock_offset_s
        age_s = now_s - backups.newest_s if backups.newest_s else vitals.uptime_s
        if backups.error:
            problem = f"The last backup of {each.name} failed: {backups.error.rstrip('.')}."
            advice = "Make sure that its `backup_dir` exists, is writable and has room; it tries again by itself."
            yield "warning", each.name, problem, advice
        elif age_s > BACKUP_INTERVALS_MAX * backups.interval_s:
            age, interval = _duration(age_s), _duration(backups.interval_s)
            problem = f"{each.name} has taken no backup for {age}; one is due every {interval}."
            yield (
                "warning",
                each.name,
                problem,
                "Read its log, and check the disk of its `backup_dir`.",
            )
    known = [vitals.backups for _, vitals in case.reporting]
    if len(known) == len(case.cluster.members) and not any(known):
        advice = (
            "Set `backup_dir`, unless you run `coordctl snapshot save` on a schedule of your own; "
            "a file of `etcdctl snapshot save` can't be restored."
        )
        yield "info", "", "No member takes scheduled backups.", advice


def _advice_on_unreachable(why: str, resolver_fails: bool) -> str:
    """Returns the advice for a member that clients can't reach. `why` is a text of `unreached.Reason`.

    The advice depends on words in that message, because gRPC reports a failed handshake only as text.
    """
    if "its certificate" in why:
        return (
            "Check that its `tls_cert_file` is valid, names this host and has its intermediate authorities, and that "
            "`--cacert` has its authority."
        )
    if "certificate" in why:
        return "Read the reason in its log, and check `--cert` against its `tls_client_ca_file`."
    if resolver_fails or "lookup" in why:
        return "Check the name servers first: a lookup that is slow or fails has this effect."
    return "Open the port in the firewall, or set its `advertised_client_address` to where clients reach it."


def _addresses(case: _Case) -> _Found:
    """Warns if a running member can't be reached at its advertised address, has no connection to another member, or
    does not listen at its stored peer address.

    See docs/operate/networks.md#advertised-addresses.
    """
    running = {each.name: each for each, _ in case.running}
    closed = {each.name for each, vitals in case.running if vitals.trouble == "journal-lost"}
    for name, why in case.unreachable.items():
        if name in running and name not in closed:
            yield (
                "warning",
                name,
                f"{name} runs, but can't be reached at its advertised address {running[name].client_address}: {why}.",
                _advice_on_unreachable(why, any(vitals.lookup_fault for _, vitals in case.running)),
            )
    yield from _stored_addresses(case)
    yield from _links(case)


def _links(case: _Case) -> _Found:
    running = {
        each.name: each for each in case.cluster.members if each.vitals or each in case.beyond_link
    }
    starting = {each.id for each, vitals in case.reporting if vitals.uptime_s < CONNECTING_S}
    broken = {
        frozenset((each.name, other.name))
        for each, vitals in case.reporting
        for other in running.values()
        if other is not each
        and other.id not in vitals.connected
        and starting.isdisjoint((each.id, other.id))
    }
    while broken:
        # The member that lacks the most connections is the likely cause.
        name, _ = Counter(sorted(name for pair in broken for name in pair)).most_common(1)[0]
        own = {pair for pair in broken if name in pair}
        broken -= own
        others = [running[other] for other in sorted(frozenset().union(*own) - {name})]
        addresses = [each.peer_address for each in (running[name], *others)]
        ends = {each.id for each in (running[name], *others)}
        between = [
            each.name
            for each, vitals in case.reporting
            if each.id not in ends and ends <= set(vitals.connected)
        ]
        cause = (
            f" Both sides reach {_listed(between)}, so only the link between them is down."
            if between
            else ""
        )
        yield (
            "warning",
            name,
            f"{name} runs, but has no connection to {_listed([each.name for each in others])}.{cause}",
            f"Check routes, firewalls and certificates at {_listed(addresses)}; the logs say why connections fail. "
            "`coordctl member update-address` corrects an address.",
        )


def _resolver(case: _Case) -> _Found:
    """Warns if a node's resolver fails or needs 0.9 s, either for another member's name or for most names (at least
    two) of the last 30 s.
    """
    for each, vitals in case.running:
        if vitals.lookup_fault:
            yield (
                "warning",
                each.name,
                f"{each.name} has trouble resolving host names: {vitals.lookup_fault}.",
                "Check the DNS records, and each name server in its /etc/resolv.conf. A silent server delays every "
                "lookup by 5 s: take it out, or set `options timeout:1`.",
            )


def _dns(case: _Case) -> _Found:
    """Warns if a node's DNS refuses queries because the user `dns` may discover nothing.

    After five minutes without such a query, it is an `info`.
    """
    if refusals := {vitals.dns_refusal for _, vitals in case.running} - {""}:
        yield (
            "warning" if "recent" in refusals else "info",
            "",
            "DNS refuses queries for services, because the user `dns` is missing or may discover none.",
            "If you use DNS, add this user, and give it a role with `--discover SERVICE` or `--discover-all`.",
        )


def _stored_addresses(case: _Case) -> _Found:
    owners = {each.peer_address: each.name for each in case.cluster.members}
    for each, vitals in case.running:
        if not (actual := vitals.listens_elsewhere):
            continue
        problem = f"{each.name} listens for members at {actual}, but they look for it at {each.peer_address}."
        target = re.sub(r"^(0\.0\.0\.0|\[::\]):", "HOST:", actual)
        advice = (
            f"If it has moved, run `coordctl member update-address {each.name} {target}`. Otherwise, correct its "
            "`peer_address`; if the stored address is forwarded to it, set `advertised_peer_address` to that."
        )
        if (owner := owners.get(actual, each.name)) != each.name:
            advice = (
                f"The cluster has {actual} for {owner}. Correct `peer_address` on {each.name}, or follow "
                '"Swap two addresses" in the manual.'
            )
        yield "warning", each.name, problem, advice


_POSTPONEMENTS = {
    "overload": (
        "{member} is overloaded",
        "Meanwhile, crashed programs stay listed and keep their locks. Give {member} more CPU time, or find the "
        "clients that cause its load.",
    ),
    "reconnects": (
        "many clients lost their connections at once",
        "This ends soon after they have returned, and within two minutes. If no node has failed or restarted, "
        "check the proxies between clients and nodes.",
    ),
    "silent_member": (
        "{member} is slow to answer the leader",
        "Check the processor and the network of {member}.",
    ),
    "leader_change": (
        "a change of leader has restarted the TTL",
        "Further changes don't restart it again.",
    ),
    "outage": (
        "an outage has restarted the TTL",
        "Clients that still run have that long to return.",
    ),
}
"""For each cause of a postponed session expiry: what happened, and the advice."""


def _expiry(case: _Case) -> _Found:
    """Warns if the end of a session has been postponed for more than 2 s, and names the cause and the member.

    A shorter delay is an `info`, and so is one that a change of leader or an outage has caused. See
    docs/reference/guarantees.md#sessions.
    """
    names = {each.id: each.name for each in case.cluster.members}
    for _, vitals in case.running:
        for each in vitals.postponements:
            name = names.get(each.member, "")
            why, advice = _POSTPONEMENTS.get(each.cause, ("of the cluster's own trouble", ""))
            sessions = f"{each.sessions:,} session{'s' * (each.sessions != 1)}"
            delay = f", by {_duration(each.delay_s)} so far," if each.delay_s else ""
            yield (
                "warning" if each.delay_s > POSTPONED_S_MAX else "info",
                name,
                f"The expiry of {sessions} is postponed{delay} because {why.format(member=name)}.",
                advice.format(member=name),
            )


CHECKS: Mapping[str, Callable[[_Case], _Found]] = {
    "majority": _majority,
    "members": _members,
    "troubles": _troubles,
    "lag": _lag,
    "versions": _versions,
    "clocks": _clocks,
    "disk-latency": _disk_latency,
    "disk-space": _disk_space,
    "memory": _memory,
    "quotas": _quotas,
    "large-ranges": _large_ranges,
    "foreign-keys": _foreign_keys,
    "registries": _registries,
    "integrity": _integrity,
    "certificates": _certificates,
    "client-certificates": _client_certificates,
    "authorities": _authorities,
    "settings": _settings,
    "clone": _clone,
    "backups": _backups,
    "addresses": _addresses,
    "resolver": _resolver,
    "dns": _dns,
    "expiry": _expiry,
    "services": _services,
    "webhooks": _webhooks,
}


def _listed(names: Sequence[str]) -> str:
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))


def _duration(seconds: float) -> str:
    for unit, length_s in (("days", 86_400), ("hours", 3_600), ("minutes", 60)):
        if seconds >= 2 * length_s:
            return f"{seconds / length_s:,.0f} {unit}"
    return f"{seconds:.3g} s"
