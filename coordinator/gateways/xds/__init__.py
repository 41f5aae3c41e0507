"""The gateway that serves the catalog over xDS, the discovery protocol of gRPC's built-in load balancing."""
