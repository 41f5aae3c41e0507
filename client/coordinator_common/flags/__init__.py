"""Feature flags: their definitions, and their evaluation for a user. This package does no I/O.

The client library and the nodes evaluate flags with the same code, so that every program gets the same value.
docs/reference/flags.md describes the definitions.
"""
