"""The summary of the benchmark's samples."""

from dataclasses import replace

import msgspec
import pytest

from benchmarks import run as command
from benchmarks.comparison.crashes import CRASHED
from benchmarks.comparison.document import (
    BEGIN,
    BEGIN_CRASHES,
    BEGIN_SECURE,
    END,
    HEADLINES,
    SECURE_ROWS,
    VARIANTS,
    details,
    write_crashes,
    write_pages,
)
from benchmarks.comparison.plan import cells, units
from benchmarks.comparison.report import (
    TARGETS,
    Sample,
    median,
    ratio,
    shown_median,
    table,
    verdict,
)
from benchmarks.comparison.runs import KEYS, SECONDS, Conditions, Run, check_alike, facts_of, joined
from benchmarks.run import NAMES, check_writable

PUT = "put, 64 callers"


def samples(*rates: float, p50_ms: float = 1.0) -> list[Sample]:
    return [Sample(rate, p50_ms, 2.0, 10.0) for rate in rates]


def test_every_target_is_measured(monkeypatch):
    # Rows that need h2load are left out if it is not installed.
    monkeypatch.setattr("shutil.which", lambda command: command)
    rows = {row for keys in (300_000, 1_000_000) for row in units(quick=False, many_keys=keys)}
    assert rows >= TARGETS.keys()


def test_higher_rates_and_lower_latencies_are_better() -> None:
    rates = {"coordinator": samples(1_000, 5_500, 9_000), "etcd": samples(1_000)}
    assert median(rates["coordinator"], "value") == 5_500
    assert verdict(PUT, rates, "etcd") == "5.50 meets >= 3"
    rates["etcd"] = samples(2_000)
    assert verdict(PUT, rates, "etcd") == "2.75 misses >= 3"
    alone = {"coordinator": samples(9, p50_ms=2.0), "etcd": samples(9, p50_ms=1.0)}
    assert verdict("put, 1 caller", alone, "etcd") == "2.00 misses <= 0.9"
    alone["etcd"] = samples(9, p50_ms=4.0)
    assert verdict("put, 1 caller", alone, "etcd") == "0.50 meets <= 0.9"


def test_pairs_give_a_narrow_interval_although_the_ranges_overlap() -> None:
    speeds, noise = (1, 3, 2, 1, 4, 2), (1.02, 0.98, 1.0, 0.97, 1.03, 1.0)
    ours = samples(*(130 * speed * each for speed, each in zip(speeds, noise, strict=True)))
    rates = {"coordinator": ours, "etcd": samples(*(100 * speed for speed in speeds))}
    assert verdict(PUT, rates, "etcd") == "1.30 (1.27-1.33) misses >= 3"
    rates["etcd"].reverse()
    low, high = ratio(rates, "etcd").interval
    assert low < 1 < high
    assert str(ratio({"coordinator": samples(0, 1, 2), "etcd": samples(2, 2, 2)}, "etcd")) == "0.50"


def test_a_contended_row_shows_its_attempts() -> None:
    found = {PUT: {"coordinator": [Sample(100, conflicts=39.0)]}}
    assert "39.00 conflicts each, 4,000 attempts/s" in table(found, {PUT: "ops/s"})


def test_a_limit_only_applies_to_our_system() -> None:
    gap = "gap of writes, leader killed"
    gaps = {"coordinator": samples(0.1, 0.2, 0.9), "etcd": samples(2.0)}
    assert verdict(gap, gaps, "coordinator", "s") == "meets <= 0.3 s"
    assert verdict(gap, gaps, "etcd", "s") == "0.10"
    assert verdict(gap, {"coordinator": samples(0.4)}, "coordinator", "s") == "misses <= 0.3 s"


def test_rows_without_a_target_or_peer_have_no_verdict() -> None:
    both = {"coordinator": samples(10), "etcd": samples(5)}
    assert verdict("put, 16 callers", both, "etcd") == "2.00"
    assert verdict(PUT, both, "zookeeper") == ""
    assert verdict(PUT, {"coordinator": samples(1), "etcd": samples(0)}, "etcd") == ""


