"""The key layouts and rules of locks, elections, queues and topics, which both variants of the client share."""
