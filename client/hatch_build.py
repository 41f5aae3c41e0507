"""The build hook of both distributions: records the commit from which they are built."""

import runpy
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGE = Path(__file__).parent / "coordinator_client"


class CommitStamp(BuildHookInterface):
    """Adds the file that `_shared/commit.py` reads, without writing to the checkout."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Skips an editable installation, which follows its checkout, and a source that has the file already."""
        self._folder = tempfile.TemporaryDirectory()
        reader = runpy.run_path(str(PACKAGE / "_shared" / "commit.py"))
        commit, target = reader["find_commit"](PACKAGE), PACKAGE / reader["STAMP"]
        if commit and version != "editable" and not target.exists():
            stamp = Path(self._folder.name, target.name)
            stamp.write_text(f"{commit}\n")
            build_data["force_include"][str(stamp)] = str(target.relative_to(self.root))

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Removes the temporary file."""
        self._folder.cleanup()
