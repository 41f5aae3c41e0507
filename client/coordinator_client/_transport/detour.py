"""Leads one call, watch or subscription past the nodes that have no room for it. Does no input or output."""

from collections.abc import Iterable

from coordinator_client._transport.failures import Failure
from coordinator_common.refusals import Kind


class Detour:
    """A round over the endpoints, which begins when a node refuses because of a limit of its own.

    Each watch makes its own round, because a client's watches may only fit if they are spread over several nodes.
    """

    refusal: Failure | None = None
    """The last refusal of this round; None if no round has begun."""
    endpoint: str | None = None
    """The endpoint to try next; None if no round has begun, or if it has tried all endpoints."""
    _tried: tuple[str, ...] = ()
    _gives_up_s: float | None = None

    def note(self, endpoint: str, failure: Failure | None, endpoints: Iterable[str]) -> None:
        """Records a failed attempt. During a round, a node that fails for any other reason counts as tried, too."""
        if failure is not None and failure.kind is Kind.NODE:
            self.refusal = failure
        if self.refusal is not None:
            self._tried += (endpoint,)
            self.endpoint = next((each for each in endpoints if each not in self._tried), None)

    @property
    def dead_end(self) -> Failure | None:
        """The refusal to report, once the round has tried all endpoints; None until then."""
        return None if self.endpoint else self.refusal

    def start_over(self, now_s: float, patience_s: float) -> bool:
        """Ends the round. Returns whether less than `patience_s` has passed since the end of the first round."""
        self.refusal, self._tried = None, ()
        if self._gives_up_s is None:
            self._gives_up_s = now_s + patience_s
        return now_s < self._gives_up_s
