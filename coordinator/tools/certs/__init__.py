"""`coordinator certs`: creates and revokes certificates."""
