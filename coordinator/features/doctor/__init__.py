"""The server's part of `coordctl doctor`, which diagnoses problems of a cluster."""
