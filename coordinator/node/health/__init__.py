"""Detects whether this member is out of date, overloaded, unhealthy or corrupted, and polls the other members."""
