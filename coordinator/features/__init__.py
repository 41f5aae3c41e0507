"""Product features that are built on the key-value store.

They plug into a node in the same way as the protocols in `gateways/`.
"""
