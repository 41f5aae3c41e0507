"""Compiles the modules in which nodes spend most of their time, with mypyc.

A wheel contains them as extension modules, next to their sources, if it is built with HATCH_BUILD_HOOKS_ENABLE=1.
Otherwise nothing of this file runs, and the same sources are interpreted.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

MODULES = (
    "api/convert",
    "api/encoded_keys",
    "api/kv",
    "api/pipeline",
    "api/render",
    "net/grpc/front/connection",
    "net/grpc/front/request_headers",
    "net/grpc/front/responses",
    "net/grpc/front/server_state",
    "net/protobuf",
    "node/barriers",
    "node/numbered_writes",
    "node/proposals",
    "node/requests",
    "node/selector_index",
    "node/space",
    "node/watches",
    "state/consul/entries",
    "state/copy_on_write",
    "state/digest",
    "state/history",
    "state/keyspace",
    "state/machine",
    "state/scrub",
    "state/sessions",
    "state/transaction",
    "state/view",
)
"""They call each other without the interpreter. Compiling the HTTP/2 protocol as well made nothing faster."""


class CompilingHook(BuildHookInterface[Any]):
    """Adds the compiled modules to a wheel. An editable installation runs the sources."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Called before the wheel is built."""
        if version != "standard":
            return
        self._built = tempfile.TemporaryDirectory()
        compiled = compile_modules(Path(self.root), Path(self._built.name))
        for path in compiled.rglob("*.*"):
            build_data["force_include"][str(path)] = path.relative_to(compiled).as_posix()
        build_data["infer_tag"] = True
        build_data["pure_python"] = False

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Called after the wheel was built."""
        if version == "standard":
            self._built.cleanup()


def compile_modules(root: Path, target: Path) -> Path:
    """Compiles the modules of a source tree into a folder; returns where the extension modules are."""
    from mypyc.build import mypycify
    from setuptools import Distribution

    os.environ["MYPYPATH"] = str(root / "client")
    with contextlib.chdir(root):
        extensions = mypycify(
            [
                "--config-file=",
                "--follow-imports=silent",
                "--ignore-missing-imports",
                f"--cache-dir={target / 'cache'}",
                *(f"coordinator/{module}.py" for module in MODULES),
            ],
            group_name="coordinator",
            target_dir=str(target / "source"),
            debug_level="0",
        )
        distribution = Distribution({"name": "coordinator", "ext_modules": extensions})
        command = distribution.get_command_obj("build_ext")
        command.build_lib = str(target / "lib")
        command.build_temp = str(target / "objects")
        command.ensure_finalized()
        command.run()
    return target / "lib"
