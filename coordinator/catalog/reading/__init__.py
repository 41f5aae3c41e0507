"""The code that reads the catalog: its index, lists, subscriptions and history. It never writes a key."""
