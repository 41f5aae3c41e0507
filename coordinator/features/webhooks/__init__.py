"""Webhooks, which deliver changes of keys to HTTP servers."""
