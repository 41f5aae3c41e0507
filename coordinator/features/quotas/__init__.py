"""The HTTP endpoints and the metrics for quotas. `shares/` enforces the quotas."""
