"""Validates the documents in writes against their schemas, before the writes enter the log."""
