"""The fair-share rule, which applies to every limit: a user may hold at most four times the amount that is free.

So the first user can take 80 % of a limit, the next user 80 % of the rest, and so on. A user who holds little can
therefore still get more. Users who hold equal amounts can together use nearly the whole limit. No share has to be
configured, and nothing is reserved for idle users. Network switches share their buffers like this (Choudhury and Hahne
1998, "dynamic thresholds").
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from heapq import nlargest

from coordinator.errors import RequestError, Status
from coordinator.shares.quota_table import QuotaTable
from coordinator.shares.quotas import exceeded
from coordinator.shares.recent_refusals import RecentRefusals
from coordinator.state.accounts import Concerned
from coordinator.state.machine import StateMachine
from coordinator_common.diagnosis.facts import FULL_SHARE, TightLimit

FACTOR = 4
UNCONTESTED_SHARE = FACTOR / (FACTOR + 1)
"""While less than this fraction of a limit is used, the rule refuses no user."""
ANONYMOUS_SHARE = 0.05
"""The fraction of a limit that all callers without a login may hold together."""
SPARE_SHARE = 0.02

WATCHES = "watches"
SUBSCRIPTIONS = "subscriptions"
CONNECTIONS = "connections"
STREAMS = "streams"
SESSIONS = "sessions"
SPACE = "bytes of the state"
RESOURCES = (
    *(WATCHES, SUBSCRIPTIONS, CONNECTIONS, STREAMS, SESSIONS, SPACE, "sequence counters"),
    *("feature flags", "webhooks", "xDS targets", "open writes", "bytes of open writes"),
)
"""All resources that have fair shares."""
LARGEST_USERS_MAX = 10
"""How many users are reported as being close to one limit."""


def anonymous_max(limit: int) -> int:
    """Returns how much of a limit callers without a login may hold."""
    return max(int(limit * ANONYMOUS_SHARE), 1)


class Shares:
    """Applies the fair-share rule on one member. Without `state`, there are no users, and nothing is refused."""

    def __init__(self, state: StateMachine | None = None) -> None:
        self.state = state = state or StateMachine()
        self.quotas = QuotaTable(state)
        self.pools: list[Pool] = []
        self.refusals: Counter[str] = Counter()
        """The number of refusals for each resource."""
        self.recent_refusals = RecentRefusals()
        self.writes: Counter[str] = Counter()
        """How many commands each existing user has proposed through this member. The key "" stands for no user."""

    def count_write(self, user: str) -> None:
        """Adds one to a user's count in `writes`, unless the user does not exist."""
        if user in self.writes or not self._is_unknown(user):
            self.writes[user] += 1

    def accounts_changed(self, concerned: Concerned) -> None:
        """Forgets the users who were deleted."""
        for user in list(self.writes) if concerned.everybody else concerned.credentials:
            if self._is_unknown(user):
                self.writes.pop(user, None)

    def _is_unknown(self, user: str) -> bool:
        return bool(user) and self.state.accounts.user(user) is None

    @property
    def has_users(self) -> bool:
        """Whether authentication is on."""
        return self.state.accounts.enabled

    def is_anonymous(self, user: str) -> bool:
        """Returns whether authentication is on and a caller is not logged in as an existing user."""
        accounts = self.state.accounts
        return not accounts.rights(user).root and accounts.user(user) is None

    def competes(self, user: str) -> bool:
        """Returns whether the rule applies to a user.

        It applies if the user lacks the role root, and at least two users other than root exist.
        """
        accounts = self.state.accounts
        return accounts.shared and not accounts.rights(user).root

    def require(
        self,
        resource: str,
        limit: int,
        total: int,
        user: str,
        held: Callable[[], int],
        more: int = 1,
        *,
        counted: bool = True,
    ) -> None:
        """Raises RequestError if taking `more` units of a resource would exceed a user's fair share.

        The caller must check separately that the total stays within `limit`.

        `total` is the amount that all users hold together. `held` returns the amount that this user holds, and is only
        called if needed. Without `counted`, the caller passes the error to `count_refusal` if it does refuse.
        """
        if self.is_anonymous(user):
            if held() + more > anonymous_max(limit):
                raise self._refusal(
                    resource,
                    limit,
                    f"callers without a login hold their share of the {resource}: log in",
                    user,
                    counted,
                )
        elif total + more > UNCONTESTED_SHARE * limit and self.competes(user):
            before_last = more - 1
            if held() + before_last >= FACTOR * (limit - total - before_last):
                raise self._refusal(
                    resource,
                    limit,
                    f"the user {user!r} holds its fair share of the {resource}, of which all users together may have "
                    f"{limit}: use less, or ask an operator to raise the limit",
                    user,
                    counted,
                )

    def count_refusal(self, error: RequestError, user: str) -> None:
        """Counts an error for the metrics, if it is about a share or a quota."""
        if error.reason == "SHARE_EXCEEDED":
            kind = "share"
            self.refusals[error.details["resource"]] += 1
        elif error.reason == "QUOTA_EXCEEDED":
            kind = "user" if "user" in error.details else "prefix"
            self.quotas.refusals[kind, error.details["resource"]] += 1
        else:
            return
        prefix, resource = error.details.get("prefix", ""), error.details["resource"]
        self.recent_refusals.add(TightLimit(kind=kind, user=user, prefix=prefix, resource=resource))

    def _refusal(
        self, resource: str, limit: int, message: str, user: str, counted: bool
    ) -> RequestError:
        details = {"resource": resource, "limit": str(limit), "applied": "no"}
        error = RequestError(Status.RESOURCE_EXHAUSTED, "SHARE_EXCEEDED", message, details)
        if counted:
            self.count_refusal(error, user)
        return error

    def nearly_used(
        self,
        resource: str,
        limit: int,
        total: int,
        users: Iterable[str],
        held: Callable[[str], int],
    ) -> Iterator[TightLimit]:
        """Yields the largest fair shares of a resource that are nearly used up, and its limit if that is."""
        # The size of the state has a report of its own.
        if total >= FULL_SHARE * limit > 0 and resource != SPACE:
            yield TightLimit(kind="total", resource=resource, used=total, limit=limit)
        if total < FULL_SHARE * int(UNCONTESTED_SHARE * limit):
            return
        for user in nlargest(LARGEST_USERS_MAX, users, held):
            used = held(user)
            share = max(int(UNCONTESTED_SHARE * (limit - total + used)), 1)
            if self.competes(user) and not self.is_anonymous(user) and used >= FULL_SHARE * share:
                yield TightLimit(kind="share", user=user, resource=resource, used=used, limit=share)

    def pool(self, resource: str, limit: int) -> Pool:
        """Creates and registers a `Pool`, which tracks how much of a limited resource each user holds."""
        pool = Pool(self, resource, limit)
        self.pools.append(pool)
        return pool


