"""Detects whether this member is stale, overloaded, unhealthy or corrupted, and polls the other members."""
