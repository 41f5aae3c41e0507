"""Keeps one user from taking what others need: fair shares of the limits, and the quotas that operators set."""
