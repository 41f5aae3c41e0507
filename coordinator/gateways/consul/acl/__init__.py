"""Consul's ACL tokens, policies and roles, implemented with the cluster's users and roles."""
