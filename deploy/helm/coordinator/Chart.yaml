apiVersion: v2
name: coordinator
description: A Raft cluster for service discovery, configuration and locks, with mutual TLS, authentication and backups
type: application
# `make manifests` sets both versions to the server's version.
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.26.0-0"
