"""The front: the built-in gRPC server, which is the default and has its own implementation of HTTP/2."""
