"""Service instances, their health checks, and load balancing, for both the blocking and the asyncio client."""
