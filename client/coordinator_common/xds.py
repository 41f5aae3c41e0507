"""The ids in xDS bootstrap files. They tell a stale node whether a client that it refuses has other servers to try."""

ID_WITH_ONE_SERVER = "coordinator-client/one-server"
ID_WITH_ADDRESS_LIST = "coordinator-client/address-list"
"""The first server is a list of all addresses, and each node follows as a server of its own."""
ID_WITH_FALLBACK = "coordinator-client"
"""Each node is a server of its own. All files of earlier releases have this id, too."""
