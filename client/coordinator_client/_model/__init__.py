"""The values that calls take and return, and the state of watches and sessions, for both clients."""
