"""Health checks of service instances, which the nodes of the cluster divide among themselves and run."""
