"""Decides which of the certificates that members have seen from clients are still in use, and end soon.

A node can't see a program's files, only its connections. A certificate is in use while it has one, and for
`IDLE_S_MAX` afterwards, so that daily jobs count. That ends early once its user has shown a later certificate to any
member: at once, unless the old one has connected again since, which shows that a second program has it.
"""

import math
from collections import Counter
from collections.abc import Collection
from heapq import nlargest, nsmallest

from coordinator_common.diagnosis.facts import ClientCertificate

IDLE_S_MAX = 25 * 3600
SHARED_IDLE_S_MIN = 20 * 60
"""A second program counts as gone after this time, or after twice its longest pause, whichever is longer."""
REPORTED_MAX = 200
"""How many certificates that are due a member reports, and how many others."""
SOON_S = 7 * 86_400


def to_report(seen: Collection[ClientCertificate]) -> tuple[ClientCertificate, ...]:
    """Returns what a member reports: the certificates that end soon, and the newest others, which may be renewals."""
    others = (each for each in seen if not each.due)
    return (
        *nsmallest(REPORTED_MAX, ending(seen), lambda each: each.expires_s),
        *nlargest(REPORTED_MAX, others, lambda each: each.first_s),
    )


def ending(seen: Collection[ClientCertificate]) -> list[ClientCertificate]:
    """Returns the certificates that are due for renewal, and still in use."""
    # For each user, the certificate that lasts longest stands for the renewal, from its first use on any member.
    renewals: dict[str, tuple[float, float]] = {}
    for each in seen:
        if not each.due:
            renewal = each.expires_s, -each.first_s
            renewals[each.user] = max(renewal, renewals.get(each.user, renewal))

    def is_in_use(old: ClientCertificate) -> bool:
        expires_s, minus_first_s = renewals.get(old.user, (-math.inf, 0.0))
        if old.idle_s is None or expires_s <= old.expires_s:
            return True
        shared = old.connected_s > -minus_first_s
        return shared and old.idle_s < max(SHARED_IDLE_S_MIN, 2 * old.pause_s)

    return [each for each in seen if each.due and is_in_use(each)]


def never_renewed(seen: Collection[ClientCertificate], now_s: float) -> list[ClientCertificate]:
    """Returns the certificates that are too short-lived to be due a week ahead, and the only ones of their users."""
    counts = Counter(user for user, _ in {(each.user, each.expires_s) for each in seen})
    due = {each.user for each in seen if each.due}
    return [
        each
        for each in seen
        if counts[each.user] == 1 and each.user not in due and 0 < each.expires_s - now_s < SOON_S
    ]
