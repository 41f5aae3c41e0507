"""The entry point of the command `coordctl`, whose code is in the package `coordctl`.

The command starts here so that it always runs with the library of its own release. That matters if an older release of
the client is installed beside the server: Python then finds the older `coordinator_client`, whose `cli` contains that
older release's own `coordctl`.
"""

from coordctl import main

__all__ = ["main"]

if __name__ == "__main__":
    main()
