"""Runs `coordctl` as a process against a cluster."""

import contextlib
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from click.testing import CliRunner, Result

from coordctl.commands import root


class Shell:
    """Runs coordctl with the endpoints of a cluster in its environment."""

    def __init__(self, endpoints: str, command: Path) -> None:
        self.command = str(command)
        self.environment = os.environ | {
            "COORDINATOR_ENDPOINTS": endpoints,
        }

    def run(self, *arguments: str, code: int = 0, stdin: bytes = b"") -> Result:
        """Runs a command within this program, which is faster."""
        runner = CliRunner(env=self.environment, catch_exceptions=False)
        done = runner.invoke(root, arguments, input=stdin, prog_name="coordctl")
        assert done.exit_code == code, done.output
        return done

    def run_program(self, *arguments: str, code: int = 0) -> str:
        """Runs a command as a separate program, and returns its output."""
        done = subprocess.run(
            [self.command, *arguments],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            env=self.environment,
            timeout=60,
            check=False,
        )
        assert done.returncode == code, done.stdout + done.stderr
        assert "Traceback" not in done.stderr, done.stderr
        return done.stdout

    def text(self, *arguments: str, code: int = 0, stdin: bytes = b"") -> str:
        return self.run(*arguments, code=code, stdin=stdin).stdout

    def json(self, *arguments: str, code: int = 0, stdin: bytes = b"") -> Any:
        return json.loads(self.text(*arguments, "-o", "json", code=code, stdin=stdin))

    @contextlib.contextmanager
    def running(self, *arguments: str) -> Iterator[subprocess.Popen[str]]:
        running = subprocess.Popen(
            [self.command, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            env=self.environment,
        )
        try:
            yield running
        finally:
            if running.poll() is None:
                running.kill()
            running.communicate(timeout=10)
