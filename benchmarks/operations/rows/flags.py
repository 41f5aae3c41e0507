"""Feature flags through the library, OpenFeature, OFREP and the dashboard."""

import itertools
import json
from functools import partial
from typing import Any

from openfeature import api as openfeature
from openfeature.evaluation_context import EvaluationContext

from benchmarks.operations.checks import done, equals, has
from benchmarks.operations.world import API, TIMEOUT_S, World, opened
from coordinator_client.openfeature import FlagProvider

PLAIN: dict[str, Any] = {"variants": {"on": True, "off": False}, "defaultVariant": "off"}
RULED = PLAIN | {
    "targeting": {"if": [{"ends_with": [{"var": "email"}, "@example.com"]}, "on"]},
    "rollout": {"variant": "on", "percent": 10},
}
WHO = {"email": "ann@example.com"}


def run(w: World, n: int) -> None:
    lib, aio, switch = w.lib, w.aio, itertools.cycle((False, True))
    for batch in w.batches(n):
        w.gather(aio.put(f"/flags/f{i}", json.dumps(RULED if i % 2 else PLAIN)) for i in batch)
    users = [f"u{i}" for i in range(n)]
    lib.put_flag(
        "list", PLAIN | {"targeting": {"if": [{"in": [{"var": "targetingKey"}, users]}, "on"]}}
    )

    def new() -> dict[str, Any]:
        return RULED | {"metadata": {"change": w.next_mark()}}

    def change() -> int:
        return lib.put("/flags/changing", json.dumps(new())).revision

    def ask(path: str) -> bytes:
        context = {"targetingKey": f"user-{w.serial()}", **WHO}
        return w.http("POST", f"/ofrep/v1/evaluate/{path}", {"context": context})

    w.both(
        "flags.open", lambda c: opened(c.flags(), lambda v: v.get("f1", False, "u", WHO)), bool, n
    )
    w.time("lib.put_flag", lambda: lib.put_flag("changing", new()), done)
    w.time("lib.switch_flag", lambda: lib.switch_flag("f3", next(switch)), done)
    with lib.flags() as view:
        for name, key, wanted in (
            ("plain", "f0", False),
            ("rule", "f1", True),
            ("list", "list", True),
        ):
            w.time(
                f"lib.evaluate.{name}",
                partial(view.get, key, not wanted, users[-1], WHO),
                equals(wanted),
            )
        w.time("lib.evaluate.rollout", lambda: view.get("f1", False, "user-1"), done)
        w.time(
            "lib.flags.change", lambda: view.wait_for_revision(change(), timeout_s=TIMEOUT_S), done
        )
    openfeature.set_provider_and_wait(FlagProvider(lib))
    client, context = openfeature.get_client(), EvaluationContext("user-1", WHO)
    w.time("openfeature.evaluate", lambda: client.get_boolean_value("f1", False, context), bool)
    openfeature.shutdown()
    w.time("ofrep.one", lambda: ask("flags/f1"), has('"value":true'))
    w.time("ofrep.all", lambda: ask("flags"), has('"key":"f', n), n)
    w.time("ofrep.all.after_change", lambda: ask("flags"), has(lambda: w.mark), n, change)
    w.time("dashboard.flags", lambda: w.pages(f"{API}/flags?limit=1000"), has(f'"f{n - 1}"'), n)
    w.get("dashboard.flag", f"{API}/flags/f1", has("@example.com"))
    w.get("rest.flagd", f"{API}/flagd", has(f'"f{n - 1}"'), n)
    w.time("rest.put_flag", lambda: w.http("PUT", f"{API}/flags/changing", new()), done)
    w.time("coordctl.flag_list", lambda: w.ctl("flag", "list"), has(f"f{n - 1}"), n)
