"""Keeps one user from taking the resources that others need: fair-share limits, and the quotas that operators set."""
