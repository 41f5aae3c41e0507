"""The metadata keys that mark service instances as copied from another registry, so they are never copied back."""

IMPORTED = "imported-from"
"""The metadata key that marks the Consul nodes (machines) which `import-consul` adds to the service catalog."""
BRIDGED = "bridged-from"
"""The metadata key that marks a service instance which `bridge-consul` or `bridge-eureka` has copied.

Its value lists the registries that the instance came through, separated by commas, with the original's registry first.
"""
