"""No test is left out of `make test-all`, and `.ci/run` takes no skip or failure for a pass."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.parts import ci, history
from tests.parts.commands import ROOT, Command, Result, run
from tests.parts.selection import LONG
from tests.parts.table import BY_FOLDER, PARTS, within

PLUGINS = ("-p", "tests.parts.skips", "-p", "tests.parts.selection")


@pytest.fixture(autouse=True)
def own_environment(monkeypatch):
    monkeypatch.setattr(os, "environ", {**os.environ, "SEED": "1"})


@pytest.mark.ci
def test_every_file_belongs_to_a_part():
    paths = [path for part in BY_FOLDER for path in part.paths]
    assert len(set(paths)) == len(paths)
    files = [str(file.relative_to(ROOT)) for file in (ROOT / "tests").rglob("*.py")]
    tests = [file for file in files if re.search(r"/test_[^/]*$|_test\.py$", file)]
    homeless = [file for file in tests if not within(file, paths)]
    assert not homeless, "add their folder to BY_FOLDER in tests/parts/table.py"


def test_the_parts_name_tests_that_exist():
    commands = [part.command() for part in PARTS.values()]
    commands += [command for part in ci.plan("").values() for command in part]
    for name in (
        *LONG,
        *ci.WITH_LOWEST,
        *(w for c in commands for w in c.words if w.startswith("tests/")),
    ):
        path, _, function = name.partition("[")[0].partition("::")
        assert (ROOT / path).exists(), name
        assert not function or f"def {function}(" in (ROOT / path).read_text(), name


@pytest.mark.ci
def test_commits_choose_every_slice():
    run_whole = ("quick", "ci", "docs")
    assert not any(PARTS[name].slices for name in run_whole)
    parts = [part for part in PARTS.values() if part.name not in run_whole]
    assert {part.name for part in parts if not part.slices} == {
        "containers",
        "kubernetes",
        "day",
        "monitoring",
        "model",
        "sign-on",
        "systemd",
        "upgrades",
    }
    slices = [ci.slice_of(parts, str(commit)) for commit in range(4000)]
    assert len({each.words for each in slices}) == sum(part.slices for part in parts)
    assert len({each.variables["SEED"] for each in slices}) == len(slices)
    assert all(f"SEED={each.variables['SEED']} " in each.note for each in slices)


def test_each_commit_simulates_its_own_seeds():
    assert ci.plan("a")["simulation"] == ci.plan("a")["simulation"] != ci.plan("b")["simulation"]


@pytest.mark.parametrize("in_background", [(), ("bad",), ("bad", "last")])
def test_a_run_stops_at_the_first_failure(monkeypatch, capfd, in_background):
    monkeypatch.setattr(ci, "IN_BACKGROUND", in_background)
    parts = {
        "test": [Command(("echo", "3 passed"))],
        "bad": [Command(("false",)), Command(("echo", "not reached"))],
        "last": [Command(("echo", "reached"))],
    }
    monkeypatch.setattr(ci, "plan", lambda *_: parts)
    assert ci.main([]) == 1
    output = capfd.readouterr().out
    assert "reached" not in output and output.endswith(".ci/run bad\n")
    if "last" not in in_background:
        assert "\nlast          0:00  NOT RUN  an earlier part failed.\n" in output
    assert ci.main(["test", "last"]) == 0
    assert re.search(
        r"\nlast +\d+:\d\d  passed   as a script, [a-z ]+\n3 passed\n$", capfd.readouterr().out
    )


@pytest.mark.parametrize("failing", ["first", "second"])
def test_a_pair_runs_at_the_same_time_and_either_part_fails_the_run(
    monkeypatch, capfd, tmp_path, failing
):
    # Opening a named pipe blocks until its other end is opened.
    os.mkfifo(pipe := tmp_path / "pipe")
    parts = {
        "first": [Command(("sh", "-c", 'echo 2 passed >"$0"; echo 1 passed', str(pipe)))],
        "second": [Command(("cat", str(pipe)))],
    }
    parts[failing].append(Command(("false",)))
    monkeypatch.setattr(ci, "BESIDE", {"first": "second"})
    monkeypatch.setattr(ci, "plan", lambda *_: parts)
    assert ci.main([]) == 1
    output = capfd.readouterr().out
    assert output.endswith(f".ci/run {failing}\n") and "NOT RUN" not in output


@pytest.mark.parametrize("name", ci.IN_EVERY_RUN)
def test_a_slice_leaves_out_what_the_short_forms_run(name):
    planned = {word for part in ci.plan("").values() for each in part for word in each.words}
    for test in ci.IN_EVERY_RUN[name]:
        assert test in planned and within(test, PARTS[name].paths)
        if PARTS[name].slices:
            assert f"--deselect={test}" in ci.slice_of([PARTS[name]], "").words


@pytest.mark.ci
def test_a_part_that_reaches_its_time_limit_says_so(tmp_path):
    (tmp_path / "test_some.py").write_text(
        "def test_first(pytestconfig): pytestconfig.option.time_limit = 0\n"
        "def test_second(): pass\n"
    )
    words = (sys.executable, "-m", "pytest", *PLUGINS, "-p", "xdist.plugin", "-n1", str(tmp_path))
    result = run(
        "part", [Command(words, {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "SKIPS_FAIL": "1"})]
    )
    assert str(result).endswith("CUT SHORT 1 passed, 1 out of time")


@pytest.mark.parametrize(
    ("status", "last_line", "shown"),
    [
        (0, "===== 7 passed in 199.11s (0:03:19) =====", "passed   7 passed"),
        (0, "41 passed, 11 skipped in 1.59s", "passed   41 passed, 11 skipped"),
        (0, "52 skipped in 1.00s", "NOT RUN  52 skipped"),
        (0, "Not run: install micromamba.", "NOT RUN  install micromamba."),
        (0, "52 out of time in 1.00s", "NOT RUN  52 out of time"),
        (0, "seeds 1..40: 40 passed, 0 failed, 0.5 seeds/s", "passed   40 passed, 0 failed"),
        (1, "1 failed, 9 passed in 90.80s (0:01:30)", "FAILED   1 failed, 9 passed"),
    ],
)
def test_a_result_says_how_many_tests_ran(status, last_line, shown):
    assert str(Result("part", status, 61, last_line)).endswith(f" 1:01  {shown}")


def outcomes(folder: Path, *options: str, **variables: str) -> dict[str, str]:
    """Runs the tests in a folder with our plugins. Returns the outcome by the last word of their names."""
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-v", *PLUGINS, *options],
        cwd=folder,
        env={"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables},
        capture_output=True,
        text=True,
    )
    found = re.findall(r"::test_(\w+) ([A-Z]+)|^ERROR test_(\w+)\.py(?!:)", done.stdout, re.M)
    return {name or file: outcome or "ERROR" for name, outcome, file in found}


@pytest.mark.ci
def test_only_listed_reasons_may_skip(tmp_path):
    (tmp_path / "test_module.py").write_text("import pytest\npytest.importorskip('absent')")
    (tmp_path / "test_some.py").write_text(
        "import pytest\n"
        "def test_listed(): pytest.skip('there is no IPv6')\n"
        "def test_called(): pytest.skip('dig is not installed')\n"
        "def test_expected(): pytest.xfail('later')\n"
        "@pytest.mark.skipif(True, reason='no')\n"
        "def test_marked(): pass\n"
    )
    assert {*outcomes(tmp_path).values()} == {"SKIPPED", "XFAIL"}
    assert outcomes(tmp_path, "--continue-on-collection-errors", SKIPS_FAIL="1") == {
        "listed": "SKIPPED",
        "called": "FAILED",
        "expected": "FAILED",
        "marked": "ERROR",
        "module": "ERROR",
    }


@pytest.mark.ci
def test_slices_contain_each_test_once(tmp_path):
    (tmp_path / "test_some.py").write_text("".join(f"def test_{x}(): pass\n" for x in "abc"))
    assert [[*outcomes(tmp_path, f"--slice={n}/2")] for n in (1, 2)] == [["a"], ["b", "c"]]
    assert [*outcomes(tmp_path, "--slice=2/2", SEED="1")] == ["b", "c"]
    assert {*outcomes(tmp_path, "--time-limit=0").values()} == {"SKIPPED"}


@pytest.mark.ci
def test_sets_of_files_contain_each_file_once(tmp_path):
    for name in "abcdefgh":
        (tmp_path / f"test_{name}.py").write_text(f"def test_{name}(): pass")
    first, second = (outcomes(tmp_path, f"--files={n}/2") for n in (1, 2))
    assert first and second and sorted([*first, *second]) == [*"abcdefgh"]


@pytest.mark.ci
def test_only_files_without_quick_tests_are_not_imported(tmp_path):
    (tmp_path / "test_slow.py").write_text("pytestmark = [\n    pytest.mark.full,\n]\n")
    (tmp_path / "test_mixed.py").write_text(
        "import pytest\n"
        "pytestmark = []\n"
        "@pytest.mark.ci\n"
        "def test_long(): pass\n"
        "def test_quick(): pass\n"
    )
    assert outcomes(tmp_path, "-m", PARTS["quick"].marks) == {"quick": "PASSED"}
    assert outcomes(tmp_path, "-m", "full") == {"slow": "ERROR"}


@pytest.mark.ci
def test_recent_changes_are_known_in_any_clone(tmp_path, monkeypatch):
    monkeypatch.setattr(history, "ROOT", tmp_path)
    assert history.ages() == {}
    history.git("init")
    for name in ("first", "old", "new"):
        (tmp_path / name).write_text(name)
        history.git("add", name)
        history.git("-c", "user.name=a", "-c", "user.email=a@example.com", "commit", "-m", name)
    (tmp_path / "first").write_text("changed")
    assert history.ages() == {"first": 0, "new": 1, "old": 2}
    history.git("clone", "--depth=2", tmp_path.as_uri(), "shallow")
    monkeypatch.setattr(history, "ROOT", tmp_path / "shallow")
    assert history.ages() == {"new": 1}
