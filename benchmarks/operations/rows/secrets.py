"""Sealed values, which only a program opens, and the masks of secrets."""

from pathlib import Path

from benchmarks.operations.checks import done, equals, every, has
from benchmarks.operations.world import API, TIMEOUT_S, World, finish, opened
from coordinator_common.configuration import sealing


def run(w: World, n: int) -> None:
    lib, count = w.lib, n // 10
    w.ctl("config", "keygen", "vault")
    key = sealing.read_public_key(Path("vault.pub"))
    sealed = "".join(f"key{i}: '{sealing.seal('opened', key)}'\n" for i in range(count))
    lib.put("/config/vault/default.yaml", sealed)
    secrets = "".join(f"db{i}:\n  host: db{i}.example\n  password: hidden{i}\n" for i in range(n))
    lib.put("/config/shop/default.yaml", secrets)

    def change() -> int:
        return lib.put("/config/vault/default/extra", w.next_mark()).revision

    w.time(
        "lib.sealed.open",
        lambda: finish(
            opened(
                lib.config("vault", key_file="vault.key"),
                lambda c: [c.current[f"key{i}"] for i in range(count)],
            )
        ),
        equals(["opened"] * count),
        count,
    )
    with lib.config("vault", key_file="vault.key") as config:
        w.time("lib.sealed.read", lambda: config.current["key0"], equals("opened"))
        w.time(
            "lib.sealed.other_value_changed",
            lambda: config.wait_for_revision(change(), timeout_s=TIMEOUT_S),
            lambda _: config.current["extra"] == w.mark,
        )
    w.get("spring.sealed", "/spring/vault/default", has("{cipher}", count), count)
    w.time(
        "coordctl.reseal",
        lambda: w.ctl("config", "reseal", "vault", "--old-key=vault.key", "--public-key=vault.pub"),
        done,
        count,
    )
    masked = f"{API}/config/shop/merged?masks=true"
    w.get("rest.merged.masks", masked, has('"masked"', n), n)
    w.get(
        "rest.merged.masks.one_value_changed",
        masked,
        has(lambda: w.mark),
        n,
        lambda: lib.put("/config/shop/default/extra", w.next_mark()),
    )
    w.time(
        "coordctl.config_show.masks",
        lambda: w.ctl("config", "show", "shop"),
        every(has("password", n), has("hidden", 0)),
        n,
    )
