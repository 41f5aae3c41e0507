"""The entry point of the command `coordctl`, whose code is in the package `coordctl`.

The command starts here so that it always runs with the library of its own release. That matters where the client's
distribution of an older release is installed beside the server's: Python then finds the older `coordinator_client`,
which contains its own `coordctl`.
"""

from coordctl import EXIT_USAGE, main

__all__ = ["EXIT_USAGE", "main"]

__path__: list[str] = []
"""Lets Python ask `_moved.py` for former modules such as `coordinator_client.cli.keys`."""

if __name__ == "__main__":
    main()
