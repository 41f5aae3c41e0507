"""The Python programs of the manual pass mypy, so readers can copy them into checked code."""

import os
import subprocess
import sys

import pytest

from scripts.environment import ROOT
from tests.support.manual_blocks import of


@pytest.mark.ci
@pytest.mark.timeout(600)
def test_the_programs_pass_mypy(tmp_path) -> None:
    # The pages for developers have sketches of the server's parts, not programs.
    blocks = [block for block in of("python") if block.page.parent.name != "develop"]
    programs = [block for block in blocks if "from" not in block.words]
    assert programs
    for block in programs:
        page = "_".join(block.page.relative_to(ROOT).with_suffix("").parts)
        # Pad with empty lines, so that the line numbers in errors match the page.
        (tmp_path / f"{page}_{block.line}.py").write_text("\n" * block.line + block.text)
    options = "--check-untyped-defs", "--follow-imports=silent", "--ignore-missing-imports"
    done = subprocess.run(
        [sys.executable, "-m", "mypy", "--config-file=", *options, "."],
        cwd=tmp_path,
        env=os.environ | {"MYPYPATH": str(ROOT / "client")},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr
