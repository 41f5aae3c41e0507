"""The entry point of the command `coordinator`, and of `python -m coordinator`."""

import sys

from coordinator import signals


def main() -> None:
    """Runs the command. Signal handlers are installed first, because the imports take a while."""
    signals.prepare(sys.argv[1:])
    from coordinator import cli

    cli.main()


if __name__ == "__main__":
    main()
