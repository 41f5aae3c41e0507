"""The gateways, with one folder for each protocol. `plugins/interface.py` describes how they attach to a node."""
