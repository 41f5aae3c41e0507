"""The metadata names with which imports and bridges mark their copies, so that a copy is never copied back."""

IMPORTED = "imported-from"
"""On the nodes that `import-consul` writes."""
BRIDGED = "bridged-from"
"""On a bridge's copy of an instance: the registries that it came through, from the first on, separated by commas."""
