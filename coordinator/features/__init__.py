"""Product features that are built on keys. They plug into a node in the same way as the protocols in `gateways/`."""
