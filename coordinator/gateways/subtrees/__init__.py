"""Serves `coordinator.subtrees` over gRPC."""
