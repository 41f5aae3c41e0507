"""Copies and moves subtrees of any size, page by page. `sources.py` reads the keys, and `mover.py` writes them."""
