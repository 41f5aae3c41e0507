"""How the client's calls reach a node: over HTTP/2 of its own, or through grpcio. See DESIGN.md."""
