"""The gateway that serves ZooKeeper's client protocol. DESIGN.md describes it."""
