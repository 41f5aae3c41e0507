"""Runs the scripts of this folder in the virtual environment of the repository."""

import importlib.util
import os
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def enter(script: str) -> None:
    """Runs `script` again in the repository's virtual environment, if that exists and is not active."""
    prefix = ROOT / ".venv"
    python = prefix / "bin" / "python"
    if python.exists() and Path(sys.prefix).resolve() != prefix.resolve():
        os.execv(python, [str(python), script, *sys.argv[1:]])
    if importlib.util.find_spec("click") is None:
        sys.exit(
            f"{script}: Coordinator is not installed in this checkout; run `make install` first"
        )
