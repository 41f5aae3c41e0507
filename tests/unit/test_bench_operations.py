"""The report of `make bench ARGS=--operations` names the right rows as the worst."""

import gzip

from benchmarks.operations import report
from benchmarks.operations.checks import has
from benchmarks.operations.messages import Cost
from benchmarks.operations.turns import Results, Series


def row(small_ms, large_ms, *, items=(1, 1), peer_ms=None, client_ms=0.0):
    """Returns a row beside a plain get of 0.1 ms."""
    found = {
        report.small(report.OURS): Series(10, items[0], [Cost(small_ms, 0.01)]),
        report.OURS: Series(1_000, items[1], [Cost(large_ms, client_ms)]),
        report.PLAIN: Series(1, 1, [Cost(0.1, 0.1)]),
    }
    return found | ({report.THEIRS: Series(1_000, 1, [Cost(peer_ms, 0)])} if peer_ms else {})


def test_only_rows_that_outgrow_their_answer_in_node_or_client_are_listed():
    rows = {
        "linear": row(1, 100, items=(10, 1_000)),
        "quadratic": row(1, 10_000, items=(10, 1_000)),
        "scan for one item": row(1, 5),
        "scan in the client": row(1, 1, client_ms=0.6),
        "too cheap to matter": row(0.001, 0.01),
    }
    assert report.outgrowing(rows) == {
        "quadratic": 100,
        "scan for one item": 5,
        "scan in the client": 60,
    }


def test_the_conclusion_has_aims_rows_behind_the_peer_and_failures():
    rows = {"etcd/range": row(6, 6, peer_ms=2), "zookeeper/children": row(0.5, 0.5, peer_ms=0.3)}
    assert report.behind_peers(rows) == {"etcd/range": 3}
    text = report.conclusion(Results(rows, failures=["a/b: wrong answer"]), with_aims=True)
    lines = [" ".join(line.split()) for line in text.splitlines()]
    assert "| etcd/range | the peer | 3.00 | 1 | no | 20.0 |" in lines
    assert "| zookeeper/children | a plain get | 5.00 | 6 | yes | 3.00 |" in lines
    assert lines[-1] == "- a/b: wrong answer"


def test_an_incomplete_answer_is_wrong_also_if_it_is_compressed():
    assert has("key", 2)(b"key key") and has("key", 2)(gzip.compress(b"key key"))
    assert not has("key", 2)(b"key") and not has("key")(gzip.compress(b"other"))
