"""Executes a command that the kernel kills when its parent process dies.

Run as a program: `die_with_parent.py COMMAND ARGUMENT…`. It uses prctl(PR_SET_PDEATHSIG), which only Linux has, and
which stays in force through exec. It imports only the standard library, because it runs without site-packages.
"""

import ctypes
import errno
import os
import signal
import sys

PR_SET_PDEATHSIG = 1
IGNORED_BY_PYTHON = ("SIGPIPE", "SIGXFSZ")
"""Signals that Python ignores. They are reset, because the command would otherwise ignore them too."""
EXIT_NOT_EXECUTABLE = 126
EXIT_NOT_FOUND = 127


def die_with_parent() -> None:
    """Makes the kernel kill this process when its parent dies. Does nothing on systems other than Linux."""
    if not sys.platform.startswith("linux"):
        return
    ctypes.CDLL(None, use_errno=True).prctl(PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)


def main(command: list[str], environment: dict[bytes, bytes] | None = None) -> int:
    """Like `execute`, but the command dies with this process's parent."""
    parent = os.getppid()
    die_with_parent()
    if os.getppid() != parent:
        # The parent died before the call above took effect.
        return 128 + signal.SIGKILL
    return execute(command, environment)


def execute(command: list[str], environment: dict[bytes, bytes] | None) -> int:
    """Replaces this process with the command. If that fails, returns the exit code that a shell would return."""
    for name in IGNORED_BY_PYTHON:
        signal.signal(getattr(signal, name), signal.SIG_DFL)
    variables = os.environb if environment is None else environment
    try:
        os.execvpe(command[0], command, variables)
    except FileNotFoundError, ValueError:  # An empty name raises ValueError.
        print(f"coordctl: {command[0]}: command not found", file=sys.stderr)
        return EXIT_NOT_FOUND
    except OSError as error:
        if error.errno == errno.ENOEXEC:  # Run a script without "#!" in sh, like cron.
            os.execve("/bin/sh", ["sh", "-c", 'exec "$0" "$@"', *command], variables)
        why = error.strerror
        if error.errno == errno.E2BIG:
            key, value = max(variables.items(), key=lambda each: len(each[1]))
            why = f"{why}; the largest variable is {os.fsdecode(key)}, with {len(value):,} bytes"
        print(f"coordctl: {command[0]}: {why}", file=sys.stderr)
        return EXIT_NOT_EXECUTABLE


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
