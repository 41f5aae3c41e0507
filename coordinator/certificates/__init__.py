"""TLS certificates of members, servers and clients: their names, validity and revocation, and reloading them."""
