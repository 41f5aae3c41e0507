"""The bounds of each search of the model."""

from typing import NamedTuple

ALL = (0, 1, 2, 3, 4)
EXACT, INEXACT, BOTH = 1, 2, 3


class Bounds(NamedTuple):
    """The model has each field as a macro in upper case. Members are numbered from 0, beginning with the voters."""

    voters: int
    terms: int
    learners: int = 0
    spares: int = 0
    """The number of nodes that are no members at first, but can be added."""
    writes: int = 0
    """The number of entries besides no-ops and changes of the members. The properties cover all kinds of entries."""
    changes: int = 0
    losses: int = 0
    records: int = BOTH
    """The kinds of records of the journal's end that a member may find after a loss."""
    candidates: tuple[int, ...] = ALL
    """The members that may campaign after the first campaign, which is that of member 0."""
    changed: tuple[int, ...] = ALL
    """The members that may be added, promoted or removed."""
    damaged: tuple[int, ...] = ALL
    """The members that may lose the end of their journals."""
    settled: bool = False
    """Whether the search begins when all members have the committed no-op of term 1."""
    restarts: bool = False
    """Whether a restart without a loss is a step of its own."""
    sole_voter: bool = False
    """Whether the voters may shrink to one."""
    full_state: bool = False
    """Whether to disable `forget_needless_state`, which can cause false counterexamples to changed rules."""

    def describe(self) -> str:
        """Returns the bounds that differ from the defaults, in the words of the design page."""
        parts = []
        for name, value in self._asdict().items():
            if value == self._field_defaults.get(name):
                continue
            if value is True:
                parts.append(name.replace("_", " "))
            elif name == "records":
                parts.append("exact records" if value == EXACT else "inexact records")
            elif isinstance(value, tuple):
                parts.append(f"{name}: {' and '.join(f'm{member}' for member in value)}")
            else:
                parts.append(f"{name}: {value}")
        return "; ".join(parts)


SEARCHES = {
    "restarts": Bounds(3, terms=2, writes=1, restarts=True),
    "three terms": Bounds(3, terms=3, writes=1),
    "learner": Bounds(3, terms=2, learners=1, changes=2, settled=True, changed=(2, 3)),
    "four voters": Bounds(4, terms=3, changes=1, settled=True, changed=(1,), candidates=(1, 2)),
    "rival removals": Bounds(
        4, terms=3, changes=2, settled=True, candidates=(0, 1), changed=(0, 1)
    ),
    "loss": Bounds(3, terms=2, losses=1),
    "loss in three terms": Bounds(3, terms=3, writes=1, losses=1, settled=True, damaged=(1,)),
    "loss of a leader": Bounds(3, terms=2, writes=2, losses=1, settled=True, damaged=(0,)),
    "two losses": Bounds(3, terms=2, writes=1, losses=2, settled=True, damaged=(0, 1)),
    "pair": Bounds(2, terms=3, losses=2, restarts=True),
    "growing pair": Bounds(2, terms=2, spares=1, changes=2, losses=1, settled=True),
    "growing pair in three terms": Bounds(
        2, terms=3, spares=1, changes=2, losses=1, settled=True, damaged=(1,)
    ),
    "growing to four": Bounds(
        3, terms=2, learners=1, changes=1, losses=1, settled=True, changed=(3,)
    ),
    "shrinking to three": Bounds(
        4, terms=2, changes=1, losses=1, settled=True, changed=(3,), damaged=(1,)
    ),
    "shrinking to two": Bounds(3, terms=3, changes=1, losses=1, settled=True, changed=(2,)),
    "shrinking to one": Bounds(
        2, terms=3, writes=1, changes=1, losses=1, settled=True, sole_voter=True
    ),
    "from three to one": Bounds(
        3, terms=2, changes=2, losses=1, settled=True, changed=(1, 2), damaged=(0,), sole_voter=True
    ),
    "five voters": Bounds(
        5,
        terms=2,
        writes=1,
        losses=1,
        records=INEXACT,
        settled=True,
        damaged=(1,),
        candidates=(2, 3),
    ),
}
