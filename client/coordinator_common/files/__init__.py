"""Reads the files that users supply, and writes private files for them."""
