"""The Hatch build hook of the server and client packages. It adds extra files to non-editable builds."""

import runpy
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGE = Path(__file__).parent / "coordinator_common"


class BuiltFiles(BuildHookInterface):
    """Adds the files listed in `include-unless-editable` to a build, and a file that records the Git commit."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Adds the files without writing to the source tree. An existing file that records the commit is kept."""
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
