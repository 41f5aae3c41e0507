"""Parts that several gateways share."""
