"""Feature flags: their HTTP endpoints, their evaluation for OpenFeature clients, and gradual rollouts."""
