"""The configuration of an agent, from Consul's files and options."""

import re
import shutil
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from ipaddress import ip_network
from typing import Any, Literal

import msgspec
from msgspec import field, inspect

from coordinator.agent import known_settings
from coordinator.agent.dns_config import DnsConfig
from coordinator.agent.files import LISTS, Source, merged
from coordinator.agent.nodes import check_token
from coordinator.agent.registry import LocalCheck, Registry
from coordinator.agent.watches import Watch
from coordinator.gateways.consul.documents import Document, convert
from coordinator.gateways.consul.durations import SECOND, Duration
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.requests import AgentService, ServiceCheck

TlsVersion = Literal[
    "", "TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3", "tls10", "tls11", "tls12", "tls13"
]
TOKEN_TTL_S = 30.0


class Ports(Document):
    http: int = 8500
    dns: int = 8600


class Addresses(Document):
    http: str = ""
    dns: str = ""


class Tokens(Document):
    default: str = ""
    agent: str = ""
    config_file_service_registration: str = ""
    dns: str = ""
    agent_recovery: str = ""
    agent_master: str = ""


class Acl(Document):
    enabled: bool = False
    default_policy: Literal["", "allow", "deny"] = ""
    down_policy: str = ""
    token_ttl: Duration | None = None
    enable_token_persistence: bool = False
    tokens: Tokens = field(default_factory=Tokens)


class Certificates(Document):
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""
    verify_outgoing: bool = False
    verify_server_hostname: bool = False
    tls_min_version: TlsVersion = ""
    tls_cipher_suites: str = ""


class TlsSections(Document):
    defaults: Certificates = field(default_factory=Certificates)
    internal_rpc: Certificates = field(default_factory=Certificates)


class Http(Document):
    block_endpoints: list[str] = field(default_factory=list)
    allow_write_http_from: list[str] = field(default_factory=list)
    response_headers: dict[str, str] = field(default_factory=dict)
    use_cache: bool = True

    def __post_init__(self) -> None:
        for network in self.allow_write_http_from:
            ip_network(network, strict=False)
        for name, value in self.response_headers.items():
            if not (re.fullmatch(r"[\w-]+", name, re.ASCII) and value.isprintable()):
                raise ValueError(f"{name!r} with the value {value!r} is no header")


