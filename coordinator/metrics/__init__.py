"""The measurements that the parts of a node take, and their conversion to Prometheus metrics."""
