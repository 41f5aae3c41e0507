"""Keeps long work from delaying consensus, by running it in steps on the event loop or in worker processes."""
