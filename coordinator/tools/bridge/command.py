"""The commands `bridge-consul` and `bridge-eureka`."""

import asyncio
import base64
import contextlib
import os
import re
import signal
import sys
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import quote, unquote, urlsplit

import click

from coordinator.naming import split_address
from coordinator.signals import reload_on_sighup, run_service
from coordinator.tools.bridge.cleaner import Cleaner, clean
from coordinator.tools.bridge.consul import Consul
from coordinator.tools.bridge.copying import bridge
from coordinator.tools.bridge.eureka import Eureka
from coordinator.tools.bridge.registry import OURS, Mixed, Registry, Unavailable
from coordinator.tools.bridge.servers import Server, Servers
from coordinator.tools.connection_faults import HTTP, Probe
from coordinator.tools.consul_login import CONSUL_NODES, TOKEN, consul_headers, token_headers
from coordinator.tools.tls_options import Decorator, tls_for, tls_of, tls_options, together
from coordinator_client.errors import InvalidArgument
from coordinator_common.certificates.tls import CurrentContext, Tls, secured
from coordinator_common.empty_arguments import MayBeEmpty
from coordinator_common.printing import visible
from coordinator_common.standard_streams import drop_output

EXIT_FAILED = 1
NAME = re.compile(r"[a-z0-9-]{1,32}")


class Access(NamedTuple):
    """The connection settings for one of the bridge's two registries."""

    name: str
    servers: list[Server]
    tls: CurrentContext | None
    probe: Probe

    def diagnose(self) -> None:
        """Names the cause for each server to which the bridge can't connect; blocks."""
        for fault in self.probe.faults([urlsplit(each.url).netloc for each in self.servers]):
            say(fault.text)


def options(system: str) -> Decorator:
    """Returns a decorator that adds the options that both commands have."""

    return together(
        click.option(
            "--ttl",
            "ttl_s",
            type=click.IntRange(3, 3600),
            default=15,
            show_default=True,
            help="Time to live of copied instances, in seconds: they expire this long after the bridge stops. The "
            "bridge renews each copy three times per TTL.",
        ),
        click.option(
            "--name",
            default=system.lower(),
            show_default=True,
            callback=_check_name,
            help=f"A name for this {system}, which is recorded in the copies of its instances. "
            f"Each {system} that is bridged to the same cluster needs a different name.",
        ),
        tls_options(system),
    )


def _check_name(context: click.Context, parameter: click.Parameter, name: str) -> str:
    if name == OURS or not NAME.fullmatch(name):
        raise click.BadParameter(f"use up to 32 of a-z, 0-9 and '-', and not '{OURS}'")
    return name


@click.command("bridge-consul", short_help="Shares instances with a running Consul, both ways.")
@click.option(
    "--from", "source", required=True, help="HTTP addresses of Consul's agents, as host:port,..."
)
@click.option("--to", "target", required=True, help=CONSUL_NODES)
@click.option(
    "--consul-token",
    type=MayBeEmpty(),
    envvar="CONSUL_HTTP_TOKEN",
    help="A Consul ACL token that may read all nodes, and write all services.  [default: $CONSUL_HTTP_TOKEN, or the "
    "content of $CONSUL_HTTP_TOKEN_FILE]",
)
@TOKEN
@options("Consul")
def bridge_consul(
    source: str,
    target: str,
    consul_token: str | None,
    token: str,
    name: str,
    ttl_s: int,
    **files: Any,
) -> None:
    """Mirrors service instances between a running Consul and Coordinator, both ways, until interrupted.

    When it stops, the bridge exits with 1 if it can't read one of the two registries, or if a registry still refuses to
    store the copy of an instance.
    """

    def server(headers: dict[str, str], url: str, login: str) -> Server:
        if login:
            raise click.UsageError("Consul's API takes a token, and no user in an address")
        return Server(f"{url}/v1", headers)

    our_tls, their_tls = tls_of(files)
    theirs = access(
        name, "Consul", source, their_tls, partial(server, consul_headers(consul_token))
    )
    ours = access(OURS, "Coordinator", target, our_tls, partial(server, token_headers(token)))
    run(Consul, theirs, ours, ttl_s)


