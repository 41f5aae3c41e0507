"""Configuration documents: reading, merging, and typed values for programs (docs/guides/app-settings.md)."""
