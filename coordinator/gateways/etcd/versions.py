"""The version of etcd whose API is served. Clients check it before they use newer features."""

ETCD_VERSION = "3.7.4"
"""The version that this server reports.

With `RejectOldCluster`, the Go client refuses a server that is two minor versions older than the client.
"""
CLUSTER_VERSION = "3.7.0"
"""The etcd version that is reported for the whole cluster."""
