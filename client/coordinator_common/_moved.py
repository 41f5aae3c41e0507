"""Keeps the module paths of earlier releases working: an import of an old path returns the moved module.

For example, importing `coordinator_client.tls` returns `coordinator_common.certificates.tls`.
"""

import importlib.util
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import cast

CLIENT = {
    "_shared": "coordinator_common",
    "balancing": "._services.balancing",
    "cached_keys": "._model.cached_keys",
    "calls": "._model.calls",
    "channel_messages": "._model.channel_messages",
    "checks": "._services.checks",
    "cli": "coordctl",
    "cli.child": "coordctl.processes.child",
    "cli.descendants": "coordctl.processes.descendants",
    "cli.die_with_parent": "coordctl.processes.die_with_parent",
    "cli.environment": "coordctl.processes.environment",
    "cli.group_signals": "coordctl.processes.group_signals",
    "cli.job": "coordctl.processes.job",
    "cli.job_control": "coordctl.processes.job_control",
    "cli.keeper": "coordctl.processes.keeper",
    "clock": "._process.clock",
    "compares": "._model.compares",
    "configuration": "coordinator_common.configuration",
    "credentials": "._transport.credentials",
    "failures": "._transport.failures",
    "flags": "coordinator_common.flags",
    "forks": "._process.forks",
    "grpc_channels": "._services.grpc_channels",
    "grpc_start": "._process.grpc_start",
    "http2": "coordinator_common.http2",
    "http_retries": "._services.http_retries",
    "instances": "._services.instances",
    "keepalive_schedule": "._model.keepalive_schedule",
    "leaders": "._recipes.leaders",
    "lock_rules": "._recipes.lock_rules",
    "model": "._model.values",
    "operations": "._model.operations",
    "pipelining": "._transport.pipelining",
    "printing": "coordinator_common.printing",
    "queue_items": "._recipes.queue_items",
    "quick_imports": "coordinator_common.quick_imports",
    "service_rules": "coordinator_common.services.service_rules",
    "service_settings": "._services.service_settings",
    "service_table": "._services.service_table",
    "snapshots": "._model.snapshots",
    "standard_streams": "coordinator_common.standard_streams",
    "stored_views": "._services.stored_views",
    "tls": "coordinator_common.certificates.tls",
    "tls_probe": "._transport.tls_probe",
    "topic_messages": "._recipes.topic_messages",
    "transport": "._transport",
    "validation": "coordinator_common.validation",
    "watch_cursor": "._model.watch_cursor",
}
"""The new name of each module or package, by its old name below `coordinator_client`.

A new name that begins with a dot is relative to `coordinator_client`. The modules of a listed package have moved with
the package, unless they are listed separately.
"""

GROUPED = {
    "core": "blocks callbacks cleanup cluster_identity connection deadline expiring keepalive keepalive_pool "
    "keepalive_search key_changes keys login numbered_writes own_rights pacing session single_flight "
    "token_renewal txn watch watch_stream watchdog writes",
    "views": "cache joint_keys live_view progress view_saver",
    "services": "balanced_http check_reporter discovery http_transport proxies registration",
    "recipes": "barrier channels coordination counter election lock queues topic_sessions topics",
    "settings": "configuration flag_edits flag_schedules flag_use flags live_config reporter",
    "admin": "accounts administration quotas webhooks",
}
"""The modules that were directly in `_async` and `_sync`, by the folder that they are in now."""

CLIENT |= {
    f"{client}.{name}": f".{client}.{folder}.{name}"
    for client in ("_async", "_sync")
    for folder, names in GROUPED.items()
    for name in names.split()
}

COMMON = {
    "chains": ".certificates.chains",
    "check_definitions": ".services.check_definitions",
    "habits": ".command_hints",
    "reloading": ".certificates.reloading",
    "revoked": ".certificates.revoked",
    "runs": ".services.reregistration",
    "schemes": ".addresses",
    "service_reader": ".services.service_reader",
    "service_rules": ".services.service_rules",
    "tls": ".certificates.tls",
    "x509": ".certificates.x509",
}
"""The same for old names below `coordinator_common`."""

TABLES = {"coordinator_client": CLIENT, "coordinator_common": COMMON}

KEPT = "coordinator_client.cli"
"""The one old name that still exists as a file. Only its submodules have moved."""


class MovedModules:
    """A finder and loader for `sys.meta_path`. Importing an old name returns the moved module itself, not a copy."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        package, _, old_name = name.partition(".")
        first, dot, rest = old_name.partition(".")
        table = TABLES.get(package, {})
        if name == KEPT or (old_name not in table and first not in table):
            return None
        new_name = importlib.util.resolve_name(
            table.get(old_name) or f"{table[first]}{dot}{rest}", package
        )
        if (moved := _locate(new_name)) is None:
            return None
        # This class does not inherit from `importlib.abc.Loader`, which is slow to import and adds nothing.
        return ModuleSpec(name, self, origin=moved.origin, loader_state=moved)  # type: ignore[arg-type]  # see above

    def create_module(self, spec: ModuleSpec) -> None:
        """Lets Python create an empty module, which `exec_module` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        assert module.__spec__ is not None
        sys.modules[module.__name__] = importlib.import_module(module.__spec__.loader_state.name)

    def get_code(self, name: str) -> CodeType | None:
        """Returns the code of the moved module, so that `python -m` can run it under its old name."""
        if (spec := self.find_spec(name)) is None:
            return None
        moved = spec.loader_state
        code: CodeType | None = moved.loader.get_code(moved.name)
        return code


def _locate(name: str) -> ModuleSpec | None:
    """Finds a module without importing its packages, as `importlib.util.find_spec` would.

    Finders run under the global import lock. An import there deadlocks with a thread that imports the same package.
    """
    path = None
    if parent := name.rpartition(".")[0]:
        package = _locate(parent)
        if package is None or (path := package.submodule_search_locations) is None:
            return None
    if (loaded := getattr(sys.modules.get(name), "__spec__", None)) is not None:
        return cast("ModuleSpec", loaded)
    finders = (each for each in sys.meta_path if hasattr(each, "find_spec"))
    return next(filter(None, (finder.find_spec(name, path) for finder in finders)), None)


def install() -> None:
    """Makes the old names importable."""
    # This finder must come first. Otherwise the standard finder would load the modules of a moved package a second
    # time, under their old names.
    sys.meta_path.insert(0, MovedModules())
