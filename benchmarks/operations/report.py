"""Formats the results: a table for each group, then the aims and the worst rows."""

from collections.abc import Iterator, Mapping, Sequence
from statistics import median

from benchmarks.operations.groups import AIMS, PEER, SMALL, Aim
from benchmarks.operations.turns import Results, Series

OURS, OLD, THEIRS, PLAIN = "now", "before", "peer", "plain get"
"""The labels of the sides on the large input."""
PEER_RATIO_MAX = 2.0
GROWTH_MAX = 2.0
"""A row grows too fast if its cost for each item rises by more than this factor from the small input to the large."""
NOTICEABLE_GETS = 0.5
"""Growth does not count in rows that cost less than this many plain gets."""

type Row = Mapping[str, Series]

COLUMNS = """\
All times are ms of CPU for one operation, as medians of the turns.
  small, large   the time of the node, and of the client, on each input
  gets           the node's time on the large input, in plain gets of the same turns
  items          the size of the answer or job on the large input
  peer           the real server's time on each input, and the node's time divided by it on the large one
  before         the other commit on the large input, and the present time of node and client divided by its time"""


def small(label: str) -> str:
    """Returns the label of a side on the small input."""
    return f"{label}, small"


def server_ms(series: Series) -> float:
    return median(cost.server_ms for cost in series.costs)


def client_ms(series: Series) -> float:
    return median(cost.client_ms for cost in series.costs)


def _paired(ours: Series, theirs: Series, *, with_client: bool = False) -> float:
    """Returns the median ratio of two sides' times in the same turn."""
    return median(
        (a.server_ms + a.client_ms * with_client)
        / max(b.server_ms + b.client_ms * with_client, 1e-3)
        for a, b in zip(ours.costs, theirs.costs, strict=True)
    )


def _gets_each(row: Row, label: str) -> float:
    """Returns the time of node and client for each item, in plain gets, so that different rows can be compared."""
    return _paired(row[label], row[PLAIN], with_client=True) / row[label].items


def _number(value: float) -> str:
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2 if value >= 0.1 else 3}f}"


def _table(lines: Sequence[Mapping[str, str]]) -> str:
    """Returns a Markdown table that is also aligned as plain text. It has the columns that any line has."""
    titles = list(dict.fromkeys(title for line in lines for title in line))
    cells = [titles, *([line.get(title, "") for title in titles] for line in lines)]
    first, *widths = (max(map(len, column)) for column in zip(*cells, strict=True))
    cells.insert(1, ["-" * first, *("-" * (width - 1) + ":" for width in widths)])
    return "\n".join(
        f"| {' | '.join([name.ljust(first), *map(str.rjust, rest, widths, strict=True)])} |"
        for name, *rest in cells
    )


def _figures(name: str, row: Row) -> dict[str, str]:
    figures: dict[str, float] = {}
    for title, label in (("small", small(OURS)), ("large", OURS)):
        if label in row:
            figures |= {title: server_ms(row[label]), f"{title} client": client_ms(row[label])}
    figures["gets"] = _paired(row[OURS], row[PLAIN])
    if small(THEIRS) in row:
        figures["peer small"] = server_ms(row[small(THEIRS)])
    if THEIRS in row:
        figures |= {"peer": server_ms(row[THEIRS]), "/ peer": _paired(row[OURS], row[THEIRS])}
    if OLD in row:
        figures |= {"before": server_ms(row[OLD]), "before client": client_ms(row[OLD])}
        figures["before gets"] = _paired(row[OLD], row[PLAIN])
        figures["/ before"] = _paired(row[OURS], row[OLD], with_client=True)
    shown = {title: _number(value) for title, value in figures.items()}
    return {"row": name, "items": f"{row[OURS].items:,}", **shown}


def group_table(results: Results, group: str) -> str:
    rows = {name: row for name, row in results.rows.items() if name.startswith(f"{group}/")}
    if not rows:
        return "No row was measured."
    plain_ms = _number(median(server_ms(row[PLAIN]) for row in rows.values()))
    memory = "; ".join(f"{label} {mib:.0f}" for label, mib in results.memory_mib[group].items())
    table = _table([_figures(name, row) for name, row in rows.items()])
    return (
        f"{table}\n\nA plain get took the node {plain_ms} ms. The servers' memory in MiB: {memory}."
    )


def _reached(rows: Mapping[str, Row], name: str, aim: Aim, label: str) -> float | None:
    """Returns a side's figure in the unit of an aim, or None if a part of it was not measured."""
    try:
        row = rows[name]
        if aim.of in ("", PEER):
            return _paired(row[label], row[THEIRS if aim.of else PLAIN])
        other = (row, small(label)) if aim.of == SMALL else (rows[aim.of], label)
        return _gets_each(row, label) / _gets_each(*other)
    except KeyError:
        return None


def _aims(rows: Mapping[str, Row]) -> Iterator[dict[str, str]]:
    for name, aim in AIMS.items():
        if (now := _reached(rows, name, aim, OURS)) is not None:
            line = {"row": name, "as a multiple of": aim.of or "a plain get"}
            if (before := _reached(rows, name, aim, OLD)) is not None:
                line[OLD] = _number(before)
            line |= {OURS: _number(now), "aim": f"{aim.limit:g}"}
            line["met"] = "yes" if now <= aim.limit else "no"
            if THEIRS in rows[name]:
                line["the peer's gets"] = _number(_paired(rows[name][THEIRS], rows[name][PLAIN]))
            yield line


def behind_peers(rows: Mapping[str, Row]) -> dict[str, float]:
    """Returns the rows that cost the node too much beside the peer's server, with their ratios."""
    ratios = {name: _paired(row[OURS], row[THEIRS]) for name, row in rows.items() if THEIRS in row}
    return {name: ratio for name, ratio in ratios.items() if ratio > PEER_RATIO_MAX}


def outgrowing(rows: Mapping[str, Row]) -> dict[str, float]:
    """Returns the rows that grow faster than their answer in node or client, with the rise of the cost per item."""
    found: dict[str, float] = {}
    for name, row in rows.items():
        if (little := row.get(small(OURS))) is None:
            continue
        least_ms = NOTICEABLE_GETS * server_ms(row[PLAIN])
        for cost_ms in (server_ms, client_ms):
            rise = cost_ms(row[OURS]) / max(cost_ms(little), 1e-3) / row[OURS].items * little.items
            if rise > max(GROWTH_MAX, found.get(name, 0)) and cost_ms(row[OURS]) > least_ms:
                found[name] = rise
    return found


def conclusion(results: Results, *, with_aims: bool) -> str:
    """Returns the aims, the worst rows and the failures."""
    rows, parts = results.rows, []
    if aims := with_aims and list(_aims(rows)):
        parts += ["## Aims", _table(aims)]
    for title, column, found in (
        ("Rows that cost over twice as much as the peer's", "/ peer", behind_peers(rows)),
        ("Rows that grow faster than their answer", "rise per item", outgrowing(rows)),
    ):
        worst = sorted(found, key=found.__getitem__, reverse=True)
        lines = [_figures(name, rows[name]) | {column: _number(found[name])} for name in worst]
        parts += [f"## {title}", _table(lines) if lines else "None."]
    if results.failures:
        parts += ["## FAILED", "\n".join(f"- {each}" for each in results.failures)]
    return "\n\n".join(parts)
