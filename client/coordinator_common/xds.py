"""The client ids in xDS bootstrap files.

When a node refuses a client because the node's data is stale, the id tells the node whether that client has other
servers to try.
"""

ID_WITH_ONE_SERVER = "coordinator-client/one-server"
ID_WITH_ADDRESS_LIST = "coordinator-client/address-list"
"""The id in a file whose first server entry lists all addresses, followed by one server entry for each node."""
ID_WITH_FALLBACK = "coordinator-client"
"""The id in a file with one server entry for each node. All files written by earlier releases have this id, too."""
