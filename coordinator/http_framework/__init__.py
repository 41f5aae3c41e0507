"""The framework of the JSON API below `/api/v1`, which gateways and features add their endpoints to."""
