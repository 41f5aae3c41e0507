"""Finds the problems of a cluster, for `coordctl doctor`, `coordctl status` and the HTTP API alike."""
