"""The gateway that serves Consul's HTTP API. DESIGN.md describes it."""
