"""Starts and supervises the commands that coordctl runs for its user, as in `coordctl lock` and `coordctl register`."""