class Options(Certificates):
    """The settings of Consul that an agent uses."""

    node_name: str = ""
    node_id: str = ""
    node_meta: dict[str, str] = field(default_factory=dict)
    tagged_addresses: dict[str, str] = field(default_factory=dict)
    datacenter: str = ""
    domain: str = "consul."
    alt_domain: str = ""
    dns_config: DnsConfig = field(default_factory=DnsConfig)
    data_dir: str = ""
    bind_addr: str = ""
    advertise_addr: str = ""
    advertise_addr_ipv4: str = ""
    advertise_addr_ipv6: str = ""
    advertise_addr_wan: str = ""
    advertise_addr_wan_ipv4: str = ""
    advertise_addr_wan_ipv6: str = ""
    client_addr: str = "127.0.0.1"
    addresses: Addresses = field(default_factory=Addresses)
    ports: Ports = field(default_factory=Ports)
    retry_join: list[str] = field(default_factory=list)
    start_join: list[str] = field(default_factory=list)
    recursors: list[str] = field(default_factory=list)
    acl: Acl = field(default_factory=Acl)
    acl_token: str = ""
    acl_agent_token: str = ""
    acl_default_policy: Literal["", "allow", "deny"] = ""
    acl_agent_master_token: str = ""
    acl_down_policy: str = ""
    acl_ttl: Duration | None = None
    http_config: Http = field(default_factory=Http)
    discovery_max_stale: Duration = Duration(0)
    discard_check_output: bool = False
    auto_reload_config: bool = False
    tls: TlsSections = field(default_factory=TlsSections)
    enable_script_checks: bool = False
    enable_local_script_checks: bool = False
    check_update_interval: Duration = Duration(300 * SECOND)
    leave_on_terminate: bool = False
    skip_leave_on_interrupt: bool = True
    log_level: str = "info"
    log_json: bool = False

    def __post_init__(self) -> None:
        if self.down_policy not in ("", "deny", "extend-cache", "async-cache"):
            raise ValueError(
                "only deny, extend-cache and async-cache are supported as `down_policy`"
            )
        for kind, token in self.tokens.items():
            # The recovery token is never sent to a node, so it need not be valid in an HTTP header.
            if kind != "agent_recovery":
                check_token(token, kind)

    @property
    def tokens(self) -> dict[str, str]:
        """The configured ACL tokens, keyed by their names in Consul's `acl.tokens`, such as `default` or `dns`."""
        given = self.acl.tokens
        return {
            "default": given.default or self.acl_token,
            "agent": given.agent or self.acl_agent_token,
            "dns": given.dns,
            "agent_recovery": given.agent_recovery
            or given.agent_master
            or self.acl_agent_master_token,
            "config_file_service_registration": given.config_file_service_registration,
        }

    @property
    def denies(self) -> bool:
        """Whether the default ACL policy is `deny`, which means that callers without a token must be refused."""
        return "deny" in (self.acl.default_policy, self.acl_default_policy)

    @property
    def expects_tokens(self) -> bool:
        return self.acl.enabled or self.denies

    @property
    def down_policy(self) -> str:
        """Consul's `down_policy`, or an empty string if no policy applies.

        The policy decides whether cached permissions stay valid while the cluster is unreachable.
        """
        return self.acl.down_policy or self.acl_down_policy or "extend-cache" * self.denies

    @property
    def token_ttl_s(self) -> float:
        given = self.acl_ttl if self.acl.token_ttl is None else self.acl.token_ttl
        return TOKEN_TTL_S if given is None else max(given.seconds, 0)

    @property
    def tls_sections(self) -> tuple[Certificates, ...]:
        """The sections with TLS settings for connections to the nodes. Earlier sections take precedence."""
        return self.tls.internal_rpc, self.tls.defaults, self

    @property
    def tls_1_3_only(self) -> bool:
        sections = self.tls_sections
        least = next(filter(None, (each.tls_min_version for each in sections)), "")
        return least.endswith("3") or any(each.tls_cipher_suites for each in sections)


ADVERTISED = {
    "advertise_addr_wan": "wan",
    "advertise_addr_ipv4": "lan_ipv4",
    "advertise_addr_ipv6": "lan_ipv6",
    "advertise_addr_wan_ipv4": "wan_ipv4",
    "advertise_addr_wan_ipv6": "wan_ipv6",
}
"""Maps each option that sets an additional address of the host to that address's tag in `TaggedAddresses`."""
RELOADED = (
    "node_meta",
    "tagged_addresses",
    *ADVERTISED,
    "acl",
    "acl_token",
    "acl_agent_token",
    "acl_default_policy",
    "acl_agent_master_token",
    "acl_down_policy",
    "acl_ttl",
    "http_config",
    "discovery_max_stale",
    "discard_check_output",
    "enable_script_checks",
    "enable_local_script_checks",
    "check_update_interval",
    "leave_on_terminate",
    "skip_leave_on_interrupt",
)
"""The options whose changes take effect when the configuration is reloaded, without a restart."""


@dataclass(frozen=True)
class Config:
    """The agent's complete configuration, from its files and command-line options."""

    options: Options
    registry: Registry
    watches: list[Watch]
    ignored: list[str]
    """The names of the settings that have no effect."""

    def missing_programs(self) -> list[str]:
        """Returns the executables that script checks and watches need, but that are missing or not executable."""
        commands = [check.command for check in self.registry.checks.values()]
        commands += [watch.args for watch in self.watches]
        return sorted({each[0] for each in commands if each and not shutil.which(each[0])})


def load(sources: Sequence[Source], remembered: Registry) -> Config:
    """Builds the configuration from the parsed files. Raises ConfigError.

    `remembered` has the services and checks that were registered through the API. They are included in the result.
    """
    ignored: set[str] = set()
    options = options_in(sources, ignored)
    registry, watches = Registry(), []
    scripts = options.enable_local_script_checks or options.enable_script_checks
    for source in sources:
        for block in _blocks(source, "service", "services"):
            _add_service(registry, source, block, scripts)
    registry.add_remembered_services(remembered)
    for source in sources:
        for block in _checks(source, "check", "checks"):
            check = _converted(ServiceCheck, source, block, *_names(block))
            try:
                registry.add_check(LocalCheck.of(check, from_file=True), scripts=scripts)
            except ConsulError as error:
                raise source.error(error.message, *_names(block)) from None
        for block in _blocks(source, "watches"):
            watches.append(_converted(Watch, source, block, "watches"))
    registry.add_remembered_checks(remembered)
    return Config(options, registry, watches, sorted(ignored))


