"""Checks documents against JSON Schemas, for nodes and for `coordctl config push`. Needs jsonschema-rs."""
