"""Defines how plug-ins, which are the gateways, the features and the health checks, attach to a node."""
