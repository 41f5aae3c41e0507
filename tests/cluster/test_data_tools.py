"""Runs the tools that move, restore and delete data in random order, while other clients write.

The tools are also paused or killed halfway. After each run of a tool, only the keys that it was asked to change have
changed, no secret can be read, and exit code 0 means that the tool has finished its work. Set `SEED` to repeat a run.
"""

import base64
import itertools
import json
import os
import random
import re
import signal
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import pytest

from tests.cluster.interfaces import BUSY, WAIT_S, Content, Interfaces, Seen, View
from tests.cluster.stoppable import Stoppable

ROOTS = ("/app/", "/zk/", "/consul/")
FOLDERS = ("t", "t/a", "t0", "u")
"""`t/a` is nested in `t`, and the name `t0` begins with `t`."""
TOOLS = ("export", "import_", "cp", "mv", "diff", "edit", "delete", "undo", "du")


def below(view: View, prefix: str) -> dict[str, Content]:
    """Returns the content that a copy of a prefix should have, indexed by each key without the prefix."""
    return {
        key.removeprefix(prefix): seen.content
        for key, seen in view.items()
        if key.startswith(prefix) and not seen.session
    }


def changed(old: View, new: View) -> set[str]:
    return {key for key in old.keys() | new.keys() if old.get(key) != new.get(key)}


def allows_no_more(acl: tuple, other: tuple) -> bool:
    """Returns whether `other` allows all that `acl` does. An empty tuple stands for the open ACL."""
    return not other or (bool(acl) and all(each in other for each in acl))


def exists(key: str, view: View) -> bool:
    """Returns whether a key or its znode exists. A znode with children keeps its ACL when its key is deleted."""
    return key in view or any(each.startswith(f"{key}/") for each in view)


def is_copy(copy: Content | None, original: Content, *, replaced: bool = False) -> bool:
    """Returns whether `copy` matches `original`. A key that was replaced may keep a stricter ACL."""
    return (
        copy is not None
        and copy.value == original.value
        and (copy.flags == original.flags or None in (copy.flags, original.flags))
        and (copy.acl == original.acl or (replaced and allows_no_more(copy.acl, original.acl)))
    )


@dataclass
class Run:
    """One run of a tool."""

    before: View
    resumed: View
    """The view at the time when the tool resumed after a pause. Without a pause, it equals `before`."""
    others: set[str] = field(default_factory=set)
    """The keys that others changed during the pause."""
    after: View = field(default_factory=dict)
    code: int = 0
    output: str = ""


@dataclass
class Task:
    """A command, and what to expect of it."""

    words: list[str]
    places: list[str]
    """The prefixes in which others write meanwhile."""
    is_done: Callable[[Run], bool]
    may_change: Callable[[Run, str, View, View], bool] = lambda run, key, old, new: False
    """Returns whether the tool is allowed to make the change that a key shows between two views."""
    env: dict[str, str] = field(default_factory=dict)


