"""Channels for a program's own gRPC calls, balanced over the instances of a service.

gRPC for Python has no interface for name resolution, so each channel here has a real channel, called sub-channel, for
every instance, and makes each call on one that is connected. `aio_channel` and `blocking_channel` share the other
modules.
"""
