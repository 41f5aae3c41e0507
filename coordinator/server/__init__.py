"""Puts a node together: its parts, and the gateways that run on it."""
