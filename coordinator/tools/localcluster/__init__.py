"""Runs several nodes on this machine, for `coordinator cluster` and for tests.

layout        the nodes, their ports, and the files in a cluster's folder
certificates  creates the certificates of a cluster with TLS
launch        starts, finds, signals and ends the processes of nodes
polling       repeats a check until a timeout
probe         requests the status of running nodes
cluster       the operations on a cluster: start, stop, kill, pause, restart, join
terminal      output at a terminal: logs with prefixes, instructions
command       the command line
"""
