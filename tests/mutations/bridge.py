"""Mutations of the bridge to Consul and Eureka."""

from tests.mutations.mutation import Mutation


def of_bridge(name: str, module: str, old: str, new: str, test: str) -> Mutation:
    """A mutation of `coordinator/tools/bridge/<module>.py`."""
    file = f"coordinator/tools/bridge/{module}.py"
    return Mutation(name, file, old, new, f"tests/unit/tools/bridge/test_{test}.py")


MUTATIONS = [
    of_bridge(
        "a-bridge-copies-nothing-back",
        "copying",
        "if sides.isdisjoint(each.via)",
        "if len(each.via) < 2",
        "copying",
    ),
    of_bridge(
        "a-bridge-keeps-copies-while-their-side-is-down",
        "copying",
        "        except Unavailable as error:\n            self.failure =",
        "        except Unavailable as error:\n            self.instances = []\n            self.failure =",
        "copying",
    ),
    of_bridge(
        "a-bridge-brings-back-no-copy-while-its-side-is-down",
        "copying",
        "return self._is_seen(copy, copy.missed_at)",
        "return True",
        "copying",
    ),
    of_bridge(
        "a-bridge-adopts-no-expired-copy",
        "copying",
        "if not await self._target.registry.has_expired(listed):",
        "if True:",
        "copying",
    ),
    of_bridge(
        "a-bridge-renews-no-expired-copy",
        "copying",
        "began >= copy.expires_at",
        "False",
        "copying",
    ),
    of_bridge(
        "a-bridge-waits-for-forgotten-instances",
        "copying",
        "now + HOLD_S * forgotten",
        "now",
        "copying",
    ),
    of_bridge(
        "a-bridge-renews-before-it-adds",
        "copying",
        "0 if copy.due_at < now - self._ttl_s / 3 else 3",
        "3",
        "copying",
    ),
    of_bridge(
        "a-bridge-believes-no-partial-list",
        "servers",
        'answer.headers.get(name) == "true"',
        "False",
        "protocols",
    ),
    of_bridge(
        "a-bridge-copies-no-imported-instance-back",
        "consul",
        'elif not service.get("Kind"):',
        'if not service.get("Kind"):',
        "protocols",
    ),
    of_bridge(
        "a-copy-in-eureka-follows-maintenance",
        "eureka",
        "== STICKY and not overridden",
        "== STICKY and overridden",
        "protocols",
    ),
]
