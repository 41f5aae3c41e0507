"""The key layouts and rules of locks, elections, queues and topics.

The blocking and the asyncio client share this code.
"""
