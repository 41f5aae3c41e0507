"""Consul's services, nodes and checks, as a view of the catalog. DESIGN.md describes how they are stored."""
