"""Tools that inspect, restore and salvage the data of stopped nodes, and `regain-root` for a running node."""
