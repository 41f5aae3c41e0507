"""Consul's services, nodes and checks, as a view of the catalog. `records.py` describes what is stored for them."""
