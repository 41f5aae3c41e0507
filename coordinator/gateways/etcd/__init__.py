"""The gateway that serves etcd's v3 API, over gRPC and as JSON."""
