# Generated from coordinator_client/_async/__init__.py by scripts/unasync.py; edit that file instead.
"""One of the client's two variants. `scripts/gen` generates the blocking variant from the non-blocking variant."""
