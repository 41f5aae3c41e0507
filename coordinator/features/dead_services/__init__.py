"""Records and reports dead services. `catalog/departures.py` decides when a service counts as dead."""
