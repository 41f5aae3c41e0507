"""Copies and moves subtrees of any size, page by page. `sources.py` yields the items, and `mover.py` writes them."""