class Pool:
    """Tracks how much each user holds of a limited resource on this member, such as watches or connections."""

    def __init__(self, shares: Shares, resource: str, limit: int) -> None:
        self._shares = shares
        self.resource = resource
        self.limit = limit
        self._uncontested = int(UNCONTESTED_SHARE * limit)
        self.total = 0
        self.held: dict[str, int] = {}

    @property
    def full(self) -> bool:
        """Whether the limit is reached."""
        return self.total >= self.limit

    def take(self, user: str, *, spares: int = 0) -> None:
        """Takes one unit for a user. Raises RequestError if that exceeds the user's share or quota.

        The caller must check separately that the total stays within the limit; see `full`. A unit that may be needed
        for a way out (`ways_out/rules.py`) may exceed the share by `spares` times `SPARE_SHARE` of the limit.
        """
        shares, held = self._shares, self.held.get(user, 0)
        quota = shares.quotas.users.get(user) if self.resource == WATCHES else None
        if quota is not None and quota.watches is not None and held >= quota.watches:
            error = exceeded("user", user, WATCHES, quota.watches)
            shares.count_refusal(error, user)
            raise error
        if not user or self.total >= self._uncontested:
            spare = int(SPARE_SHARE * self.limit) if user else 0
            # Near the limit, a user may exceed its share by only one `spare`, so that two users can't fill the pool.
            extra = spare * (spares if self.limit - self.total > spare // 2 else min(spares, 1))
            shares.require(
                self.resource, self.limit, self.total - extra, user, lambda: held - extra
            )
        self.held[user] = held + 1
        self.total += 1

    def take_uncontested(self, user: str, count: int) -> bool:
        """Takes several units if the pool is so empty that `take` would check no share; returns whether it has."""
        if not user or self.resource == WATCHES or self.total + count > self._uncontested:
            return False
        self.held[user] = self.held.get(user, 0) + count
        self.total += count
        return True

    def move(self, giver: str, taker: str) -> None:
        """Passes one unit to another user. Raises RequestError, and changes nothing, if that exceeds its share."""
        # The unit that moves counts as free while the taker's share is checked.
        self.total -= 1
        try:
            self.take(taker)
        finally:
            self.total += 1
        self.give_back(giver)

    def nearly_used(self) -> Iterator[TightLimit]:
        """Yields the limits on this resource that are nearly used up."""
        shares, held = self._shares, self.held
        yield from shares.nearly_used(self.resource, self.limit, self.total, held, held.__getitem__)
        if self.resource == WATCHES:
            near = {
                user: quota.watches
                for user, quota in shares.quotas.users.items()
                if quota.watches and held.get(user, 0) >= FULL_SHARE * quota.watches
            }
            for user in nlargest(LARGEST_USERS_MAX, near, held.__getitem__):
                yield TightLimit(
                    kind="user", user=user, resource=WATCHES, used=held[user], limit=near[user]
                )

    def give_back(self, user: str, count: int = 1) -> None:
        """Returns units that a user has taken."""
        self.total -= count
        if self.held[user] == count:
            del self.held[user]
        else:
            self.held[user] -= count
