"""The endpoint `/metrics` for Prometheus, and the collectors of the node's own metrics."""
