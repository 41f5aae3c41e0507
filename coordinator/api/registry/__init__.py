"""The gRPC service `coordinator.v1.Registry`: registration and discovery of service instances."""
