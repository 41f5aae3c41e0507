"""Output of `coordinator cluster` at a terminal: colours, logs, instructions."""

import os
import re
import shlex
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from coordinator.tools.localcluster.certificates import client_tls
from coordinator.tools.localcluster.layout import Node, default_folder
from coordinator_common.standard_streams import drop_output
lazy from coordinator_common.certificates.tls import VARIABLES

COLOURS = (36, 33, 35, 32, 34, 31)
"""Colour codes for the prefixes of nodes, used in turn (ECMA-48, select graphic rendition)."""
READ_SIZE_BYTES = 64 * 1024
LEVEL_VARIABLE = "COORDINATOR_LOG_LEVEL"
ROUTINE = re.compile(
    r'\S+ \[(info|debug) *\] |\{.*"level": "(info|debug)", "timestamp": "[^"]*"\}$'
)
"""Matches a log line below the level `warning`, as text or as JSON."""
FEWER_FILES = re.compile(r'(?=.*the system allows fewer open files).*\ballowed(?:=|": )(\d+)')
"""Matches a node's warning that it has reduced its connection limits. Group 1 is the limit of open files."""
OPEN_FILES_ENOUGH = 4096
"""The lowest limit on open files at which the warning `FEWER_FILES` is hidden.

With this limit, a node still accepts 1,500 clients, which is enough for a cluster on one machine.
"""


def colour(text: str, code: int) -> str:
    has_colours = sys.stdout.isatty() and "NO_COLOR" not in os.environ
    return f"\x1b[{code}m{text}\x1b[0m" if has_colours else text


def print_lines(*lines: str) -> None:
    """Prints lines. If the reader of a pipe, such as `head`, has ended, it drops the output without an error."""
    try:
        for line in lines:
            print(line)
        sys.stdout.flush()
    except OSError:
        drop_output()


def needs_attention(line: str) -> bool:
    """Returns whether a log line reports a problem. Lines in an unknown format, such as tracebacks, count too."""
    if fewer := FEWER_FILES.match(line):
        return int(fewer[1]) < OPEN_FILES_ENOUGH
    return not ROUTINE.match(line)


class LogView:
    """Reads new lines from the logs of nodes, and puts the name of the node before each line."""

    def __init__(self, nodes: Sequence[Node], *, quiet: bool = False) -> None:
        """Starts at the current end of each log. With `quiet`, it skips the lines that need no attention."""
        self._quiet = quiet
        width = max((len(node.name) for node in nodes), default=0)
        self._logs = [
            _Log(node.log, colour(f"{node.name:<{width}} │ ", COLOURS[i % len(COLOURS)]))
            for i, node in enumerate(nodes)
        ]

    def read(self) -> list[str]:
        """Returns the complete lines added since the last call."""
        return [
            log.prefix + line
            for log in self._logs
            for line in log.read_lines()
            if not self._quiet or needs_attention(line)
        ]


class _Log:
    """A log file that is read while it grows."""

    def __init__(self, path: Path, prefix: str) -> None:
        self.prefix = prefix
        self._path = path
        self._position = path.stat().st_size if path.exists() else 0
        self._rest = b""

    def read_lines(self) -> list[str]:
        try:
            with self._path.open("rb") as file:
                file.seek(self._position)
                added = file.read(READ_SIZE_BYTES)
        except OSError:
            return []
        self._position += len(added)
        *lines, self._rest = (self._rest + added).split(b"\n")
        return [line.decode(errors="replace") for line in lines]


def instructions(nodes: Sequence[Node], leader: str, *, tls: bool = False) -> str:
    """Returns the message that a new cluster is ready: its nodes, and how to use them."""
    listed = "\n".join(
        f"  {node.name}  {node.client}{'  leads' if node.name == leader else ''}" for node in nodes
    )
    endpoints = ",".join(node.client for node in nodes)
    folder = Path(nodes[0].data_dir).parent
    number = "1 node is" if len(nodes) == 1 else f"{len(nodes)} nodes are"
    coordctl = command("coordctl", "coordinator_client.cli")
    # Don't suggest the web page with TLS, because a browser would need a client certificate.
    page = "" if tls else f"Open http://{nodes[0].client}/ in a browser to see them.\n"
    return f"""
{number} ready, data and logs are in {shorten(folder)}:
{listed}

{page}Use them from another terminal:
  export COORDINATOR_ENDPOINTS={endpoints}
{_export_tls(folder) if tls else ""}  {coordctl} put /greeting hello
  {coordctl} get /greeting
  {coordctl} status
"""


def _export_tls(folder: Path) -> str:
    """Returns the shell commands that configure TLS for coordctl in another terminal."""
    files = client_tls(folder)
    exported = "".join(
        f"  export {VARIABLES[field]}={shlex.quote(str(getattr(files, field)))}\n"
        for field in ("ca_file", "cert_file", "key_file")
    )
    return f"{exported}  # or with the options --cacert, --cert and --key\n"


def command(name: str, module: str) -> str:
    """Returns what to type in another terminal to run the command `name`.

    If that command is not installed, the result runs `python -m` with `module` instead.
    """
    installed = Path(sys.executable).parent / name
    if sys.prefix == sys.base_prefix and shutil.which(name):
        return name
    if not installed.exists():
        # Run the module instead. The script coordctl can be missing because both the server and the client package
        # install it, and uninstalling either one removes it; see docs/start/install.md.
        return f"{shlex.quote(shorten(Path(sys.executable)))} -m {module}"
    found = Path(shutil.which(name) or installed)
    # Another terminal may not have this virtual environment on its PATH. So show the command's path, unless PATH leads
    # to the command through a link outside the virtual environment.
    linked = found != installed and found.samefile(installed)
    return name if linked else shlex.quote(shorten(installed))


def data_dir_option(folder: Path) -> str:
    """Returns the option that selects the folder of a cluster; empty for the default folder."""
    default = folder == default_folder().absolute()
    return "" if default else f" --data-dir {shlex.quote(shorten(folder))}"


def shorten(path: Path) -> str:
    """Returns a path relative to the current folder if it is below that folder."""
    return str(path.relative_to(Path.cwd())) if path.is_relative_to(Path.cwd()) else str(path)
