"""Records and reports dead services. `catalog/dead_services.py` defines when a service counts as dead."""
