"""The native gRPC API, `coordinator.v1`: validates requests, passes them to the node, and encodes the replies."""
