"""The build hook of both distributions: adds the files that an editable installation must not have."""

import runpy
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGE = Path(__file__).parent / "coordinator_common"


class BuiltFiles(BuildHookInterface):
    """Adds the files of `include-unless-editable` to a build, and the commit that `coordinator_common.commit` reads."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Adds the files without writing to the checkout. A source that already records its commit keeps it."""
        self._folder = tempfile.TemporaryDirectory()
        if version == "editable":
            return
        build_data["force_include"].update(self.config.get("include-unless-editable", {}))
        reader = runpy.run_path(str(PACKAGE / "commit.py"))
        commit, target = reader["find_commit"](PACKAGE), PACKAGE / reader["STAMP"]
        if commit and not target.exists():
            stamp = Path(self._folder.name, target.name)
            stamp.write_text(f"{commit}\n")
            build_data["force_include"][str(stamp)] = str(target.relative_to(self.root))

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Removes the temporary file."""
        self._folder.cleanup()
