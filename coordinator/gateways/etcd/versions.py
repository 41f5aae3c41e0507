"""The version of etcd whose API is served. Clients check it before they use newer features."""

ETCD_VERSION = "3.7.4"
"""The version of a server. With `RejectOldCluster`, the Go client refuses one that is two minor versions behind it."""
CLUSTER_VERSION = "3.7.0"
"""The version that all members support. Those of earlier releases report 3.5, but serve the same calls."""
