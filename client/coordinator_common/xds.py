"""The client ids in xDS bootstrap files.

An xDS client sends the id from its bootstrap file to the node. The id says how that file lists the servers. A node
whose data is stale uses the id to tell whether the client could try another server if the node refused it.
"""

ID_WITH_ONE_SERVER = "coordinator-client/one-server"
ID_WITH_ADDRESS_LIST = "coordinator-client/address-list"
"""The id in a file whose first server entry lists all addresses, followed by one server entry for each node."""
ID_WITH_FALLBACK = "coordinator-client"
"""The id in a file with one server entry for each node."""
