"""Every way to read from a cluster, and what a user with the grants of one application gets from it.

Each line is a request. NAME stands for an application, and SESSION, UUID and HOOK for its session, the id of that
session in Consul's API, and its webhook. A gRPC request is in protobuf's text format.
"""

REFUSED_BY_NAME = """
coordctl channels NAME
GET /api/v1/channels?pattern=NAME
coordctl config diff NAME 2
coordctl config faults NAME
coordctl config history NAME
coordctl config list NAME
coordctl config pull FOLDER --application NAME --dry-run
coordctl config show NAME
coordctl diff /NAME/ /NAME/ --revision 3
coordctl du /NAME/
coordctl export /NAME/
coordctl flag evaluate NAME someone
coordctl flag show NAME
coordctl get /NAME/key
coordctl get /NAME/ --prefix
coordctl history /NAME/key
coordctl ls /NAME
coordctl proxies NAME
coordctl services NAME
coordctl services NAME --watch --count 1
coordctl watch /NAME/ --prefix --revision 2 --count 1
GET /api/v1/children?path=/NAME/
GET /api/v1/config/NAME
GET /api/v1/config/NAME/diff?from=2
GET /api/v1/config/NAME/effect?revision=2
GET /api/v1/config/NAME/faults
GET /api/v1/config/NAME/history
GET /api/v1/config/NAME/merged
GET /api/v1/config/NAME/profiles
GET /api/v1/config/NAME/programs
GET /api/v1/config/NAME/use
GET /api/v1/endpoints/NAME
GET /api/v1/export?prefix=/NAME/
GET /api/v1/export/summary?prefix=/NAME/
GET /api/v1/flags/NAME
GET /api/v1/history?key=/NAME/key
GET /api/v1/key?name=/NAME/key
GET /api/v1/keys/NAME/key
GET /api/v1/locks?path=/locks/NAME/
GET /api/v1/prometheus/targets?service=NAME
GET /api/v1/range?prefix=/NAME/
GET /api/v1/search?text=key&prefix=/NAME/
GET /api/v1/search?text=key&prefix=/NAME/&readable=true
GET /api/v1/services/NAME
GET /api/v1/services/NAME?overview=true&removed=5
GET /api/v1/services/NAME?removed=0
GET /api/v1/services/NAME/one
GET /api/v1/subscribe?channel=NAME
GET /api/v1/watch?prefix=/NAME/
GET /api/v1/watch?prefix=/NAME/&readable=true
GET /api/v1/watch?service=NAME
POST /api/v1/check/config?key=/config/NAME/default.yaml {}
POST /api/v1/flags/NAME/explain {}
POST /ofrep/v1/evaluate/flags/NAME {}
GET /spring/NAME/default
GET /spring/NAME-default.yml
coordinator.v1.Channel/Subscribe channels: "NAME"
coordinator.v1.Channel/List pattern: "NAME*"
coordinator.v1.KV/History key: "/NAME/key"
coordinator.v1.KV/Range selector {key: "/NAME/key"}
coordinator.v1.KV/Sizes prefix: "/NAME/"
coordinator.v1.KV/Txn success {range {selector {key: "/NAME/key"}}}
coordinator.v1.Pipeline/Run calls {id: 1 range {selector {key: "/NAME/key"}}}
coordinator.v1.Registry/Follow service: "NAME"
coordinator.v1.Registry/List service: "NAME"
coordinator.v1.Registry/Watch service: "NAME"
coordinator.v1.Subtrees/ListChanges revision: 3 prefix: "/NAME/"
coordinator.v1.Subtrees/ReadSubtree selector {key: "/NAME/" prefix: true}
coordinator.v1.Watch/Watch create {watch_id: 1 selector {key: "/NAME/key"}}
envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources \
resource_names: "NAME" type_url: "ENDPOINTS"
"""
"""The user gets the same as root for its own application, and an error that names the missing right for any other."""