class Operator:
    """Chooses tasks, disturbs them, and checks the results."""

    def __init__(self, cluster, interfaces: Interfaces, chance: random.Random, folder) -> None:
        self.cluster, self.interfaces, self.chance, self.folder = (
            cluster,
            interfaces,
            chance,
            folder,
        )
        self.exports: list[tuple[str, str, dict[str, Content]]] = []
        self.revisions: list[list[int]] = []
        self.compacted = 0
        self.versions: dict[tuple[str, int], Seen] = {}
        self.outcomes = Counter()
        self.view: View = {}

    def look(self) -> View:
        self.view = view = self.interfaces.view()
        self.versions |= {(key, seen.revision): seen for key, seen in view.items()}
        assert self.interfaces.leaks(view) == []
        return view

    def start(self, words: list, env: dict[str, str] | None = None, calls: int = 0) -> Stoppable:
        print("coordctl", *words)
        shared = ["--endpoints", ",".join(self.cluster.endpoints), "--timeout", str(WAIT_S)]
        return Stoppable([*shared, *map(str, words)], env or {}, self.folder / "log", calls)

    def succeed(self, *words: object) -> str:
        code, output = self.start(list(words)).finish()
        assert code == 0, output
        return output

    def perform(self, task: Task, *, disturbed: bool) -> Run:
        chance = self.chance
        run = Run(self.view, self.view)
        process = self.start(task.words, task.env, chance.choice((1, 2, 3, 5, 7)) * disturbed)
        ending = None
        if process.stands_still():
            paused = self.look()
            self.check_changes(task, run, run.before, paused)
            self.disturb(task.places)
            run.resumed = self.look()
            run.others = changed(paused, run.resumed)
            ending = chance.choice((None, None, None, signal.SIGKILL, signal.SIGINT))
            print(f"  paused while others changed {sorted(run.others)}; then {ending!r}")
            self.outcomes["paused" if ending is None else "ended"] += 1
        run.code, run.output = process.finish(ending)
        print(f"  exit code {run.code}: {run.output}")
        assert "Traceback" not in run.output and run.code in (0, 1, 2, 3, 130, -signal.SIGKILL)
        run.after = self.look()
        self.check_changes(task, run, run.resumed, run.after)
        if run.code == 0:
            assert task.is_done(run)
            self.outcomes[task.words[0]] += 1
        written = {
            run.after[key].revision for key in changed(run.resumed, run.after) & run.after.keys()
        }
        self.revisions += [[max(written)]] if written else []
        if hint := re.search(r"coordctl undo ([\d ]+)", run.output):
            self.revisions.append([int(each) for each in hint[1].split()])
        return run

    def check_changes(self, task: Task, run: Run, old: View, new: View) -> None:
        for key in changed(old, new):
            assert task.may_change(run, key, old, new), (key, old.get(key), new.get(key))
            if key in old and key in new and task.words[0] != "undo":
                assert allows_no_more(new[key].content.acl, old[key].content.acl), f"ACL of {key}"

    def disturb(self, places: list[str]) -> None:
        chance, client = self.chance, self.interfaces.client
        for place in places:
            keys = sorted(key for key in self.view if key.startswith(place))
            if place.endswith("/") and chance.random() < 0.5:
                self.interfaces.put(place + chance.choice(("0-new", "zz-new")))
            if keys and chance.random() < 0.5:
                self.interfaces.put(chance.choice(keys))
            if keys and chance.random() < 0.3:
                client.delete(chance.choice(keys))
        if chance.random() < 0.2:
            self.interfaces.end_session()
        if chance.random() < 0.15:
            print("  compacted")
            self.compacted = client.put(f"{BUSY}compacted").revision
            client.compact(self.compacted)

    # --- tasks ----------------------------------------------------------------------------------

    def source(self) -> str:
        """Returns a prefix that has keys."""
        prefix = f"{self.chance.choice((*ROOTS, '/zk/'))}{self.chance.choice(FOLDERS)}/"
        if len(below(self.view, prefix)) < 6:
            self.interfaces.fill(prefix)
            self.look()
        return prefix

    def target(self, source: str) -> str:
        root = source[: source.index("/", 1) + 1]
        name = self.chance.choice((*FOLDERS, *(f"new{self.chance.randrange(99)}",) * 4))
        return f"{root if self.chance.random() < 0.85 else self.chance.choice(ROOTS)}{name}/"

    def flags(self, *names: str) -> list[str]:
        return [name for name in names if self.chance.random() < 0.4]

    def export(self) -> Task:
        prefix, file = self.source(), self.folder / f"{self.chance.getrandbits(64)}.jsonl"

        def is_done(run: Run) -> bool:
            lines = [json.loads(line) for line in file.read_text().splitlines()]
            values = {
                line["key"].removeprefix(prefix): (
                    line["value"].encode()
                    if "value" in line
                    else base64.b64decode(line["value_base64"])
                )
                for line in lines
                if "key" in line
            }
            for content in (below(run.before, prefix), below(run.resumed, prefix)):
                if values == {name: each.value for name, each in content.items()}:
                    self.exports.append((str(file), prefix, content))
                    return True
            return False

        return Task(["export", prefix, str(file)], [prefix], is_done)

    def copying(self, words: list[str], to: str, sources: Callable[[Run], list[dict]]) -> Task:
        """Returns a task that copies keys. `sources` returns the contents that the tool may have read."""
        overwrites = words[0] == "import" or "--overwrite" in words

        def may_change(run: Run, key: str, old: View, new: View) -> bool:
            name = key.removeprefix(to)
            if name == key or (key in old and old[key].session):
                return False
            if key not in new:
                return "--delete" in words and any(name not in each for each in sources(run))
            values = [each[name].value for each in sources(run) if name in each]
            return new[key].content.value in values and (overwrites or key not in old)

        def is_left_out(run: Run, name: str) -> bool:
            """`cp` does not copy a key of a session. The source has that key, so `--delete` spares its namesake."""
            key = words[1] + name
            return words[0] == "cp" and any(
                key in view and view[key].session for view in (run.before, run.resumed)
            )

        def is_done(run: Run) -> bool:
            def has(source: dict[str, Content]) -> bool:
                extra = below(run.after, to).keys() - source.keys() if "--delete" in words else ()
                return all(
                    to + name in run.others or is_left_out(run, name) for name in extra
                ) and all(
                    (key := to + name) in run.others
                    or is_copy(
                        below(run.after, to).get(name), each, replaced=exists(key, run.before)
                    )
                    for name, each in source.items()
                )

            return any(map(has, sources(run)))

        return Task(words, [to], is_done, may_change)

    def import_(self) -> Task:
        if not self.exports:
            return self.export()
        file, prefix, content = self.chance.choice(self.exports)
        to = self.chance.choice((prefix, self.target(prefix)))
        words = ["import", file, "--prefix", prefix, "--to", to, *self.flags("--delete")]
        return self.copying(words, to, lambda run: [content])

    def cp(self) -> Task:
        old = self.source()
        new = self.target(old)
        words = ["cp", old, new, *self.flags("--overwrite", "--delete")]
        task = self.copying(
            words, new, lambda run: [below(v, old) for v in (run.before, run.resumed)]
        )
        task.places.append(old)
        return task

    def mv(self) -> Task:
        source = self.source()
        to = self.target(source)
        words = ["mv", source, to, *self.flags("--overwrite")]

        def may_change(run: Run, key: str, old: View, new: View) -> bool:
            if key.startswith(source):
                copy = to + key.removeprefix(source)
                return (
                    key not in new
                    and copy in new
                    and is_copy(new[copy].content, old[key].content, replaced=exists(copy, old))
                    and new[copy].session == old[key].session
                )
            original = source + key.removeprefix(to)
            moved = key.startswith(to) and original in old and original not in new
            return moved and (key not in old or "--overwrite" in words)

        def is_done(run: Run) -> bool:
            return {key for key in run.after if key.startswith(source)} <= run.others

        return Task(words, [source, to], is_done, may_change)

    def diff(self) -> Task:
        one = self.source()
        other = self.target(one)
        if self.chance.random() < 0.7:
            self.start(["cp", one, other, "--overwrite", "--delete"]).finish()
            self.look()

        def is_done(run: Run) -> bool:
            views = itertools.product((run.before, run.resumed), repeat=2)
            sides = ((below(a, one), below(b, other)) for a, b in views)
            return any(
                a.keys() == b.keys() and all(is_copy(a[k], b[k]) for k in a) for a, b in sides
            )

        return Task(["diff", one, other], [one, other], is_done)

    def edit(self) -> Task:
        prefix = self.source()
        edited = self.chance.choice(sorted(key for key in self.view if key.startswith(prefix)))

        def may_change(run: Run, key: str, old: View, new: View) -> bool:
            was = run.before.get(key)
            return (
                key == edited
                and old.get(key) == was
                and new[key].content == was.content._replace(value=was.content.value + b"!")
                and new[key].session == was.session
            )

        def is_done(run: Run) -> bool:
            return edited in run.others or run.after[edited] != run.before[edited]

        env = {"VISUAL": 'f() { printf ! >>"$1"; }; f', "TMPDIR": str(self.folder)}
        return Task(["edit", edited], [edited], is_done, may_change, env)

    def delete(self) -> Task:
        prefix = self.source()
        return Task(
            ["del", prefix, "--prefix", *self.flags("--in-parts")],
            [prefix],
            lambda run: {key for key in run.after if key.startswith(prefix)} <= run.others,
            lambda run, key, old, new: key.startswith(prefix) and key not in new,
        )

    def undo(self) -> Task:
        self.revisions = [each for each in self.revisions if each[0] > self.compacted]
        if not self.revisions:
            return self.delete()
        revisions, client = self.chance.choice(self.revisions[-2:]), self.interfaces.client
        # For each key, `earlier` has its version before the revision, and `left` has its revision afterwards.
        earlier, left = {}, {}
        for revision in revisions:
            old, new = (
                {kv.name: kv.mod_revision for kv in self.interfaces.keys(each)}
                for each in (revision - 1, revision)
            )
            for key in changed(old, new):
                earlier[key] = self.versions[key, old[key]] if key in old else None
                left[key] = new.get(key)

        def is_back(key: str, view: View) -> bool:
            now, was = view.get(key), earlier[key]
            return (now and (now.content, now.session)) == (was and (was.content, was.session))

        def may_change(run: Run, key: str, old: View, new: View) -> bool:
            untouched = key in left and left[key] == (old[key].revision if key in old else None)
            return untouched and is_back(key, new)

        def is_done(run: Run) -> bool:
            ended = {seen.session for seen in earlier.values() if seen} - {0}
            ended -= {each.id for each in client.sessions()}
            return all(
                key in run.others or is_back(key, run.after) or (was and was.session in ended)
                for key, was in earlier.items()
            )

        places = sorted({key[: key.rindex("/") + 1] for key in left if "/vault/" not in key})[:2]
        return Task(["undo", *map(str, revisions)], places, is_done, may_change)

    def du(self) -> Task:
        prefix = self.source()

        def is_done(run: Run) -> bool:
            count = sum(key.startswith(prefix) for key in run.before)
            return json.loads(run.output)["total"]["keys"] == count

        return Task(["du", prefix, "-o", "json"], [prefix], is_done)


