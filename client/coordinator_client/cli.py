"""The entry point of the command `coordctl`, whose code is in the package `coordctl`.

The command starts here so that it always runs with the library of its own release. That matters if an older release of
the client is installed beside the server: Python then finds the older `coordinator_client`, whose `cli` contains that
older release's own `coordctl`.
"""

from coordctl import EXIT_USAGE, main

__all__ = ["EXIT_USAGE", "main"]

__path__: list[str] = []
"""Makes this module a package, so that Python asks `_moved.py` for old names like `coordinator_client.cli.keys`."""

if __name__ == "__main__":
    main()
