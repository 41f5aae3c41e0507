"""Every setting and flag of the agent of Consul 1.22. The settings are grouped by how our agent treats them.

The names come from `config.go`, `deprecated.go` and `flags.go` in Consul's `agent/config`.
"""

HONOURED = """
    acl.default_policy acl.down_policy acl.enable_token_persistence acl.enabled acl.token_ttl acl.tokens.agent
    acl.tokens.agent_master acl.tokens.agent_recovery acl.tokens.config_file_service_registration acl.tokens.default
    acl.tokens.dns acl_agent_master_token acl_agent_token acl_default_policy acl_down_policy acl_token acl_ttl
    addresses.dns addresses.http advertise_addr advertise_addr_ipv4 advertise_addr_ipv6 advertise_addr_wan
    advertise_addr_wan_ipv4 advertise_addr_wan_ipv6 alt_domain auto_reload_config bind_addr ca_file cert_file check
    check_update_interval checks client_addr data_dir datacenter discard_check_output discovery_max_stale
    dns_config.a_record_limit dns_config.allow_stale dns_config.enable_truncate dns_config.max_stale
    dns_config.node_ttl dns_config.only_passing dns_config.recursor_strategy dns_config.recursor_timeout
    dns_config.service_ttl dns_config.soa.min_ttl dns_config.udp_answer_limit domain enable_local_script_checks
    enable_script_checks http_config.allow_write_http_from http_config.block_endpoints http_config.response_headers
    http_config.use_cache key_file leave_on_terminate log_json log_level node_id node_meta node_name ports.dns
    ports.http recursors retry_join service services skip_leave_on_interrupt start_join tagged_addresses
    tls.defaults.ca_file tls.defaults.cert_file tls.defaults.key_file tls.defaults.tls_cipher_suites
    tls.defaults.tls_min_version tls.defaults.verify_outgoing tls.defaults.verify_server_hostname
    tls.internal_rpc.ca_file tls.internal_rpc.cert_file tls.internal_rpc.key_file tls.internal_rpc.tls_cipher_suites
    tls.internal_rpc.tls_min_version tls.internal_rpc.verify_outgoing tls.internal_rpc.verify_server_hostname
    tls_cipher_suites tls_min_version verify_outgoing verify_server_hostname watches
"""
REFUSED = """
    acl.enable_key_list_policy acl_enable_key_list_policy audit.enabled auto_config.enabled auto_encrypt.tls ca_path
    disable_remote_exec dns_config.enable_additional_node_meta_txt dns_config.prefer_namespace
    enable_agent_tls_for_checks limits.kv_max_value_size limits.txn_max_req_len partition ports.https segment
    segments server tls.defaults.ca_path tls.internal_rpc.ca_path
"""
HARMLESS = """
    acl.enable_token_replication acl.msp_disable_bootstrap acl.policy_ttl acl.role_ttl acl.tokens.initial_management
    acl.tokens.managed_service_provider acl.tokens.master acl.tokens.replication acl_datacenter acl_master_token
    acl_replication_token addresses.grpc addresses.grpc_tls addresses.https advertise_reconnect_timeout
    audit.rpc_enabled audit.sink auto_config.authorization.enabled auto_config.authorization.static.allow_reuse
    auto_config.authorization.static.bound_audiences auto_config.authorization.static.bound_issuer
    auto_config.authorization.static.claim_assertions auto_config.authorization.static.claim_mappings
    auto_config.authorization.static.clock_skew_leeway auto_config.authorization.static.expiration_leeway
    auto_config.authorization.static.jwks_ca_cert auto_config.authorization.static.jwks_url
    auto_config.authorization.static.jwt_supported_algs auto_config.authorization.static.jwt_validation_pub_keys
    auto_config.authorization.static.list_claim_mappings auto_config.authorization.static.not_before_leeway
    auto_config.authorization.static.oidc_discovery_ca_cert auto_config.authorization.static.oidc_discovery_url
    auto_config.dns_sans auto_config.intro_token auto_config.intro_token_file auto_config.ip_sans
    auto_config.server_addresses auto_encrypt.allow_tls auto_encrypt.dns_san auto_encrypt.ip_san
    autopilot.cleanup_dead_servers autopilot.disable_upgrade_migration autopilot.last_contact_threshold
    autopilot.max_trailing_logs autopilot.min_quorum autopilot.redundancy_zone_tag
    autopilot.server_stabilization_time autopilot.upgrade_version_tag bootstrap bootstrap_expect
    cache.entry_fetch_max_burst cache.entry_fetch_rate check_output_max_size cloud.auth_url cloud.client_id
    cloud.client_secret cloud.hostname cloud.resource_id cloud.scada_address config_entries.bootstrap
    connect.ca_config connect.ca_provider connect.enable_mesh_gateway_wan_federation connect.enabled
    connect.test_ca_leaf_root_change_spread default_intention_policy default_query_time disable_anonymous_signature
    disable_coordinates disable_host_node_id disable_http_unprintable_char_filter disable_keyring_file
    disable_kv_key_validation disable_update_check dns_config.cache_max_age dns_config.disable_compression
    dns_config.soa.expire dns_config.soa.refresh dns_config.soa.retry dns_config.use_cache enable_acl_replication
    enable_central_service_config enable_debug enable_syslog encrypt encrypt_verify_incoming encrypt_verify_outgoing
    experiments gossip_lan.gossip_interval gossip_lan.gossip_nodes gossip_lan.probe_interval
    gossip_lan.probe_timeout gossip_lan.retransmit_mult gossip_lan.suspicion_mult gossip_wan.gossip_interval
    gossip_wan.gossip_nodes gossip_wan.probe_interval gossip_wan.probe_timeout gossip_wan.retransmit_mult
    gossip_wan.suspicion_mult http_config.max_header_bytes license_path limits.http_max_conns_per_client
    limits.https_handshake_timeout limits.request_limits.mode limits.request_limits.read_rate
    limits.request_limits.write_rate limits.rpc_client_timeout limits.rpc_handshake_timeout limits.rpc_max_burst
    limits.rpc_max_conns_per_client limits.rpc_rate locality.region locality.zone log_file log_rotate_bytes
    log_rotate_duration log_rotate_max_files max_query_time non_voting_server peering.enabled
    peering.test_allow_peer_registrations performance.enable_xds_load_balancing performance.grpc_keepalive_interval
    performance.grpc_keepalive_timeout performance.leave_drain_time performance.raft_multiplier
    performance.rpc_hold_timeout pid_file ports.expose_max_port ports.expose_min_port ports.grpc ports.grpc_tls
    ports.proxy_max_port ports.proxy_min_port ports.serf_lan ports.serf_wan ports.server ports.sidecar_max_port
    ports.sidecar_min_port primary_datacenter primary_gateways primary_gateways_interval protocol raft_boltdb
    raft_logstore.backend raft_logstore.boltdb.no_freelist_sync raft_logstore.disable_log_cache
    raft_logstore.verification.enabled raft_logstore.verification.interval raft_logstore.wal.segment_size_mb
    raft_prevote_disabled raft_protocol raft_snapshot_interval raft_snapshot_threshold raft_trailing_logs
    read_replica reconnect_timeout reconnect_timeout_wan rejoin_after_leave reporting.license.enabled
    reporting.snapshot_retention_time retry_interval retry_interval_wan retry_join_wan retry_max retry_max_wan
    rpc.enable_streaming serf_lan serf_lan_allowed_cidrs serf_wan serf_wan_allowed_cidrs server_name
    server_rejoin_age_max session_ttl_min snapshot_agent start_join_wan syslog_facility telemetry.circonus_api_app
    telemetry.circonus_api_token telemetry.circonus_api_url telemetry.circonus_broker_id
    telemetry.circonus_broker_select_tag telemetry.circonus_check_display_name
    telemetry.circonus_check_force_metric_activation telemetry.circonus_check_id
    telemetry.circonus_check_instance_id telemetry.circonus_check_search_tag telemetry.circonus_check_tags
    telemetry.circonus_submission_interval telemetry.circonus_submission_url telemetry.disable_hostname
    telemetry.disable_per_tenancy_usage_metrics telemetry.dogstatsd_addr telemetry.dogstatsd_tags
    telemetry.enable_host_metrics telemetry.filter_default telemetry.metrics_prefix telemetry.prefix_filter
    telemetry.prometheus_retention_time telemetry.retry_failed_connection telemetry.statsd_address
    telemetry.statsite_address tls.defaults.use_auto_cert tls.defaults.verify_incoming tls.grpc.ca_file
    tls.grpc.ca_path tls.grpc.cert_file tls.grpc.key_file tls.grpc.tls_cipher_suites tls.grpc.tls_min_version
    tls.grpc.use_auto_cert tls.grpc.verify_incoming tls.grpc.verify_outgoing tls.grpc.verify_server_hostname
    tls.https.ca_file tls.https.ca_path tls.https.cert_file tls.https.key_file tls.https.tls_cipher_suites
    tls.https.tls_min_version tls.https.use_auto_cert tls.https.verify_incoming tls.https.verify_outgoing
    tls.https.verify_server_hostname tls.internal_rpc.use_auto_cert tls.internal_rpc.verify_incoming
    tls_prefer_server_cipher_suites translate_wan_addrs ui ui_config.content_path ui_config.dashboard_url_templates
    ui_config.dir ui_config.enabled ui_config.metrics_provider ui_config.metrics_provider_files
    ui_config.metrics_provider_options_json ui_config.metrics_proxy.add_headers.name
    ui_config.metrics_proxy.add_headers.value ui_config.metrics_proxy.base_url
    ui_config.metrics_proxy.path_allowlist ui_content_path ui_dir unix_sockets.group unix_sockets.mode
    unix_sockets.user use_streaming_backend verify_incoming verify_incoming_https verify_incoming_rpc
    xds.update_max_per_second
"""
FLAGS = """
    advertise advertise-wan allow-write-http-from alt-domain auto-reload-config bind bootstrap bootstrap-expect
    client config-dir config-file config-format data-dir datacenter default-query-time dev disable-host-node-id
    disable-keyring-file dns-port domain enable-local-script-checks enable-script-checks encrypt grpc-port
    grpc-tls-port hcl http-port https-port join join-wan log-file log-json log-level log-rotate-bytes
    log-rotate-duration log-rotate-max-files max-query-time node node-id node-meta non-voting-server pid-file
    primary-gateway protocol raft-protocol read-replica recursor rejoin retry-interval retry-interval-wan retry-join
    retry-join-wan retry-max retry-max-wan segment serf-lan-allowed-cidrs serf-lan-bind serf-lan-port
    serf-wan-allowed-cidrs serf-wan-bind serf-wan-port server server-port syslog ui ui-content-path ui-dir
"""
