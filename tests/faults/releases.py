"""Earlier releases, with their source from the history of this repository. They run in the current environment."""

import os
import subprocess
from pathlib import Path

TOP = Path(__file__).parents[2]
EARLY_BUILD = "8f49266"
"""The build that was released before 0.1.0. It supports version 1 of the state."""
V0_1_0 = "12f9a23"
"""Release 0.1.0. It supports version 2 of the state."""
V0_2_0_EARLY = "33f94af"
"""The first of the two releases that are called 0.2.0. It supports version 3 of the state."""
V0_2_0 = "2aa2b15d"
"""The second release that is called 0.2.0."""
V0_3_0 = "d66f0abd"
"""Release 0.3.0. It supports version 4 of the state."""
V0_4_0 = "82f0a555"
"""Release 0.4.0. It supports version 5 of the state."""
V0_5_0 = "f180e1f8"
"""Release 0.5.0. It supports version 5 of the state."""
V0_6_0 = "91d3367d"
"""Release 0.6.0. It supports version 5 of the state."""
V0_7_0 = "5fbfda0d"
"""Release 0.7.0. It supports version 5 of the state."""
V0_8_0 = "de2d31a2"
"""The newest release, 0.8.0. It supports version 5 of the state."""


def unpack(commit: str, folder: Path) -> Path | None:
    """Extracts the programs of a commit to a folder. Returns None if the history is not available."""
    archive = subprocess.run(
        ["git", "archive", commit, "coordinator", "client"],
        cwd=TOP,
        capture_output=True,
        check=False,
    )
    if archive.returncode:
        return None
    folder.mkdir(parents=True)
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
    return folder


def environment(source: Path) -> dict[str, str]:
    """Returns the environment variables with which Python imports server and client from `source`."""
    return {"PYTHONPATH": os.pathsep.join((str(source), str(source / "client")))}
