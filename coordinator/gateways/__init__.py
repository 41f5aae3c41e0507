"""Gateways, which serve the cluster over further protocols. `interface.py` describes how they plug into a node."""
