import pytest

from coordinator_client import InvalidArgument, KeyValue, Prefix
from coordinator_client._recipes import lock_rules
from coordinator_client._recipes.lock_rules import Exclusive, Permits, Shared

PREFIX = b"/locks/a/"


def kv(name: str, revision: int) -> KeyValue:
    return KeyValue(PREFIX + name.encode(), b"", revision, revision, 1)


@pytest.mark.parametrize("name", ["a", "A-1_x.y:z", "_", "9", "x" * 128])
def test_a_name_is_one_part_of_a_path(name: str) -> None:
    assert lock_rules.prefix_of(lock_rules.LOCK, name) == f"/locks/{name}/".encode()


@pytest.mark.parametrize("name", ["", "a/b", "-a", ".", "a b", "é", "x" * 129, "a\n", None, 1])
def test_the_error_contains_an_invalid_name(name: str) -> None:
    with pytest.raises(InvalidArgument, match=r"lock name .* is not 1 to 128"):
        lock_rules.prefix_of(lock_rules.LOCK, name)


def test_keys_of_contenders_are_unique() -> None:
    keys = {lock_rules.make_key(PREFIX, Exclusive()) for _ in range(100)}
    assert len(keys) == 100
    assert all(key.startswith(b"/locks/a/write-") for key in keys)


def test_the_first_contender_does_not_wait() -> None:
    for rule in (Exclusive(), Shared(), Permits(1), Permits(3)):
        assert rule.wait_for(PREFIX, []) is None


def test_an_exclusive_contender_waits_for_its_predecessor() -> None:
    wait = Exclusive().wait_for(PREFIX, [kv("write-z", 3), kv("read-a", 5)])
    assert wait is not None
    assert (wait.key, wait.prefix, wait.keys, wait.rest) == (
        PREFIX + b"read-a",
        False,
        frozenset([PREFIX + b"read-a"]),
        0,
    )


def test_one_condition_shows_a_writer_that_it_holds_the_lock() -> None:
    assert Exclusive().holds_if(PREFIX, 7) == (Prefix(PREFIX).create_revision >= 7)
    assert Shared().holds_if(PREFIX, 7) is None and Permits(2).holds_if(PREFIX, 7) is None


def test_a_reader_waits_for_the_last_writer() -> None:
    ahead = [kv("read-1", 1), kv("write-2", 2), kv("write-3", 3), kv("read-4", 4)]
    wait = Shared().wait_for(PREFIX, ahead)
    assert wait is not None and wait.key == PREFIX + b"write-3"
    assert Shared().wait_for(PREFIX, [kv("read-1", 1), kv("read-2", 2)]) is None


def test_a_permit_is_available_if_few_contenders_are_ahead() -> None:
    ahead = [kv("2-a", 1), kv("2-b", 2), kv("2-c", 3)]
    assert Permits(2).wait_for(PREFIX, ahead[:1]) is None
    wait = Permits(2).wait_for(PREFIX, ahead)
    assert wait is not None
    assert (wait.key, wait.prefix, wait.rest) == (PREFIX, True, 1)
    assert wait.keys == {each.key for each in ahead}


def test_all_programs_must_use_the_same_number_of_permits() -> None:
    with pytest.raises(InvalidArgument, match="permits is 3, but another program says 2"):
        Permits(3).wait_for(PREFIX, [kv("2-a", 1)])


@pytest.mark.parametrize("permits", [0, -1, 1_000_001, True, "2", 1.5])
def test_permits_are_a_number(permits: int) -> None:
    with pytest.raises(InvalidArgument, match="permits is"):
        lock_rules.check_permits(permits)
