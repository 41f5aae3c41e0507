"""Carries the client's calls to a node, over the client's own HTTP/2 implementation or through grpcio.

See DESIGN.md.
"""
