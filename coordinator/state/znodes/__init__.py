"""ZooKeeper's tree of znodes, over the keys below a prefix; see `gateways/zookeeper/DESIGN.md`."""
