"""Presents the keys below a prefix as ZooKeeper's tree of znodes; see `gateways/zookeeper/DESIGN.md`."""
