"""Offline tools that inspect, restore and salvage the data of stopped nodes."""