@pytest.fixture
def operator(front_only, cluster, tmp_path) -> Iterator[Operator]:
    seed = int(os.environ.get("SEED") or random.randrange(10**6))
    print(f"SEED={seed}")
    chance, over = random.Random(seed), threading.Event()
    with Interfaces(cluster, chance) as interfaces, ThreadPoolExecutor(1) as pool:

        def keep_writing() -> dict[str, int]:
            written = {}
            while not over.wait(0.1):
                key = f"{BUSY}n/{min(len(written), 200)}"
                written[key] = interfaces.client.put(key).revision
            return written

        writer = pool.submit(keep_writing)
        try:
            yield Operator(cluster, interfaces, chance, tmp_path)
        finally:
            over.set()
        written = writer.result()
        found = interfaces.client.range(f"{BUSY}n/", prefix=True).kvs
        assert {kv.name: kv.mod_revision for kv in found} == written


@pytest.mark.parametrize(
    "rounds",
    [
        pytest.param(3, marks=pytest.mark.ci, id="short"),
        pytest.param(20, marks=[pytest.mark.full, pytest.mark.timeout(900)], id="long"),
    ],
)
def test_tools_in_random_order(operator: Operator, rounds: int) -> None:
    chance = operator.chance
    operator.interfaces.register()
    for root in ROOTS:
        for name in ("t", "t-", "t0", "t0/x"):
            operator.interfaces.put(root + name)
        operator.interfaces.fill(f"{root}t/")
    operator.look()
    for _ in range(rounds):
        for tool in chance.sample(TOOLS, len(TOOLS)):
            task = getattr(operator, tool)()
            run = operator.perform(task, disturbed=chance.random() < 0.7)
            if run.code in (130, -signal.SIGKILL):
                operator.perform(task, disturbed=False)
    print(operator.outcomes)
    assert len(operator.outcomes) >= (5 if rounds < 10 else len(TOOLS) + 2), "too much was refused"


