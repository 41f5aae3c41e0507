"""Validates configuration documents against their schemas, before the writes enter the Raft log."""
