"""The CPU time of every feature through every interface, beside the real peers: `make bench ARGS=--operations`."""
