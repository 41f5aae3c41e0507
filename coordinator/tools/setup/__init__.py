"""Sets up a cluster on several machines: `coordinator init` and `coordinator systemd`."""
