"""Instances, their checks, and balancing calls over them, for both clients."""
