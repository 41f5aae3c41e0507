"""Files of bbolt, checked by an independent reader."""

import io
import random

import pytest

from coordinator.gateways.etcd.bbolt import BboltWriter
from tests.unit.gateways.etcd.bbolt_reader import read

Buckets = dict[bytes, list[tuple[bytes, bytes]]]


def written(buckets: Buckets) -> bytes:
    file = io.BytesIO()
    writer = BboltWriter(file)
    for name, records in buckets.items():
        writer.open_bucket(name)
        for key, value in records:
            writer.put(key, value)
    writer.finish()
    return file.getvalue()


@pytest.mark.parametrize("count", [0, 1, 2, 100, 200, 30_000])
def test_all_written_keys_are_found(count: int) -> None:
    records = [(b"%08d" % number, b"value") for number in range(count)]
    buckets: Buckets = {b"one": records, b"other": [(b"a", b"")], b"empty": []}
    assert read(written(buckets)) == buckets


@pytest.mark.parametrize("size", [4040, 4055, 4056, 4057, 4080, 8153, 1_500_000])
def test_values_around_the_size_of_pages(size: int) -> None:
    records = [(b"a", b"small"), (b"b", b"x" * size), (b"c", b"small"), (b"d" * 9000, b"y" * size)]
    assert read(written({b"bucket": records})) == {b"bucket": records}


@pytest.mark.ci
def test_random_sizes() -> None:
    chance = random.Random(5)
    keys = {chance.randbytes(chance.choice((3, 30, 1000, 5000))) for _ in range(500)}
    records = [(key, chance.randbytes(chance.choice((0, 10, 2000, 6000)))) for key in sorted(keys)]
    buckets: Buckets = {b"b": records, b"a": records[:100]}
    assert read(written(buckets)) == buckets


def test_many_buckets_with_long_names() -> None:
    buckets: Buckets = {b"%04d" % number + b"n" * 100: [(b"k", b"v")] for number in range(200)}
    assert read(written(buckets)) == buckets
