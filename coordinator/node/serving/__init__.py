"""Helpers that the APIs and gateways share. They are built on the `Node` interface."""
