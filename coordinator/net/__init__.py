"""Network code that knows nothing of keys: sockets, TLS, and the gRPC and HTTP servers."""
