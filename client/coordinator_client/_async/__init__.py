"""One of the client's two variants. `scripts/gen` generates the blocking variant from the non-blocking variant."""
