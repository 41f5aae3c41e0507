"""TLS options, and the certificates that they name: fields, chains, reloading and revocation."""
