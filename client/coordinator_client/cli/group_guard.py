"""Kills a process group when the process that started it dies.

Run as a program. It reads the id of the group from its standard input, and kills the group when that is closed, which
the kernel does however the parent dies. A parent that no longer needs it kills it. It imports only the standard
library, because it runs without site-packages.
"""

import contextlib
import os
import signal
import sys

if __name__ == "__main__":
    # systemd sends these to all processes of a service.
    for name in ("SIGTERM", "SIGHUP", "SIGINT", "SIGQUIT", "SIGUSR1", "SIGUSR2"):
        signal.signal(getattr(signal, name), signal.SIG_IGN)
    if group := sys.stdin.read():
        with contextlib.suppress(OSError):
            os.killpg(int(group), signal.SIGKILL)
