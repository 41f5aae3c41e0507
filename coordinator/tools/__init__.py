"""The commands of `coordinator` that do not run a node."""
