"""The types that calls take and return, and the state of watches and sessions.

The blocking and the asyncio client share this package.
"""
