"""Lists how the agent treats each setting and flag of Consul up to 1.22.

The manual's reference for the agent is generated from these lists.
"""

from typing import NamedTuple

HONOURED, REFUSED, HARMLESS = "honoured", "refused", "harmless"


class Group(NamedTuple):
    """Settings that are treated alike."""

    treatment: str
    names: str
    """The names, separated by spaces.

    The name of a configuration block, such as `tls`, stands for all settings in the block that are not listed
    separately.
    """
    remark: str
    """The explanation in the manual. For refused settings, it is also the error message."""
    accepted: tuple[object, ...] = (False, "", [], -1, "default")
    """The values that the agent accepts even for an unsupported setting, because they match what it does anyway."""


def _tls(names: str) -> str:
    """Expands TLS setting names to their three forms: top-level, in `tls.defaults`, and in `tls.internal_rpc`."""
    places = "", "tls.defaults.", "tls.internal_rpc."
    return " ".join(place + name for name in names.split() for place in places)


_RIGHTS = "[rights at an agent](../clients/consul-agent.md#rights-at-an-agent)"
_OUTAGE = "[an agent without its cluster](../clients/consul-agent.md#an-agent-without-its-cluster)"

# fmt: off
GROUPS = (
    Group(HONOURED, "service services check checks", "a host may have up to 1,000 services, each with up to 31 checks"),
    Group(HONOURED, "watches",
          "all seven types of watches are supported, with `args`, `handler` or `http_handler_config`"),
    Group(HONOURED, "node_name node_id node_meta tagged_addresses datacenter data_dir",
          "while an agent is running, no other agent can use its `node_name`"),
    Group(HONOURED, "advertise_addr advertise_addr_ipv4 advertise_addr_ipv6 advertise_addr_wan advertise_addr_wan_ipv4 "
          "advertise_addr_wan_ipv6 bind_addr client_addr addresses.http addresses.dns ports.http ports.dns",
          "an address must be an IP address or a [template](#address-templates); Unix sockets are not supported"),
    Group(HONOURED, "retry_join start_join",
          "these settings name the hosts of the cluster's nodes, unless you give `--nodes`; cloud auto-join "
          "(`provider=`) is not supported"),
    Group(HONOURED, "acl.tokens.default acl.tokens.agent acl.tokens.dns acl.tokens.config_file_service_registration "
          "acl.tokens.agent_recovery acl.tokens.agent_master acl.enable_token_persistence acl_token acl_agent_token "
          "acl_agent_master_token", f"for the permissions that these tokens need, see {_RIGHTS}"),
    Group(HONOURED, "acl.enabled acl.default_policy acl_default_policy",
          "ACLs are enforced if the cluster has authentication on, regardless of these settings. If the default "
          "policy is `deny` but the cluster has authentication off, the agent refuses all requests"),
    Group(HONOURED, "acl.down_policy acl.token_ttl acl_down_policy acl_ttl",
          f"`down_policy` must not be `allow`. For how tokens are checked during an outage, see {_OUTAGE}"),
    Group(HONOURED, _tls("ca_file cert_file key_file"),
          "`COORDINATOR_CACERT`, `COORDINATOR_CERT` and `COORDINATOR_KEY` in the agent's environment override these "
          "settings. The agent picks up changed certificate files by itself, without a reload"),
    Group(HONOURED, _tls("verify_outgoing verify_server_hostname"),
          "these settings need `ca_file`. With TLS, the agent always verifies a node's certificate and its name"),
    Group(HONOURED, _tls("tls_min_version tls_cipher_suites"),
          "the agent uses at least TLS 1.2. Setting `tls_cipher_suites` makes the agent use only TLS 1.3; the listed "
          "suites are then ignored, because they only apply to older TLS versions"),
    Group(HONOURED, "domain alt_domain recursors dns_config.recursor_strategy dns_config.recursor_timeout",
          "queries for names outside `domain` and `alt_domain` go to the recursors. The recursors also resolve "
          "service addresses that are host names. If that fails, a cluster node tries to resolve them. If the agent "
          "uses the default `domain`, leave `dns_consul_domain` at its default on the cluster's nodes"),
    Group(HONOURED, "dns_config.node_ttl dns_config.service_ttl dns_config.soa.min_ttl",
          "a TTL is limited to one week. `node_ttl` and `service_ttl` default to the setting `dns_ttl_s` of the "
          "cluster's nodes, and `soa.min_ttl` to their `dns_negative_ttl_s`. A prepared query without a TTL uses the "
          "entry `*` of `service_ttl`"),
    Group(HONOURED, "dns_config.only_passing dns_config.allow_stale dns_config.max_stale dns_config.a_record_limit "
          "dns_config.udp_answer_limit dns_config.enable_truncate",
          "by default, an answer has as many records as fit into the DNS message, and is marked as truncated if any "
          "were left out. Changes of `dns_config` need a restart"),
    Group(HONOURED, "http_config.block_endpoints http_config.allow_write_http_from http_config.response_headers",
          "scripts in a web browser can't call the agent's HTTP API, even if `response_headers` contains CORS "
          "headers"),
    Group(HONOURED, "http_config.use_cache discovery_max_stale",
          f"these settings control when the agent answers from its cache; see {_OUTAGE}"),
    Group(HONOURED, "enable_local_script_checks enable_script_checks",
          "both settings allow script checks only in configuration files, never through the API"),
    Group(HONOURED, "leave_on_terminate skip_leave_on_interrupt",
          "by default, and unlike in Consul, SIGTERM and SIGINT stop the agent without removing its host from the "
          "catalog. To remove the host, set `leave_on_terminate = true` (for SIGTERM) or `skip_leave_on_interrupt = "
          "false` (for SIGINT)"),
    Group(HONOURED, "check_update_interval",
          "if only the output of a check changes, the agent waits up to this interval before it sends the output to "
          "the cluster; it waits less for a check that is not passing"),
    Group(HONOURED, "auto_reload_config discard_check_output log_level log_json", ""),

    Group(REFUSED, "server", "an agent is no server: run `coordinator serve` instead"),
    Group(REFUSED, "ports.https", "the agent serves only HTTP, to the programs on its host"),
    Group(REFUSED, "auto_encrypt.tls auto_config.enabled",
          "give the agent a certificate from `coordinator certs` instead"),
    Group(REFUSED, _tls("ca_path"), "put the CA certificates into one file, and name it in `ca_file`"),
    Group(REFUSED, "enable_agent_tls_for_checks",
          "health checks present no client certificate, and trust the CAs in `SSL_CERT_FILE`"),
    Group(REFUSED, "acl.enable_key_list_policy acl_enable_key_list_policy",
          "there is no separate permission for listing: a token that may read a key may also list it"),
    Group(REFUSED, "disable_remote_exec", "`consul exec` is not supported, so this setting must be `true`", (True,)),
    Group(REFUSED, "limits.kv_max_value_size limits.txn_max_req_len",
          "the size limit of a request is fixed at 512 KiB, so the value must be 524288", (0, 512 * 1024)),
    Group(REFUSED, "dns_config.enable_additional_node_meta_txt",
          "a host's metadata appears only in DNS answers of type TXT, not in additional records"),
    Group(REFUSED, "audit.enabled", "the audit log is written by the cluster's nodes, not by the agent"),
    Group(REFUSED, "partition segment segments dns_config.prefer_namespace",
          "there are no partitions, segments or namespaces"),

    Group(HARMLESS, "dns_config.cache_max_age dns_config.disable_compression dns_config.soa.expire "
          "dns_config.soa.refresh dns_config.soa.retry dns_config.use_cache",
          "these settings only tune Consul's DNS server and zone transfers; the agent offers no zone transfers"),
    Group(HARMLESS, "advertise_reconnect_timeout disable_coordinates disable_keyring_file encrypt "
          "encrypt_verify_incoming encrypt_verify_outgoing gossip_lan gossip_wan ports.serf_lan ports.serf_wan "
          "protocol reconnect_timeout reconnect_timeout_wan rejoin_after_leave serf_lan serf_lan_allowed_cidrs "
          "serf_wan serf_wan_allowed_cidrs", "the agent does not use Consul's gossip protocol"),
    Group(HARMLESS, "acl.disabled_ttl acl.policy_ttl acl.role_ttl cache check_output_max_size default_query_time "
          "http_config.max_header_bytes limits max_query_time performance retry_interval retry_max rpc "
          "use_streaming_backend", "these settings only tune Consul's performance and limits"),
    Group(HARMLESS, "acl.enable_token_replication acl.msp_disable_bootstrap acl.tokens.initial_management "
          "acl.tokens.managed_service_provider acl.tokens.master acl.tokens.replication acl_enforce_version_8 "
          "acl_master_token acl_replication_token auto_config auto_encrypt audit autopilot bootstrap bootstrap_expect "
          "config_entries enable_acl_replication non_voting_server peering ports.server raft_boltdb raft_logstore "
          "raft_prevote_disabled raft_protocol raft_snapshot_interval raft_snapshot_threshold raft_trailing_logs "
          "read_replica server_rejoin_age_max session_ttl_min",
          "these settings apply only to Consul's servers, or to a feature that the agent refuses to enable"),
    Group(HARMLESS, "acl_datacenter primary_datacenter primary_gateways primary_gateways_interval retry_interval_wan "
          "retry_join_wan retry_max_wan start_join_wan translate_wan_addrs",
          "there is one datacenter, and requests for any other datacenter fail"),
    Group(HARMLESS, "addresses.grpc addresses.grpc_tls connect default_intention_policy enable_central_service_config "
          "locality ports.expose_max_port ports.expose_min_port ports.grpc ports.grpc_tls ports.proxy_max_port "
          "ports.proxy_min_port ports.sidecar_max_port ports.sidecar_min_port tls.grpc xds",
          "there is no service mesh, so mesh services and mesh requests are refused"),
    Group(HARMLESS, f"addresses.https server_name tls.https tls_prefer_server_cipher_suites {_tls('verify_incoming')} "
          "tls.defaults.use_auto_cert tls.internal_rpc.use_auto_cert unix_sockets verify_incoming_https "
          "verify_incoming_rpc",
          "these settings apply to TLS ports and Unix sockets, and the agent listens on neither"),
    Group(HARMLESS, "enable_debug enable_syslog log_file log_rotate_bytes log_rotate_duration log_rotate_max_files "
          "pid_file syslog_facility telemetry",
          "the log goes to standard error, and [metrics](../clients/consul-agent.md#metrics) are scraped, not pushed"),
    Group(HARMLESS, "ui ui_config ui_content_path ui_dir", "the agent has no web UI; the nodes serve the dashboard"),
    Group(HARMLESS, "disable_host_node_id", "without `node_id`, the host's id is random, and kept in `data_dir`"),
    Group(HARMLESS, "disable_http_unprintable_char_filter disable_kv_key_validation",
          "these settings can't turn off the validation of keys: a request with a key that the cluster can't store "
          "always fails"),
    Group(HARMLESS, "cloud disable_anonymous_signature disable_update_check experiments license_path reporting "
          "snapshot_agent", "these settings configure HashiCorp's products and services, not the agent"),
)

