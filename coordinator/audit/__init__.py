"""The audit log, in which each node records logins, denied requests and administrative calls."""
