"""Scheduled backups, which each node writes to a folder and verifies."""
