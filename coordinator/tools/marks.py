"""The metadata names with which imports and bridges mark their copies, so that a copy is never copied back."""

IMPORTED = "imported-from"
"""The metadata name that marks the catalog nodes which `import-consul` writes."""
BRIDGED = "bridged-from"
"""The metadata name that marks a bridge's copy of an instance.

Its value lists the registries that the instance came through, separated by commas, with the original's registry first.
"""
