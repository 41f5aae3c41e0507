"""Copies, moves and restores keys with all that belongs to them, for the HTTP API and for `coordctl`."""
