"""Records and reports dead services. `catalog/reading/departures.py` decides when a service counts as dead."""