def options_in(sources: Sequence[Source], ignored: set[str]) -> Options:
    """Returns the options, and adds the names of the settings without effect to `ignored`. Raises ConfigError."""
    return convert(Options, merged([_options_of(source, ignored) for source in sources]))


def _add_service(registry: Registry, source: Source, block: dict[str, Any], scripts: bool) -> None:
    block = _given(block)
    checks = [
        # In files, the id of a check may be given as `id` or as `check_id`.
        {"check_id" if name == "id" else name: value for name, value in check.items()}
        # Checks without an id are numbered in this order, and programs use the resulting ids to report results. Keep
        # the order, although Consul numbers the checks differently.
        for check in _checks(source._replace(content=block), "check", "checks")
    ]
    whole = block | {"check": None, "checks": checks}
    if isinstance(weights := block.get("weights"), dict):
        # Consul has these defaults only in files. In a request, an omitted weight is 0.
        whole["weights"] = {"passing": 1, "warning": 1} | _given(weights)
    service = _converted(AgentService, source, whole, *_names(block))
    try:
        check_token(service.token)
        registry.add_service(service, service.token, from_file=True, replace=True, scripts=scripts)
    except (ConsulError, ValueError) as error:
        raise source.error(str(error), *_names(block)) from None


def _given(block: dict[str, Any]) -> dict[str, Any]:
    """Returns a configuration block with its field names in lower case, and without nulls and empty lists."""
    return {name.lower(): value for name, value in block.items() if value not in (None, [])}


def _checks(source: Source, *names: str) -> Iterator[dict[str, Any]]:
    """Yields the blocks that define checks.

    Empty blocks are skipped, because configuration templates often produce them for a service without a check.
    """
    return filter(None, map(_given, _blocks(source, *names)))


def _names(block: dict[str, Any]) -> list[str]:
    """Returns the id or name of a block, by which `Source.error` finds the block's line."""
    named = {name.lower(): value for name, value in block.items()}
    return [str(named.get("id") or named.get("name") or "")]


def _blocks(source: Source, *names: str) -> Iterator[dict[str, Any]]:
    for name, value in source.content.items():
        if name.lower() in names and value is not None:
            if not isinstance(value, list) or not all(isinstance(each, dict) for each in value):
                raise source.error(f"{name} must be a block, or a list of blocks", name)
            yield from value


def _converted[KindT](kind: type[KindT], source: Source, block: object, *words: str) -> KindT:
    try:
        return convert(kind, block)
    except (msgspec.ValidationError, ValueError) as error:
        reason = str(error).removeprefix("json: ").replace("`$.", "`")
        names = re.findall(r'unknown field "(.*)"|(\w+)[\[\].\d]*`$', reason)
        raise source.error(reason, *words, *("".join(name) for name in names)) from None


def _options_of(source: Source, ignored: set[str]) -> dict[str, Any]:
    def used(block: dict[str, Any], kind: inspect.Type | None, prefix: str) -> dict[str, Any]:
        fields = (
            {f.name: f.type for f in kind.fields} if isinstance(kind, inspect.StructType) else {}
        )
        found = {}
        for given, value in block.items():
            name, field = prefix + given.lower(), fields.get(given.lower())
            if isinstance(value, dict) and isinstance(field, inspect.StructType | None):
                value = used(value, field, f"{name}.")
            elif field is None:
                if (group := known_settings.group_of(name)) is None:
                    raise source.error(f"{name} is no setting of Consul", *name.split("."))
                if group.treatment == known_settings.REFUSED and value not in (
                    None,
                    *group.accepted,
                ):
                    raise source.error(f"{name}: {group.remark}", *name.split("."))
                ignored.add(name)
            if field is not None:
                found[given.lower()] = value
        return found

    content = {name: value for name, value in source.content.items() if name.lower() not in LISTS}
    options = used(content, inspect.type_info(Options), "")
    _converted(Options, source, options)
    return options
