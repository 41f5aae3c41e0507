"""The settings of Consul that an agent has no use for. A name includes all below it; `*` stands for any ending."""

from __future__ import annotations

from fnmatch import fnmatchcase

_IGNORED = """
    acl.*_ttl acl.down_policy acl.enable_key_list_policy acl.enable_token_replication
    acl.tokens.* acl_agent_master_token acl_datacenter acl_down_policy acl_enable_key_list_policy
    acl_enforce_version_8 acl_master_token acl_replication_token acl_ttl addresses.grpc* addresses.https
    advertise_addr_* advertise_reconnect_timeout alt_domain audit auto_config auto_encrypt auto_reload_config
    autopilot bootstrap bootstrap_expect ca_path cache check_output_max_size cloud config_entries connect
    default_intention_policy default_query_time disable_* discard_check_output discovery_max_stale dns_config
    enable_* encrypt encrypt_verify_* experiments gossip_lan gossip_wan http_config kv_max_value_size license_path
    limits locality log_file log_rotate_* max_query_time non_voting_server partition peering performance pid_file
    ports.* primary_* protocol raft_* read_replica reconnect_timeout* recursor* rejoin_after_leave reporting
    request_limits retry_interval* retry_join_wan retry_max* rpc segment* serf_* server server_name
    server_rejoin_age_max session_ttl_min start_join_wan syslog_facility telemetry tls tls_* translate_wan_addrs ui
    ui_* unix_sockets use_streaming_backend verify_* xds
"""

_NO_HTTPS = "the agent serves only HTTP, to the programs on its host"
_OWN_CERTIFICATE = "give the agent a certificate from `coordinator certs` instead"
_REFUSED = {
    "server": "this is the file of a server: run `coordinator serve` there",
    "ports.https": _NO_HTTPS,
    "verify_incoming_https": _NO_HTTPS,
    "tls.https.verify_incoming": _NO_HTTPS,
    "http_config.block_endpoints": "endpoints can't be blocked: limit the rights of tokens instead",
    "http_config.allow_write_http_from": "writes can't be limited by address: use tokens instead",
    "auto_encrypt.tls": _OWN_CERTIFICATE,
    "auto_config.enabled": _OWN_CERTIFICATE,
    "ca_path": "put the authorities into one file, and name it in ca_file",
    "tls.*.ca_path": "put the authorities into one file, and name it in ca_file",
    "audit.enabled": "the nodes write the audit log",
    "partition": "there are no partitions",
    "segment": "there are no segments",
}


def refusal(name: str, value: object) -> str:
    """Returns why ignoring a setting would weaken security; empty: it would not."""
    if not value or value in (-1, "default"):
        return ""
    return next((why for pattern, why in _REFUSED.items() if fnmatchcase(name, pattern)), "")


def is_known(name: str) -> bool:
    """Returns whether Consul has a setting. Others are refused: they may be misspelt ones that matter."""
    return any(
        fnmatchcase(name, each) or fnmatchcase(name, f"{each}.*") for each in _IGNORED.split()
    )