@pytest.mark.ci
def test_a_round_trip_looks_the_same_to_the_clients_of_zookeeper_and_consul(operator) -> None:
    interfaces, file = operator.interfaces, operator.folder / "export"

    def seen_by_clients() -> dict:
        found = {
            key: (each["Value"], each["Flags"], each["LockIndex"])
            for key, each in interfaces.consul_entries().items()
        }
        for key, (acl, stat) in interfaces.znodes().items():
            if key.startswith("/zk/t/"):
                # A parent that has no key gets its times from its children.
                times = (stat.ctime, stat.mtime, stat.version, stat.aversion)
                has_key = interfaces.client.get(key) is not None
                data = interfaces.owner.get(key.removeprefix("/zk"))[0]
                found[key] = data, acl, stat.numChildren, has_key and times
        return found

    def export_and_import(prefix: str) -> None:
        operator.succeed("export", prefix, file)
        operator.succeed("del", prefix, "--prefix")
        operator.succeed("import", file)
        operator.succeed("diff", prefix, "--from-file", file)

    def move_and_back(prefix: str) -> None:
        elsewhere = prefix.replace("/t/", "/u/")
        operator.succeed("mv", prefix, elsewhere)
        operator.succeed("mv", elsewhere, prefix)

    def delete_and_undo(prefix: str, *options: str) -> None:
        output = operator.succeed("del", prefix, "--prefix", *options)
        operator.succeed(*re.search(r"coordctl (undo [\d ]+)", output)[1].split())

    prefixes = ("/zk/t/", "/consul/t/")
    for prefix in prefixes:
        interfaces.fill(prefix, sessions=False)
    for trip in (
        export_and_import,
        move_and_back,
        delete_and_undo,
        lambda prefix: delete_and_undo(prefix, "--in-parts"),
    ):
        taken = interfaces.owner.create("/t/vault/hidden-", sequence=True)
        interfaces.owner.delete(taken)
        before = seen_by_clients()
        for prefix in prefixes:
            trip(prefix)
        assert seen_by_clients() == before
        assert interfaces.owner.create("/t/vault/hidden-", sequence=True) > taken