@click.command("bridge-eureka", short_help="Shares instances with a running Eureka, both ways.")
@click.option(
    "--from",
    "source",
    required=True,
    help="Addresses of the Eureka servers, as host:port,... or as URLs like in Eureka's `defaultZone`. The default "
    "path is /eureka.",
)
@click.option(
    "--to",
    "target",
    required=True,
    help="Addresses of one or more Coordinator nodes, as host:port,... or as URLs. Use a node's setting "
    "`client_address` or `eureka_address`.",
)
@click.option(
    "--eureka-user",
    type=MayBeEmpty(),
    metavar="NAME",
    envvar="EUREKA_USER",
    help="User name for Eureka (the password is read from $EUREKA_PASSWORD).  [default: $EUREKA_USER]",
)
@click.option(
    "--user",
    type=MayBeEmpty(),
    metavar="NAME",
    envvar="COORDINATOR_USER",
    help="User name for Coordinator, if authentication is on. The password is read from $COORDINATOR_PASSWORD. "
    "[default: $COORDINATOR_USER, or the user in the client certificate]",
)
@options("Eureka")
def bridge_eureka(
    source: str,
    target: str,
    eureka_user: str | None,
    user: str | None,
    name: str,
    ttl_s: int,
    **files: Any,
) -> None:
    """Mirrors service instances between a running Eureka and Coordinator, both ways, until interrupted.

    When it stops, the bridge exits with 1 if it can't read one of the two registries, or if a registry still refuses to
    store the copy of an instance.
    """

    def with_user(user: str | None, variable: str) -> Callable[[str, str], Server]:
        def server(url: str, login: str) -> Server:
            login = login or (f"{user}:{os.environ.get(variable, '')}" if user else "")
            basic = {"Authorization": f"Basic {base64.b64encode(os.fsencode(login)).decode()}"}
            return Server(url if urlsplit(url).path else f"{url}/eureka", basic if login else {})

        return server

    our_tls, their_tls = tls_of(files)
    theirs = access(name, "Eureka", source, their_tls, with_user(eureka_user, "EUREKA_PASSWORD"))
    ours = access(OURS, "Coordinator", target, our_tls, with_user(user, "COORDINATOR_PASSWORD"))
    run(Eureka, theirs, ours, ttl_s)


def access(
    name: str, system: str, text: str, tls: Tls, server: Callable[[str, str], Server]
) -> Access:
    """Parses the value of --from or --to into connection settings. Raises click.UsageError.

    `text` holds addresses or URLs, separated by commas. `server` is called with each URL and the `user:password` that
    was split off it.
    """
    given = [each.strip() for each in text.split(",")]
    option, files = "--to" if name == OURS else "--from", tls_for(system, text, tls)
    encrypted = files is not None
    servers = []
    for each in given:
        login, _, rest = each.removeprefix("http://").removeprefix("https://").rpartition("@")
        address, slash, path = rest.rstrip("/").partition("/")
        if "://" in each and not re.search(r":\d*$", address):
            address += ":443" if encrypted else ":80"
        try:
            split_address(address)
        except ValueError as error:
            # Leave the address out of the error if the option contains a login. The option is split at commas, so the
            # invalid address may be a piece of a password that has a comma.
            why = (
                "give host:port or a URL; write a comma in a password as %2C"
                if "@" in text
                else error
            )
            raise click.UsageError(f"{option}: {why}") from None
        url = f"http{'s' * encrypted}://{address}{slash}{quote(path, safe='/%')}"
        servers.append(server(url, unquote(login)))
    try:
        return Access(
            name, servers, secured(files).context if files else None, Probe(system, HTTP, files)
        )
    except InvalidArgument as error:
        raise click.UsageError(f"{name}: {error}") from None


def run(kind: type[Consul | Eureka], theirs: Access, ours: Access, ttl_s: int) -> None:
    """Runs a bridge until a signal stops it; exits with 1 if any problem is unresolved at that time."""
    if {each.url for each in theirs.servers} & {each.url for each in ours.servers}:
        raise click.UsageError("--from and --to have the same address")

    @contextlib.asynccontextmanager
    async def opened(side: Access) -> AsyncIterator[Registry]:
        server_name = side.probe.tls.server_name if side.probe.tls else None
        async with Servers(side.servers, side.tls, server_name) as servers:
            yield kind(side.name, servers, ttl_s, real=side is theirs)

    async def after_crash() -> None:
        async with opened(theirs) as registry:
            await clean(registry, ttl_s)

    async def reload() -> None:
        say("SIGHUP: reloading the certificates")
        for side in (theirs, ours):
            if side.tls is not None:
                side.tls.get(force=True)

    async def until_stopped() -> list[str]:
        stop = asyncio.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, stop.set)
        async with opened(theirs) as one, opened(ours) as other:
            reloads = asyncio.create_task(reload_on_sighup(reload))
            causes = asyncio.gather(*(asyncio.to_thread(each.diagnose) for each in (theirs, ours)))
            try:
                return await bridge(one, other, ttl_s, say, stop)
            finally:
                reloads.cancel()
                await causes

    cleaner = Cleaner(lambda: asyncio.run(after_crash())) if kind is Eureka else None
    if cleaner is not None:
        say(f"process {cleaner.pid} removes the copies from {theirs.name} if this one crashes")
    try:
        problems = run_service(until_stopped())
    except (Unavailable, Mixed) as error:
        problems = [str(error)]
    if cleaner is not None:
        cleaner.dismiss()
    for problem in problems:
        say(f"coordinator: {problem}")
    if problems:
        sys.exit(EXIT_FAILED)


def say(text: str) -> None:
    """Prints a line to stderr. Control characters are escaped, because the text may come from a registry."""
    # The bridge runs on if its terminal has closed, or the reader of its output has ended.
    try:
        click.echo(visible(text), err=True)
    except OSError:
        drop_output(sys.stderr)