def test_a_system_that_did_not_recover_shows_a_lower_bound() -> None:
    unrecovered = Sample(9, at_least=True)
    assert shown_median([unrecovered, Sample(2), unrecovered]) == "over 9.00"
    assert shown_median([Sample(1), Sample(2), unrecovered]) == "2.00"
    assert shown_median([]) == ""


def run_of(system: str, *rates: float) -> Run:
    conditions = Conditions(["2 cores"], seconds=1.0, keys=100, quick=False)
    return Run(
        conditions,
        {system: f"{system} 1"},
        "2026-01-01",
        len(rates),
        {PUT: {system: samples(*rates)}},
    )


def test_rounds_and_systems_that_ran_apart_are_reported_as_one_run() -> None:
    runs = [run_of("coordinator", 1, 2), run_of("etcd", 4, 5, 6), run_of("coordinator", 3)]
    check_alike(runs)
    assert joined(runs, ["other", PUT]) == {
        PUT: {"coordinator": samples(1, 2, 3), "etcd": samples(4, 5, 6)}
    }
    command = "`make bench ARGS='--rounds 3 --seconds 1 --keys 100'`"
    assert facts_of(runs) == [
        "coordinator 1",
        "etcd 1",
        "2 cores",
        f"2026-01-01, {command}: 3 rounds, 1 s for each loop",
    ]
    assert ": 2 to 3 rounds" in facts_of(runs[:2])[-1]


def test_runs_under_other_conditions_are_not_joined() -> None:
    run = run_of("etcd", 1)
    longer = replace(run.conditions, seconds=5.0)
    for other in (replace(run, conditions=longer), replace(run, versions={"etcd": "etcd 2"})):
        with pytest.raises(ValueError, match="the runs differ"):
            check_alike([run, other])


@pytest.fixture
def rounds(monkeypatch) -> list[Run]:
    """Three runs, each with one round of everything."""
    monkeypatch.setattr("shutil.which", lambda command: command)
    conditions = Conditions(["2 cores"], SECONDS, KEYS, quick=False)
    versions = {name: f"{name} 1" for name in NAMES}
    runs = [Run(conditions, versions, "2026-01-01", 1, {}) for _ in range(3)]
    for rate, run in zip((200, 100, 400), runs, strict=True):
        for row, name in cells(False, KEYS):
            run.samples.setdefault(row, {})[name] = samples(rate)
    return runs


@pytest.mark.parametrize("less", [{"seconds": 4.0}, {"keys": 100_000}, {"quick": True}])
def test_shorter_or_smaller_runs_are_not_published(rounds, less) -> None:
    runs = [replace(run, conditions=replace(run.conditions, **less)) for run in rounds]
    with pytest.raises(ValueError, match="needs at least"):
        check_writable(runs, [])


def test_only_three_rounds_of_everything_are_published(rounds, monkeypatch) -> None:
    rows, planned = list(units(False, KEYS)), replace(rounds[0], samples={})
    check_writable(rounds, [])
    check_writable([*rounds[:2], planned], rows)
    for last, measured in ((planned, rows[1:]), (replace(planned, versions={"etcd": ""}), rows)):
        with pytest.raises(ValueError, match="needs 3 rounds"):
            check_writable([*rounds[:2], last], measured)
    del rounds[1].samples[PUT]["etcd"]
    with pytest.raises(ValueError, match=f'for 1: "{PUT}" on etcd has 2'):
        check_writable(rounds, [])
    with pytest.raises(ValueError, match="added twice"):
        check_alike([*rounds, rounds[0]])
    monkeypatch.setattr("shutil.which", lambda command: None)
    with pytest.raises(ValueError, match="h2load"):
        check_writable([replace(planned, rounds=3)], rows)


