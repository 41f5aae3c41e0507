"""Tests the steps of a data transfer, with two dictionaries as source and target."""

import threading
from pathlib import Path

import pytest

from coordinator.tools.migration import consul_instances, consul_keys, etcd, report, znodes
from coordinator.tools.migration.systems import (
    Action,
    Interrupted,
    Refused,
    Space,
    Step,
    StoreError,
    Survey,
    View,
    action_for,
    groups_of,
    write_in_groups,
)
from coordinator.tools.migration.transfer import Options, Transfer
from coordinator.tools.migration.znode_export import Exporter
from tests.unit.tools.migration.conftest import Lines


class Dictionaries:
    """The target refuses numbers above 99, and stores the others without their sign."""

    source, target, things, blind_spots, revision = "old", "new", "keys", "nothing", 0

    def __init__(self, old: dict, new: dict, omissions=(), room=None) -> None:
        self.old, self.new, self.omissions, self.room = old, new, list(omissions), room
        self.interruptions = 0

    def survey(self, advance) -> Survey:
        steps = [Step("key", k, Action.DELETE, k) for k in self.new if k not in self.old]
        for key, value in self.old.items():
            action = action_for(exists=key in self.new, equal=self.new.get(key) == abs(value))
            steps.append(Step("key", key, action, None if action is Action.KEEP else key))
            steps[-1].hashes = abs(value), self.new.get(key)
        return Survey(steps, len(self.new), self.omissions)

    def space(self):
        return self.room

    def write(self, steps, *, trial):
        def write(group) -> None:
            if (most := max(self.old.get(step.label, 0) for step in group)) > 99:
                raise Refused("new refuses it", {"number_max": most})
            for step in () if trial else group:
                self.new.pop(step.label, None)
                if self.interruptions:
                    self.interruptions -= 1
                    raise Interrupted("the connection to new was lost")
                if step.action is not Action.DELETE:
                    self.new[step.label] = abs(self.old[step.label])

        return write_in_groups([steps], write)

    def views(self):
        for key in sorted(self.old | self.new):
            both = ({"n": each[key]} if key in each else None for each in (self.old, self.new))
            yield View(f"key {key}", *both)


def run(systems, answer=False, **options) -> tuple[bool, list[str]]:
    told = Lines(answer)
    return Transfer(systems, Options(once=True, **options), told).run(), told.lines


def many(count: int, start: str = "k") -> dict[str, int]:
    return {f"{start}{number}": 1 for number in range(count)}


def test_a_dry_run_tells_everything_and_changes_nothing() -> None:
    both = Dictionaries(
        {"a": 1, "b": 2, "c": 3, "d": 500, "e": 100}, new := {"b": 1, "c": 3, "x": 1}
    )
    assert run(both, dry_run=True) == (
        False,
        [
            "would copy key a",
            "would change key b",
            "would delete key x",
            "would leave out key d: new refuses it; it needs number_max = 500",
            "would leave out key e: new refuses it; it needs number_max = 100",
            "neither copied nor compared: nothing",
            "the setting number_max of new is too small: it must be at least 500",
            "would not begin: new has 3 keys there already; --overwrite replaces them",
            "dry run: would copy 1, change 1, keep 1, delete 1, and leave out 2 keys",
        ],
    )
    assert new == {"b": 1, "c": 3, "x": 1}
    assert run(Dictionaries({"a": 1}, {}), dry_run=True)[0]


def test_an_item_that_is_refused_is_named_and_the_rest_goes_on() -> None:
    complete, lines = run(both := Dictionaries({"a": 1, "b": 100, "c": 3}, {}))
    assert not complete and both.new == {"a": 1, "c": 3}
    assert lines[0].startswith("left out key b: new refuses it")
    assert lines[-1] == "copied 2 keys; compared 3: 1 left out"


def test_the_comparison_finds_what_the_copy_loses() -> None:
    complete, lines = run(Dictionaries({"a": -1}, {}))
    assert not complete and lines[0] == "key a differs in n (1 instead of -1)"


def test_nothing_is_deleted_unless_everything_can_be_read() -> None:
    both = Dictionaries({"a": 1}, {"x": 1}, ["old hides things"])
    complete, lines = run(both, overwrite=True, allow_deletions=9)
    assert not complete and both.new == {"a": 1, "x": 1} and "not seen: old hides things" in lines
    assert not run(Dictionaries({}, {}, ["old hides things"]))[0]


@pytest.mark.parametrize(
    ("staying", "added", "going", "mass"),
    [
        (0, 0, 1, True),
        (0, 1, 10, False),
        (5, 99, 11, True),
        (50, 0, 50, False),
        (900, 0, 101, True),
    ],
)
def test_a_mass_deletion_needs_a_confirmation(staying, added, going, mass) -> None:
    def systems() -> Dictionaries:
        return Dictionaries(many(staying) | many(added, "a"), many(staying) | many(going, "x"))

    if mass:
        with pytest.raises(StoreError, match=f"--allow-deletions {going}. Nothing was changed"):
            run(both := systems(), overwrite=True, allow_deletions=going - 1)
        assert both.new == systems().new
    assert run(systems(), overwrite=True, allow_deletions=going * mass)[0]
    assert run(systems(), answer=mass, overwrite=True)[0]


