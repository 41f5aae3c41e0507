"""Adapts the cluster's health report (`Examine`) to the user who asks for it.

Details that the user may not know are removed, and the quotas that the user may see are added.
"""

from collections.abc import Iterable
from heapq import nlargest

from msgspec.structs import replace

from coordinator.access.user_quotas import QuotaStatus
from coordinator_common.diagnosis.facts import QuotaUse, Vitals
from coordinator_common.printing import spell_key

QUOTAS_MAX = 20
RESOURCES = ("keys", "size_bytes", "sessions")
"""The limits of a quota that the report covers. Their usage is the same on all members."""


def without_details(vitals: Vitals, user: str) -> Vitals:
    """Returns a member's health data with key names and the texts of backup and reload errors hidden.

    The error texts are hidden because they may contain file names. Of the tight limits, only those of `user` and of the
    whole cluster remain, and of the clients' certificates only those of `user`.
    """
    hidden = tuple(replace(each, start="") for each in vitals.large_ranges)
    skipped = tuple(replace(each, key="", reason="") for each in vitals.skipped_keys[:1])
    files = tuple(
        replace(each, reload_error=each.reload_error and "its log says why")
        for each in vitals.certificates
    )
    own = tuple(
        each for each in vitals.tight_limits if each.kind == "total" or (user and each.user == user)
    )
    vitals = replace(
        vitals, certificates=files, large_ranges=hidden, skipped_keys=skipped, tight_limits=own
    )
    shown = tuple(each for each in vitals.client_certificates if each.user == user)
    vitals = replace(vitals, client_certificates=shown)
    if vitals.backups is None or not vitals.backups.error:
        return vitals
    return replace(vitals, backups=replace(vitals.backups, error="its log says why"))


def fullest(quotas: Iterable[QuotaStatus]) -> tuple[QuotaUse, ...]:
    """Returns the `QUOTAS_MAX` quota limits that are closest to being reached."""
    limits = ((each, name) for each in quotas for name in RESOURCES if each.limits.get(name, 0) > 0)
    found = nlargest(
        QUOTAS_MAX, limits, lambda pair: pair[0].used[pair[1]] / pair[0].limits[pair[1]]
    )
    return tuple(
        QuotaUse(
            prefix=spell_key(each.prefix) if each.prefix else "",
            user=each.user,
            resource=name,
            used=each.used[name],
            limit=each.limits[name],
        )
        for each, name in found
    )
