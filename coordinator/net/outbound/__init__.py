"""Connections that a node opens on behalf of users: the networks that they may reach, and name resolution."""
