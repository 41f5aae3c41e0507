"""Moves subtrees of any size, a page at a time: `sources` yield items, and the `mover` writes them to a cluster."""
