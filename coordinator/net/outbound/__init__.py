"""Connections that a node opens for its users: which networks they may reach, and names resolved accordingly."""
