"""The keys and rules of locks, elections, queues and topics, for both clients."""
