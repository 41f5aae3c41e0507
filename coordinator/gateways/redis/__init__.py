"""The gateway that serves the cluster's pub/sub channels over Redis's protocol."""