FLAGS: dict[type, str] = {
    str: "advertise=advertise_addr advertise-wan=advertise_addr_wan alt-domain bind=bind_addr client=client_addr "
         "data-dir datacenter default-query-time domain encrypt log-file log-level log-rotate-duration max-query-time "
         "node=node_name node-id pid-file retry-interval retry-interval-wan segment serf-lan-bind=serf_lan "
         "serf-wan-bind=serf_wan ui-content-path ui-dir",
    int: "bootstrap-expect dns-port=ports.dns grpc-port=ports.grpc grpc-tls-port=ports.grpc_tls http-port=ports.http "
         "https-port=ports.https log-rotate-bytes log-rotate-max-files protocol raft-protocol retry-max retry-max-wan "
         "serf-lan-port=ports.serf_lan serf-wan-port=ports.serf_wan server-port=ports.server",
    bool: "auto-reload-config bootstrap dev=server disable-host-node-id disable-keyring-file "
          "enable-local-script-checks enable-script-checks log-json non-voting-server read-replica "
          "rejoin=rejoin_after_leave server syslog=enable_syslog ui",
    list: "allow-write-http-from=http_config.allow_write_http_from join=start_join join-wan=start_join_wan node-meta "
          "primary-gateway=primary_gateways recursor=recursors retry-join retry-join-wan serf-lan-allowed-cidrs "
          "serf-wan-allowed-cidrs",
}
"""Consul's command-line flags, by the type of their values.

A flag is written as `flag=setting` if the setting that it stands for has a different name.
"""
# fmt: on

_BY_NAME = {name: group for group in GROUPS for name in group.names.split()}


def group_of(name: str) -> Group | None:
    """Returns the group of a setting, or None if Consul has no such setting."""
    while name and name not in _BY_NAME:
        name = name.rpartition(".")[0]
    return _BY_NAME.get(name)


def flags() -> dict[str, tuple[str, type]]:
    """Returns the setting and the type of each flag."""
    return {
        flag: (setting or flag.replace("-", "_"), kind)
        for kind, text in FLAGS.items()
        for flag, _, setting in (each.partition("=") for each in text.split())
    }
