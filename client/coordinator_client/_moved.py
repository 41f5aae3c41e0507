"""Keeps the module paths of version 0.1 working: `coordinator_client.tls` is `coordinator_client._shared.tls`."""

from __future__ import annotations

import importlib.util
import sys
from collections.abc import Sequence
from importlib.machinery import ModuleSpec
from types import ModuleType

PACKAGE = "coordinator_client."

MOVED = {
    "balancing": "_services.balancing",
    "cached_keys": "_model.cached_keys",
    "calls": "_model.calls",
    "channel_messages": "_model.channel_messages",
    "checks": "_services.checks",
    "clock": "_process.clock",
    "compares": "_model.compares",
    "configuration": "_shared.configuration",
    "credentials": "_transport.credentials",
    "failures": "_transport.failures",
    "flags": "_shared.flags",
    "forks": "_process.forks",
    "grpc_channels": "_services.grpc_channels",
    "grpc_start": "_process.grpc_start",
    "http2": "_shared.http2",
    "http_retries": "_services.http_retries",
    "instances": "_services.instances",
    "keepalive_schedule": "_model.keepalive_schedule",
    "leaders": "_recipes.leaders",
    "lock_rules": "_recipes.lock_rules",
    "model": "_model.values",
    "operations": "_model.operations",
    "pipelining": "_transport.pipelining",
    "printing": "_shared.printing",
    "queue_items": "_recipes.queue_items",
    "quick_imports": "_shared.quick_imports",
    "service_rules": "_shared.service_rules",
    "service_settings": "_services.service_settings",
    "service_table": "_services.service_table",
    "snapshots": "_model.snapshots",
    "standard_streams": "_shared.standard_streams",
    "stored_views": "_services.stored_views",
    "tls": "_shared.tls",
    "tls_probe": "_transport.tls_probe",
    "topic_messages": "_recipes.topic_messages",
    "transport": "_transport",
    "validation": "_shared.validation",
    "watch_cursor": "_model.watch_cursor",
}
"""Old and new names. The modules of a package have moved with it."""


class MovedModules:
    """A finder and loader for `sys.meta_path`. An old name gives the same module as the new one, not a copy."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if not name.startswith(PACKAGE):
            return None
        first, dot, rest = name.removeprefix(PACKAGE).partition(".")
        if first not in MOVED:
            return None
        new_name = f"{PACKAGE}{MOVED[first]}{dot}{rest}"
        if importlib.util.find_spec(new_name) is None:
            return None
        # `importlib.abc.Loader` takes long to import, and adds nothing.
        return ModuleSpec(name, self, loader_state=new_name)  # type: ignore[arg-type]  # see above

    def create_module(self, spec: ModuleSpec) -> None:
        """Lets Python create an empty module, which `exec_module` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        assert module.__spec__ is not None
        sys.modules[module.__name__] = importlib.import_module(module.__spec__.loader_state)


def install() -> None:
    """Makes the old names importable."""
    # First, as the usual finder would load the modules of a moved package a second time, under their old names.
    sys.meta_path.insert(0, MovedModules())
