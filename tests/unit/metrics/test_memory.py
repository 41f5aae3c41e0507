"""A node finds its memory limit in each cgroup layout, and checks whether the limit is enough for its quota."""

import pytest

from coordinator.metrics.memory import free_memory_bytes, memory_limit_bytes
from coordinator_common.diagnosis.memory import shortage

MIB = 1 << 20
STAT_2 = "anon 1000\nfile 3000\n"
STAT_1 = "cache 3000\nrss 1\nhierarchical_memory_limit {}\ntotal_rss 1000\n"
UNLIMITED_1 = STAT_1.format(9223372036854771712)
LAYOUTS = {
    "version 2, limited by a slice of systemd": (
        "0::/a/b\n",
        {"a/b/memory.max": "max\n", "a/memory.max": "5000\n", "a/memory.stat": STAT_2},
        5000,
    ),
    "version 2, in a container": ("0::/\n", {"memory.max": "5000\n", "memory.stat": STAT_2}, 5000),
    "version 2, unlimited": ("0::/\n", {"memory.max": "max\n", "memory.stat": STAT_2}, 0),
    "version 1, under systemd": (
        "5:cpu,cpuacct:/\n4:memory:/a/b:c\n0::/\n",
        {"memory/a/b:c/memory.stat": STAT_1.format(5000), "memory/memory.stat": UNLIMITED_1},
        5000,
    ),
    "version 1, in a container": (
        "4:memory:/kubepods/pod/container\n",
        {"memory/memory.stat": STAT_1.format(5000)},
        5000,
    ),
    "version 1, unlimited": ("4:memory:/\n", {"memory/memory.stat": UNLIMITED_1}, 0),
}


@pytest.mark.parametrize(("own", "groups", "limit_bytes"), LAYOUTS.values(), ids=LAYOUTS)
def test_the_limit_and_the_free_memory_are_found(tmp_path, own, groups, limit_bytes):
    files = {"proc/self/cgroup": own, "proc/meminfo": "MemFree: 1 kB\nMemAvailable: 9 kB\n"}
    files |= {f"sys/fs/cgroup/{name}": content for name, content in groups.items()}
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(content)
    assert memory_limit_bytes(tmp_path) == limit_bytes
    assert free_memory_bytes(tmp_path) == (4000 if limit_bytes else 9216)


def test_nothing_is_known_without_the_files_of_linux(tmp_path):
    assert (memory_limit_bytes(tmp_path), free_memory_bytes(tmp_path)) == (0, None)


def test_either_advice_ends_the_shortage():
    advice = shortage("a", 512 * MIB, 256 * MIB + 1).advice
    assert "to 769 MiB" in advice and f"to {128 * MIB} " in advice
    assert shortage("a", 769 * MIB, 256 * MIB + 1) is None
    assert shortage("a", 512 * MIB, 128 * MIB) is None
    assert "lower" not in shortage("a", 256 * MIB, 256 * MIB).advice
