"""Operations on an object, as recorded by their clients."""

from collections.abc import Iterable
from dataclasses import dataclass, replace


@dataclass(frozen=True, slots=True)
class Operation[InputT, OutputT]:
    """One call. It took effect at one moment between its start and its end.

    If it has no end (`returned_s` is None), its outcome is unknown: it takes effect at any time after its start, or
    never. Operations that certainly had no effect don't belong in a history.
    """

    client: str
    key: str
    """Operations on different keys are independent."""
    input: InputT
    output: OutputT | None
    """The result of the call. It is meaningless if `returned_s` is None."""
    called_s: float
    returned_s: float | None

    def __post_init__(self) -> None:
        if self.returned_s is not None and self.returned_s < self.called_s:
            raise ValueError(f"{self} returned before it was called")

    @property
    def known(self) -> bool:
        """Whether the outcome is known."""
        return self.returned_s is not None

    def forgotten(self) -> Operation[InputT, OutputT]:
        """Returns the same operation with an unknown outcome.

        Every order that explains the original also explains this one.
        """
        return replace(self, output=None, returned_s=None)


type History[InputT, OutputT] = list[Operation[InputT, OutputT]]


def split_by_key[InputT, OutputT](
    operations: Iterable[Operation[InputT, OutputT]],
) -> dict[str, History[InputT, OutputT]]:
    """Returns the history of each key.

    The whole history is linearizable if and only if the history of each key is (Herlihy and Wing 1990).
    """
    found: dict[str, History[InputT, OutputT]] = {}
    for operation in operations:
        found.setdefault(operation.key, []).append(operation)
    return found
