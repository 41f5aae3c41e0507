"""Alias checks: health checks that copy the health of another service instance, or of a Consul node (a machine)."""

from coordinator.access.user_catalog import keys_of
from coordinator.catalog.health import ALIAS, worst
from coordinator.catalog.instances import NODES, Instance
from coordinator.catalog.interface import CheckedServices
from coordinator.catalog.ownership import authority_of, may_change
from coordinator.checks.http_probe import Warned
from coordinator.checks.scheduled_check import ScheduledCheck
from coordinator.node.interface import State
from coordinator.state.commands import Range
from coordinator_common.services.check_definitions import Alias


class Aliases:
    """The alias checks that this member runs, indexed by the Consul node that they refer to."""

    def __init__(self) -> None:
        self._checks: dict[str, dict[ScheduledCheck, Alias]] = {}

    def add(self, check: ScheduledCheck) -> None:
        """Adds a check, if it is an alias."""
        if (alias := check.alias) is not None:
            self._checks.setdefault(alias.node, {})[check] = alias

    def remove(self, check: ScheduledCheck) -> None:
        """Removes a check, if it is there."""
        if (alias := check.alias) is not None and alias.node in self._checks:
            self._checks[alias.node].pop(check, None)
            if not self._checks[alias.node]:
                del self._checks[alias.node]

    def concerned(self, changed: Instance) -> dict[tuple[str, str], None]:
        """Returns `(service, id)` of each instance with an alias check whose result may depend on `changed`."""
        checks = self._checks.get(changed.node, {})
        return {check.pair: None for check, alias in checks.items() if _is_target(alias, changed)}


def _is_target(alias: Alias, instance: Instance) -> bool:
    return instance.id == alias.id if alias.id else instance.service == NODES


def mirror(
    state: State, catalog: CheckedServices, check: ScheduledCheck, alias: Alias
) -> str | None:
    """Runs an alias check once. Like a probe, it returns why the check failed, or None if it passed."""
    present, target = catalog.on_node(alias.node), None
    if not alias.id:
        # No permission check is needed: a user who may see an instance may also see the health of its machine.
        target = catalog.record(alias.node, [check.service])
    elif (owner := catalog.instance(*check.pair)) is not None:
        rights = authority_of(state, owner)
        named = (i for i in present if i.id == alias.id)
        found = (i for i in named if rights.missing(Range(keys_of(i.service))) is None)
        # Instances of several users may have this id on the same Consul node. Prefer an instance that the user who
        # registered the alias check may modify.
        target = min(found, key=lambda i: (not may_change(rights, i), *i.claim), default=None)
    what = "the aliased instance" if alias.id else "the node"
    if target is None:
        return None if present and not alias.id else f"{what} is not registered"
    # Ignore the target's own alias checks, because two aliases that mirror each other could flip forever.
    definitions = target.check_definitions
    checks = {n: s for n, s in target.checks.items() if definitions[n].get("kind") != ALIAS}
    status = worst(target.own_state, checks).status
    if status == "passing":
        return None
    note = f"the state of {what} is {status}"
    return Warned(note) if status == "warning" else note
