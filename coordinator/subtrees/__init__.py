"""Copies, moves and restores keys together with their metadata, for the HTTP API and for `coordctl`."""
