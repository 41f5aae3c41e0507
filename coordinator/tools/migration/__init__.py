"""Imports data from etcd, ZooKeeper and Consul, and exports data to them."""