def test_pages_state_the_run_the_ratio_and_all_rows_of_the_same_client(rounds, tmp_path) -> None:
    names = "docs/operate/performance.md", "benchmarks/README.md"
    for name in names:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text((command.ROOT / name).read_text())
    unit_of = units(False, KEYS)
    write_pages(joined(rounds, unit_of), unit_of, facts_of(rounds), tmp_path)
    pages = [(tmp_path / name).read_text().split(BEGIN)[1].partition(END)[0] for name in names]
    assert "| 200 | 1.00 (1.00-1.00) |" in pages[0] and "200 (100-400)" in pages[1]
    assert "3 rounds, 5 s for each loop" in pages[1] and "- 2 cores" in pages[1]
    assert pages[0].count("the same client") == 4 and all("Plain mode" in page for page in pages)


@pytest.mark.parametrize(
    ("row", "theirs", "published"),
    [
        (PUT, samples(1), True),
        ("put, 16 callers", samples(1), False),
        ("put, 16 callers", samples(9), True),
        ("put, 16 callers", samples(1, p50_ms=0.5), True),
        ("server CPU per unary put", samples(9), False),
        ("server CPU per unary put", samples(1), True),
    ],
)
def test_a_variant_is_published_if_a_peer_is_ahead(rounds, row, theirs, published) -> None:
    unit_of = units(False, KEYS)
    assert unit_of.keys() >= {*VARIANTS}
    assert (
        row in details({row: {"coordinator": samples(5), "etcd": theirs}}, unit_of)
    ) == published


def test_the_secure_table_is_published_alone_and_only_from_secure_runs(
    rounds, tmp_path, monkeypatch
) -> None:
    found = {
        row: {"coordinator": samples(7, 8, 9), "etcd": samples(4, 5, 6)} for row in SECURE_ROWS
    }
    assert {(row, name) for row in found for name in found[row]} <= {*cells(False, KEYS, True)}
    plain = replace(rounds[0], rounds=3, samples=found, versions={"etcd": "etcd 1"})
    secure = replace(plain, conditions=replace(plain.conditions, secure=True))
    before = {}
    for name in ("README.md", "benchmarks/README.md"):
        before[name] = (command.ROOT / name).read_text()
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(before[name])
    monkeypatch.setattr(command, "ROOT", tmp_path)

    def publish(run: Run) -> None:
        file = tmp_path / "run.json"
        file.write_bytes(msgspec.json.encode(run))
        monkeypatch.setattr("sys.argv", ["", "--secure", "--rounds=0", f"--add={file}", "--write"])
        command.main()

    for wrong in (plain, replace(secure, rounds=2), replace(secure, samples={PUT: found[PUT]})):
        with pytest.raises(SystemExit):
            publish(wrong)
    publish(secure)
    for name, old in before.items():
        head, rest = (tmp_path / name).read_text().split(BEGIN_SECURE)
        figures, _, tail = rest.partition(END)
        assert old.startswith(head) and tail == old.split(BEGIN_SECURE)[1].partition(END)[2]
        assert "Secure mode" in figures and "ARGS='--secure --rounds 3" in figures
        rows = HEADLINES if name == "README.md" else SECURE_ROWS
        assert figures.count("1.61 (1.33-1.96)") == len(rows) and "ZooKeeper" not in figures
        assert figures.count("| Writes, 64 connections" if rows is HEADLINES else "put, 64 conn")


def test_crashed_programs_are_published_alone_with_their_own_run(rounds, tmp_path) -> None:
    runs = [
        replace(run, date="2026-02-02", samples={CRASHED: run.samples[CRASHED]}) for run in rounds
    ]
    check_writable(runs, [])
    check_writable([replace(runs[0], rounds=3, samples={})], [CRASHED])
    with pytest.raises(ValueError, match="on coordinator has 2"):
        check_writable(runs[:2], [])
    others = f"{BEGIN}other rows\n{END}"
    page = tmp_path / "benchmarks/README.md"
    page.parent.mkdir(parents=True)
    page.write_text(BEGIN_CRASHES + END + others)
    assert (command.ROOT / "benchmarks/README.md").read_text().count(BEGIN_CRASHES) == 1
    write_crashes(runs, tmp_path)
    text = page.read_text()
    assert text.endswith(END + others) and text.count("200 (100-400)") == 4
    assert "2026-02-02, `make bench ARGS='--workloads crashed --rounds 3'`" in text