AUDITED = """
GET /v1/kv/NAME/key
PUT /v1/txn [{"KV": {"Verb": "get", "Key": "NAME/key"}}]
PUT /v1/txn [{"KV": {"Verb": "get-tree", "Key": "NAME/"}}]
coordctl role get NAME
coordctl user get NAME
coordinator.v1.Auth/GetRole name: "NAME"
coordinator.v1.Auth/GetUser name: "NAME"
etcdserverpb.Auth/RoleGet role: "NAME"
etcdserverpb.Auth/UserGet name: "NAME"
etcdserverpb.KV/Range key: "/NAME/key"
etcdserverpb.KV/RangeStream key: "/NAME/key"
etcdserverpb.KV/Txn success {request_range {key: "/NAME/key"}}
etcdserverpb.Watch/Watch create_request {key: "/NAME/key"}
v3electionpb.Election/Leader name: "/locks/NAME"
v3electionpb.Election/Observe name: "/locks/NAME"
GET /eureka/apps/NAME
GET /eureka/apps/NAME/NAME-e
GET /eureka/svips/NAME
GET /v1/agent/health/service/name/NAME
GET /v1/catalog/service/NAME
GET /v1/health/checks/NAME
GET /v1/health/service/NAME
GET /v1/kv/NAME/?keys
GET /v1/kv/NAME/?recurse
GET /v1/query/find-NAME/execute
GET /v1/agent/health/service/id/NAME-c
GET /v1/agent/service/NAME-c
GET /eureka/instances/NAME-e
dns NAME.service.consul
dns NAME.service.coordinator
dns find-NAME.query.consul
agent-dns NAME.service.consul
redis SUBSCRIBE NAME
redis PSUBSCRIBE NAME.*
redis PUBSUB NUMSUB NAME
redis PUBSUB CHANNELS NAME*
GET /eureka/vips/NAME-vip
zookeeper exists /NAME
zookeeper get_data /NAME
zookeeper get_children /NAME
zookeeper get_acl /NAME
zookeeper get_children2 /NAME
zookeeper get_all_children_number /NAME
coordctl webhook show HOOK
GET /api/v1/webhooks/HOOK
coordinator.v1.Webhooks/Get id: "HOOK"
GET /api/v1/users?name=NAME
GET /api/v1/roles?name=NAME
"""
"""Like `REFUSED_BY_NAME`, but the answer names no keys: it asks for the role root, or a protocol dictates it."""

FILTERED = """
coordctl channels
coordctl config list
coordctl config pull FOLDER --dry-run
coordctl config push FOLDER --dry-run
coordctl flag export
coordctl flag list
coordctl flag list --stale 0
coordctl machine list
coordctl machine show 192.0.2.1
coordctl quota list
coordctl services
coordctl subscribers
coordctl webhook list
GET /api/v1/channels
GET /api/v1/config
GET /api/v1/dead-services
GET /api/v1/decisions
GET /api/v1/dependencies
GET /api/v1/flags
GET /api/v1/flags?stale_days=0
GET /api/v1/locks
GET /api/v1/machines
GET /api/v1/machines/192.0.2.1
GET /api/v1/overview/config
GET /api/v1/overview/services
GET /api/v1/prometheus/targets
GET /api/v1/search?text=key&readable=true
GET /api/v1/services
GET /api/v1/webhooks
POST /ofrep/v1/evaluate/flags {}
GET /eureka/apps
GET /eureka/apps/delta
GET /v1/agent/checks
GET /v1/agent/services
GET /v1/catalog/node/ip-192-0-2-1
GET /v1/catalog/node-services/ip-192-0-2-1
GET /v1/coordinate/nodes
GET /v1/health/node/ip-192-0-2-1
GET /v1/kv/?recurse
GET /v1/session/list
GET /v1/session/node/ip-192-0-2-1
coordinator.v1.Channel/List
coordinator.v1.DeadServices/List
coordinator.v1.Quotas/ListQuotas
coordinator.v1.Registry/List
coordinator.v1.Registry/ListMachines
coordinator.v1.Webhooks/List
redis PUBSUB CHANNELS
"""
"""Lists that name nothing. The user gets what root gets while there is no other application."""

PARTS = """
coordctl session list
GET /api/v1/sessions
GET /api/v1/quotas
GET /v1/catalog/nodes
GET /v1/catalog/services
GET /v1/health/state/any
coordinator.v1.Session/List
coordinator.v1.Subscribers/Dependencies
etcdserverpb.Lease/LeaseLeases
"""
"""Lists in which root also sees the cluster's own items or other users. The user gets a part of root's answer."""

SUBSCRIBERS = """
coordctl subscribers NAME
GET /api/v1/subscribers/NAME
coordinator.v1.Subscribers/List service: "NAME"
"""
"""Like `REFUSED_BY_NAME`, but the user gets only a part of root's answer, without the names of other users."""

BY_SESSION_ID = """
GET /api/v1/sessions/SESSION
GET /v1/session/info/UUID
coordinator.v1.Session/Get id: SESSION
etcdserverpb.Lease/LeaseTimeToLive ID: SESSION keys: true
"""
"""The user gets the same as root for its own session. It may learn that another exists, but not its keys."""

ALLOWED = """
coordctl du
coordctl auth status
coordctl doctor
coordctl member list
coordctl members
coordctl status
coordctl top
GET /api/v1/cluster
GET /api/v1/cluster/addresses
GET /api/v1/cluster/findings
GET /api/v1/cluster/live
GET /api/v1/me
GET /api/v1/openapi.json
GET /api/v1/purposes
GET /api/v1/roles
GET /api/v1/sign-on
GET /api/v1/usage
GET /api/v1/users
GET /v1/acl/replication
GET /v1/agent/members
GET /v1/agent/self
GET /v1/catalog/datacenters
GET /v1/coordinate/datacenters
GET /v1/coordinator/cluster
GET /v1/coordinator/import
GET /v1/operator/autopilot/configuration
GET /v1/operator/autopilot/health
GET /v1/operator/raft/configuration
GET /v1/operator/usage
GET /v1/status/leader
GET /v1/status/peers
coordinator.v1.Auth/Status
coordinator.v1.Cluster/Examine
coordinator.v1.Cluster/MemberList
coordinator.v1.Cluster/Status
coordinator.v1.Quotas/Usage
etcdserverpb.Auth/AuthStatus
etcdserverpb.Cluster/MemberList
etcdserverpb.Maintenance/Alarm
etcdserverpb.Maintenance/Status
"""
"""These describe the caller or the cluster, so the answers differ. They succeed and show no other application."""

