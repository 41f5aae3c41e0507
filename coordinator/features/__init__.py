"""Product features that are built on keys. They run on the same host as the protocols in `gateways/`."""
