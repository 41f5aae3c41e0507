"""The node's HTTP/1.1 server, and its liveness and readiness probes."""