NOT_COMPARED = """
GET /v1/agent/metrics
GET /v1/acl/token/self
GET /v1/coordinate/node/ip-192-0-2-1
GET /v1/operator/keyring
"""
"""The first is public. The others have nothing to show here, even for root."""

REFUSED = """
coordctl token list
GET /api/v1/flagd
GET /v1/event/list
GET /v1/query
GET /api/v1/endpoints?prefix=NAME
coordctl audit
coordctl auth explain bank read /bank/key
coordctl cert list
coordctl get / --prefix
coordctl ls /
coordctl role list
coordctl snapshot save FOLDER/backup
coordctl status --digest
coordctl subscribe bank
coordctl user list
GET /api/v1/audit
GET /api/v1/explain?user=bank&access=read&key=/bank/key
GET /v1/acl/auth-method/any
GET /v1/acl/auth-methods
GET /v1/acl/binding-rule/any
GET /v1/acl/binding-rules
GET /v1/acl/policies
GET /v1/acl/policy/name/bank
GET /v1/acl/role/name/bank
GET /v1/acl/roles
GET /v1/acl/templated-policies
GET /v1/acl/templated-policy/name/builtin/dns
GET /v1/acl/token/any
GET /v1/acl/tokens
GET /v1/snapshot
coordinator.v1.Auth/Audit
coordinator.v1.Auth/Explain
coordinator.v1.Auth/ListRoles
coordinator.v1.Auth/ListTokens
coordinator.v1.Auth/ListUsers
coordinator.v1.Cluster/SnapshotSave
etcdserverpb.Auth/RoleList
etcdserverpb.Auth/UserList
etcdserverpb.Maintenance/Hash
etcdserverpb.Maintenance/HashKV
etcdserverpb.Maintenance/Snapshot
"""
"""The user gets an error, which the audit log records."""

WRITING = """
coordctl put /shop/new 1
coordctl put /shop/brief 1 --ttl 600
coordctl cp /shop/new /shop/copy
coordctl mv /shop/copy /shop/moved
coordctl del /shop/moved
coordctl config put shop FOLDER/shop.yaml --profile test
coordctl config set shop added=1 --profile test
coordctl config rollout shop FOLDER/shop.yaml --percent 100
coordctl config push FOLDER
coordctl flag put shop.new
coordctl flag on shop.new
coordctl flag rollout shop.new 50
coordctl flag off shop.new
coordctl flag disable shop.new
coordctl flag enable shop.new
coordctl flag export FOLDER/flags
coordctl flag import FOLDER/flags
coordctl flag delete shop.new
coordctl export /shop/ FOLDER/keys
coordctl import FOLDER/keys
coordctl drain shop one
coordctl maintenance shop one
coordctl machine drain 192.0.2.1 --visible-only
coordctl deregister shop one
coordctl publish shop hello
coordctl session open --ttl 600
"""
"""Commands that may read before they write. They succeed in this order, and nothing is denied."""

OTHER_COMMANDS = """
access apply, access export, config keygen, config reseal, config run,
auth disable, auth enable, cert revoke, config rollback, config schema, context delete, context list, context set,
context use, dismiss, edit, lock, locks, login, logout, member add, member promote, member remove, member replace,
member update-address, move-leader, quota delete, quota set, register, role add, role delete, role grant, role revoke,
session close, token create, token revoke, txn, undo, upgrade finalize, user add, user delete, user grant, user passwd,
user revoke, webhook add, webhook move, webhook pause, webhook remove, webhook resume, webhook test, xds bootstrap
"""
"""The commands that show no data of the cluster, and three that read as others do: `locks` only prints
`GET /api/v1/locks`, and `config reseal` and `config run` read the ranges of `config show`.
"""

OTHER_METHODS = """
AddRole AddUser AuthDisable AuthEnable Authenticate Campaign Change ChangePassword Close Compact Create CreateToken
Defragment Delete DeleteQuota DeleteRange DeleteRole DeleteUser DeltaAggregatedResources Deregister Disable Dismiss
Downgrade DrainMachine Enable FinalizeUpgrade GrantPermission GrantRole Hold Join KeepAlive LeaseGrant LeaseKeepAlive
LeaseRevoke Lock Login Logout MemberAdd MemberPromote MemberRemove MemberUpdate MemberUpdateAddress MoveLeader Open
Proclaim Publish Put Register Resign RevokePermission RevokeRole RevokeToken RoleAdd RoleDelete RoleGrantPermission
RoleRevokePermission SetQuota SetState Test TransferLeadership Unlock UserAdd UserChangePassword UserDelete
UserGrantRole UserRevokeRole WriteSubtree GrantAccess RevokeAccess LoginJob GetSignOn SetSignOn
"""
"""The gRPC methods that write, or are not implemented."""
