"""Configuration documents: reading, merging, and typed values for programs (docs/reference/documents.md)."""
