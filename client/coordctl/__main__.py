"""`python -m coordctl` is the command `coordctl`. It starts through the command's entry point."""

from coordinator_client.cli import main

main()
