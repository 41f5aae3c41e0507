"""`python -m coordctl` runs the command `coordctl`, through the same entry point as the installed script."""

from coordinator_client.cli import main

main()
