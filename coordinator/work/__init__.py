"""Keeps long work from delaying consensus: in steps on the event loop, or in worker processes."""
