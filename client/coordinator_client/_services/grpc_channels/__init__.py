"""Channels for a program's own gRPC calls, balanced over the instances of a service.

gRPC for Python has no interface for custom name resolution. So a balanced channel keeps a real gRPC channel, called a
sub-channel, for every instance, and makes each call on a sub-channel that is connected. `aio_channel` and
`blocking_channel` are the two balanced channels, and share the other modules.
"""
