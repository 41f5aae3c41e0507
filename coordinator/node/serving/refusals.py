"""Builds the error for a missing permission. The error names the grant that would allow the call."""

from itertools import takewhile

from coordinator.errors import RequestError, permission_denied
from coordinator.state.accounts import Need
from coordinator.state.model import Access
from coordinator.state.view import prefix_end
from coordinator_common.purposes import READ, READ_WRITE, WRITE, Keys, grant_for, missing_right


def lacking(need: Need, *, has_other: bool = False) -> RequestError:
    """Returns the error for a user who lacks the access that `need` describes.

    `has_other` means that the user already has the other kind of access (read or write) to these keys. The error then
    suggests granting both kinds, because a grant of only the missing kind might replace the existing grant.
    """
    low, high = need.low, need.high
    if high == low + b"\0":
        keys = Keys(low, False)
    else:
        # Suggest a grant for the longest prefix that all keys of the range share.
        pairs = zip(low, high or b"", strict=False)
        shared = bytes(each for each, _ in takewhile(lambda pair: pair[0] == pair[1], pairs))
        longer = low[: len(shared) + 1]
        keys = Keys(longer if high is not None and high == prefix_end(longer) else shared, True)
    access = READ_WRITE if has_other else WRITE if need.access is Access.WRITE else READ
    # With these details, a client that is about to use many keys can suggest one grant for their folder.
    details = {}
    if not keys.prefix and grant_for(access, keys):
        details = {"right": str(need), "access": access, "key": keys.key.decode()}
    return permission_denied(missing_right(str(need), access, keys), **details)
