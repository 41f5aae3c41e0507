"""The DNS server, which answers queries for services from the catalog."""