def test_a_source_that_goes_empty_while_it_is_followed_does_not_empty_the_target() -> None:
    both, stop = Dictionaries(many(3), {}), threading.Event()

    def changes() -> Survey:
        both.old.clear()
        stop.set()
        return both.survey(None)

    both.changes = changes
    assert not Transfer(both, Options(), Lines()).run(lambda: stop) and both.new == many(3)


def follow(both: Dictionaries, *rounds, **options) -> tuple[bool, list[str]]:
    """Each round is a function that changes the sides."""
    left, stop, told = list(rounds), threading.Event(), Lines()

    def changes() -> Survey:
        left.pop(0)()
        if not left:
            stop.set()
        return both.survey(None)

    both.changes = changes
    return Transfer(both, Options(**options), told).run(lambda: stop), told.lines


def test_without_overwrite_only_its_own_copies_are_deleted() -> None:
    both = Dictionaries({"a": 1, "b": 1, "c": 1}, {})
    complete, lines = follow(
        both,
        lambda: both.new.update(x=1),
        lambda: both.old.pop("a"),
        lambda: both.new.update(a=7),
    )
    assert complete and both.new == {"a": 7, "b": 1, "c": 1, "x": 1}
    assert lines[:2] == [
        "deleted key a",
        "note: others have written 2 keys, which stay: key a, key x",
    ]
    assert lines[-1].endswith("deleted 1; compared 2: no differences")


def test_without_overwrite_a_key_of_someone_else_is_not_replaced() -> None:
    both = Dictionaries({"a": 1}, {})
    complete, lines = follow(both, lambda: both.new.update(x=1), lambda: both.old.update(x=2))
    assert not complete and both.new == {"a": 1, "x": 1}
    assert lines[0].startswith("left out key x: someone else has written it")


def test_with_overwrite_each_deletion_is_named() -> None:
    both = Dictionaries({"a": 1}, {"x": 1})
    complete, lines = follow(both, lambda: both.new.update(y=1), overwrite=True)
    assert complete and lines[:2] == ["deleted key x", "deleted key y"]


def test_a_copy_does_not_begin_without_room() -> None:
    with pytest.raises(StoreError, match=r"state_size_bytes_max of new .* at least 612"):
        run(Dictionaries(many(2), {}, room=Space(100, 600)))


def test_an_interrupted_copy_goes_on_but_not_for_ever() -> None:
    both = Dictionaries(many(3), {})
    both.interruptions = 2
    assert run(both)[0]
    both.new, both.interruptions = {}, 99
    with pytest.raises(Interrupted):
        run(both)


def test_long_work_shows_its_progress(monkeypatch) -> None:
    monkeypatch.setattr(report, "PROGRESS_S", 0.001)
    told, shown = report.Report(), threading.Event()
    told.status = lambda line: line == "copying: 2 of 5" and shown.set()
    with told.progress("copying", 5) as advance:
        advance(2)
        assert shown.wait(60)


def test_groups_are_small_and_have_no_item_twice() -> None:
    steps = [Step("key", label, Action.COPY) for label in ("a", "b", "c", "d", "d", "long", "e")]
    groups = groups_of(steps, lambda step: len(step.label), 3, 4)
    assert ["".join(step.label for step in each) for each in groups] == [
        "abc",
        "d",
        "d",
        "long",
        "e",
    ]


def test_the_design_lists_all_fields_that_are_not_compared() -> None:
    page = (Path(__file__).parents[4] / "coordinator/tools/migration/DESIGN.md").read_text()
    names = [*consul_instances.NOT_COMPARED_IN_CHECKS, *Exporter.lost]
    names += (
        n for each in (etcd, znodes, consul_keys, consul_instances) for n in each.NOT_COMPARED
    )
    assert [name for name in names if f"`{name}`" not in page] == []


def test_keys_that_others_write_during_an_interruption_stay() -> None:
    systems = Dictionaries({"a": 1, "b": 1, "c": 1}, {})
    write = systems.write

    def interrupted(steps, *, trial):
        systems.write = write
        systems.new.update(a=1, b=7)
        raise Interrupted("the connection to new was lost")

    systems.write = interrupted
    complete, lines = run(systems)
    assert not complete and lines[0].startswith("left out key b: someone else has written it")
    assert systems.new == {"a": 1, "b": 7, "c": 1}


@pytest.mark.parametrize("overwrite", [False, True])
def test_later_edits_of_copies_stay_unless_they_are_to_be_overwritten(overwrite) -> None:
    both = Dictionaries({"a": 1, "b": 1, "c": 1}, {})
    edits = lambda: both.new.update(a=0), lambda: both.new.pop("b")
    complete, lines = follow(both, *edits, lambda: both.old.update(a=2, c=2), overwrite=overwrite)
    assert (complete, both.new) == (overwrite, both.old if overwrite else {"a": 0, "c": 2})
    assert overwrite or lines[0].startswith("left out key a: someone has changed or deleted")


def test_an_edited_copy_is_followed_again_once_both_sides_agree() -> None:
    both = Dictionaries({"a": 1}, {})
    edits = lambda: both.new.update(a=2), lambda: both.old.update(a=2)
    assert follow(both, *edits, lambda: both.old.update(a=3))[0] and both.new == {"a": 3}
