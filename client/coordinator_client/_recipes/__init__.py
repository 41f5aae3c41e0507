"""The key layouts and rules of locks, elections, queues and topics.

The blocking and the non-blocking variant of the client share this code.
"""
