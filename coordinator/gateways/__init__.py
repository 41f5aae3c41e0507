"""The gateways, with one folder for each protocol. `plugins/interface.py` describes how they attach to a node."""

import sys

from coordinator.plugins import interface

# Gateways that were written for earlier releases import `plugins.interface` as `gateways.interface`.
sys.modules[f"{__name__}.interface"] = interface
