"""The catalog of services and their instances.

`reading/` answers queries, and `writing/` changes instances. The modules beside them define the format and the rules
that both use. `catalog.py` keeps a node's index current, and `interface.py` is what APIs and gateways see of it.
"""
