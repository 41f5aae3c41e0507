"""Builds an agent from its configuration."""

import contextlib
import resource
import socket
import uuid
from collections.abc import Callable, Sequence
from dataclasses import asdict, replace
from typing import NamedTuple

import structlog
from msgspec import structs

from coordinator.agent import addresses, config
from coordinator.agent.control import LEVELS, Monitors
from coordinator.agent.files import Source
from coordinator.agent.folder import Folder
from coordinator.agent.host import AgentHost
from coordinator.agent.nodes import Nodes
from coordinator.agent.registry import Registry
from coordinator.agent.serving import Address, Places, serve
from coordinator.agent.sync import Identity
from coordinator.errors import ConfigError
from coordinator.gateways.dns.settings import check_domain
from coordinator.naming import is_loopback
from coordinator.server import logs
from coordinator.signals import run_service
from coordinator_client.errors import InvalidArgument
from coordinator_common.addresses import without_schemes
from coordinator_common.certificates.tls import CurrentContext, Tls
from coordinator_common.services.service_rules import id_fault

DNS_PORT = 53


class Link(NamedTuple):
    """The command-line options for the connection to the cluster. Consul's own agent does not have them."""

    nodes: str
    insecure: bool
    ttl_s: float


class Plan:
    """The validated configuration from which an agent is started."""

    def __init__(self, read: Callable[[], Sequence[Source]], link: Link) -> None:
        """Calls `read` for the parsed configuration files, now and at each reload. Raises ConfigError."""
        self._read = read
        sources = read()
        self.options = options = config.options_in(sources, set())
        if not options.data_dir:
            raise ConfigError("the agent needs a data folder: set data_dir, or -data-dir")
        if options.log_level.lower() not in LEVELS:
            raise ConfigError(f"log_level must be one of {', '.join(LEVELS)}")
        check_domain("domain", options.domain)
        if options.alt_domain:
            check_domain("alt_domain", options.alt_domain)
        nodes, needs_tls = without_schemes(link.nodes)
        self._nodes = addresses.nodes_of(nodes, [*options.retry_join, *options.start_join])
        self._tls = _tls_of(options, self._nodes, link.insecure, needs_tls)
        self._folder = Folder(options.data_dir)
        self.config = self._evaluated(config.load(sources, self._folder.registry()))
        name = options.node_name or socket.gethostname()
        if fault := id_fault(name):
            raise ConfigError(f"node_name: {fault}")
        self.places = Places(
            self._listening(options.addresses.http, options.ports.http),
            self._listening(options.addresses.dns, options.ports.dns),
            [
                addresses.with_port(each, DNS_PORT)
                for text in options.recursors
                for each in addresses.evaluated(text, self._nodes)
            ],
        )
        address = addresses.announced((options.advertise_addr, options.bind_addr), self._nodes)
        self._identity = Identity(name, "", address, options.datacenter.lower(), link.ttl_s)
        try:
            self._node_id = options.node_id and str(uuid.UUID(options.node_id))
            if self._tls is not None:
                CurrentContext(self._tls)
        except InvalidArgument as error:
            raise ConfigError(str(error)) from None
        except ValueError:
            raise ConfigError("node_id must be a UUID") from None

    def _evaluated(self, loaded: config.Config) -> config.Config:
        """Returns a copy of the configuration in which the advertised addresses have their templates evaluated."""
        found = {
            name: "".join(addresses.evaluated(getattr(loaded.options, name), self._nodes)[:1])
            for name in config.ADVERTISED
        }
        return replace(loaded, options=structs.replace(loaded.options, **found))

    def _listening(self, given: str, port: int) -> list[Address]:
        if port > 65_535:
            raise ConfigError(f"ports: {port} is no port")
        hosts = addresses.expand(given or self.options.client_addr, self._nodes)
        return [(host, port) for host in dict.fromkeys(hosts) if port > 0]

    def host(self) -> AgentHost:
        """Creates the `AgentHost`. This method must be called in the event loop. Raises ConfigError."""
        kept = self._folder.node_id()
        identity = self._identity._replace(id=self._node_id or kept)
        try:
            nodes = Nodes(self._nodes, self._tls, tls_1_3_only=self.options.tls_1_3_only)
        except (InvalidArgument, ValueError) as error:
            raise ConfigError(str(error)) from None
        return AgentHost(identity, self.config, self._load, self._folder, nodes)

    def _load(self, remembered: Registry) -> config.Config:
        return self._evaluated(config.load(self._read(), remembered))

    def run(self, paths: Sequence[str]) -> None:
        """Runs the agent in this process. Raises ConfigError or FatalError.

        `paths` are the configuration files and folders that `auto_reload_config` watches.
        """
        options, monitors = self.options, Monitors()
        logs.configure(LEVELS[options.log_level.lower()], "json" if options.log_json else "text")
        structlog.get_config()["processors"].insert(-1, monitors)
        # Raise the limit on open files, because each relayed blocking query needs two sockets.
        most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        with contextlib.suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (min(most, 65_536), most))

        async def main() -> None:
            await serve(
                self.host(), self.places, monitors, paths if options.auto_reload_config else ()
            )

        run_service(main())


def _tls_of(
    options: config.Options, nodes: Sequence[Address], insecure: bool, needs_tls: bool
) -> Tls | None:
    """Returns the TLS settings. The environment variables of `coordctl` take precedence over Consul's settings."""
    found = asdict(Tls.from_environment() or Tls())
    sections = options.tls_sections
    for name in ("ca_file", "cert_file", "key_file"):
        found[name] = found[name] or next(filter(None, (getattr(s, name) for s in sections)), None)
    if bool(found["cert_file"]) != bool(found["key_file"]):
        raise ConfigError("set both cert_file and key_file, or neither")
    if needs_tls or any(found.values()):
        return Tls(**found)
    if any(section.verify_outgoing or section.verify_server_hostname for section in sections):
        raise ConfigError("verify_outgoing or verify_server_hostname needs ca_file")
    if not insecure and not all(is_loopback(host) for host, _ in nodes):
        raise ConfigError(
            "tokens would cross the network unencrypted: set ca_file, cert_file and key_file, or give --insecure"
        )
    return None
