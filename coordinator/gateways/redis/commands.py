"""The Redis commands that the gateway supports: pub/sub, and the commands that clients send when they connect.

A transaction may have `published_size_bytes_max`. Each command name and argument counts as its size plus 64 bytes, so
there is room for 200,000 messages of 100 bytes. While the unfinished transactions of closed connections together exceed
that limit, a further one of more than 128 commands gets `EXECABORT`.

Until authentication is on, any password is accepted, where Redis refuses `AUTH secret`.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import msgspec
import structlog

from coordinator import __version__
from coordinator.access.changes import change
from coordinator.audit.entries import Event
from coordinator.errors import RequestError
from coordinator.gateways.redis import clients, replies
from coordinator.gateways.redis.connection import UNINTERRUPTED_MAX, Connection
from coordinator.gateways.redis.requests import Queued, Request, whole_number
from coordinator.node.messages import ChannelQuestion
from coordinator.work.steps import TimeSlicer
from coordinator_common.sizes import over_limit

REDIS_VERSION = "7.0.15"
"""The version of Redis whose replies the gateway imitates."""
DATABASES = 16
"""The number of databases that `SELECT` accepts. As in Redis, channels are shared by all databases."""
REPORT_TIMEOUT_S = 0.25
"""How long `PUBSUB` waits for other nodes that do not reply."""
NAME_SHOWN_MAX = 128
STRING_OVERHEAD_BYTES = 64
"""The approximate memory that each string of a queued request takes in addition to its content."""

SUBSCRIBED_ONLY = (
    "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
)
_TOO_MANY_ABANDONED = (
    "EXECABORT Transaction discarded, because unfinished transactions of closed connections exceed "
    "published_size_bytes_max: try again"
)
_HELLO_NEEDS_LOGIN = (
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> option "
    "can be used to authenticate the client and select the RESP protocol version at the same time"
)
_BAD_NAME = "ERR Client names cannot contain spaces, newlines or special characters."
FOREIGN_COMMANDS = frozenset({b"post", b"host:"})
"""If a command has one of these names, the client is really sending HTTP, and its connection is closed.

Otherwise, a web page could run Redis commands by making a browser post them to this port.
"""

log = structlog.get_logger()

Handler = Callable[["Commands", Connection, Request], None]


@dataclass(frozen=True)
class Command:
    """The handler of a Redis command or subcommand, and the rules for when a client may use it."""

    handler: Handler
    least: int
    """The minimum number of strings in a request, including the names of the command and subcommand."""
    most: int | None = None
    summary: str = ""
    group: str = "connection"
    open: bool = False
    """Whether the command is allowed without a login."""
    subscribed: bool = False
    """Whether RESP2 clients may use the command while they are subscribed."""
    alone: bool = False
    """Whether the command is run or refused at once even after MULTI, instead of being queued until EXEC."""
    root: bool = False
    """Whether the command needs the role root."""

    def accepts(self, count: int) -> bool:
        """Returns whether a request may have this many strings."""
        return self.least <= count and (self.most is None or count <= self.most)


class Commands:
    """Executes the Redis commands of all clients of this node."""

    def __init__(self, record: Callable[[Event], None]) -> None:
        """`record` writes an event to the audit log."""
        self._record = record
        self.clients: dict[Connection, None] = {}
        """The open connections."""
        self.abandoned: set[Connection] = set()

    def carry_out(self, client: Connection, request: Request) -> None:
        """Carries out a request, or refuses it."""
        name = request[0].lower() if request else b""
        if name in FOREIGN_COMMANDS:
            log.warning(
                "a Redis client sent an HTTP request and is cut off", client=client.caller.peer
            )
            client.abort()
            return
        command = COMMANDS.get(name)
        shown = name.decode(errors="replace")
        if isinstance(command, dict):
            command, shown, refusal = _subcommand(command, shown, request)
        else:
            refusal = "" if command is not None else _unknown(request)
        if command is None:
            self._refuse(client, refusal)
        elif request.oversized:
            self._refuse(
                client,
                f"ERR a string has {over_limit(request.oversized, client.string_size_bytes_max)}",
            )
        elif not command.accepts(len(request)):
            self._refuse(client, f"ERR wrong number of arguments for '{shown}' command")
        else:
            self._run(client, request, command, shown)

    def _refuse(self, client: Connection, text: str) -> None:
        client.spoiled = True
        client.reply(replies.error(text))

    def _run(self, client: Connection, request: Request, command: Command, shown: str) -> None:
        client.last_command = shown
        try:
            if not command.open:
                client.node.require_user()
            if command.root and not client.node.rights.root:
                client.node.refusal(None)  # This records the refusal in the audit log.
                self._refuse(
                    client, f"NOPERM this user has no permissions to run the '{shown}' command"
                )
            elif client.protocol == 2 and client.subscriptions and not command.subscribed:
                self._refuse(client, f"ERR Can't execute '{shown}': {SUBSCRIBED_ONLY}")
            elif client.queued is None or command.alone:
                if client.queued is not None and command.handler in _NOT_IN_TRANSACTIONS:
                    self._refuse(client, "ERR Command not allowed inside a transaction")
                else:
                    command.handler(self, client, request)
            else:
                self._queue(client, client.queued, request)
        except clients.Refused as error:
            client.reply(replies.error(str(error)))
        except RequestError as error:
            client.spoiled = True
            client.reply(client.failure(error))

    def _queue(self, client: Connection, queued: list[Queued], request: Request) -> None:
        """Adds a request to the client's transaction, unless the transaction would take too much memory."""
        client.queued_bytes += sum(map(len, request)) + STRING_OVERHEAD_BYTES * len(request)
        if client.queued_bytes > (most := client.node.limits.published_size_bytes_max):
            excess = over_limit(client.queued_bytes, most)
            # Send only one error, which is enough to fail the transaction. Some clients read no replies until they have
            # sent all requests. An error for each further request could fill the connection's buffers, and block such a
            # client.
            if not client.spoiled:
                self._refuse(client, f"ERR the transaction has {excess} (published_size_bytes_max)")
                return
        else:
            queued.append(tuple(request))
        client.reply(replies.simple("QUEUED"))

    # --- channels -------------------------------------------------------------------------------------

    def publish(self, client: Connection, request: Request) -> None:
        """Publishes a message."""
        sharded = request[0].lower() == b"spublish"
        client.reply_with(client.node.publish(request[1], request[2], sharded=sharded))

    def subscribe(self, client: Connection, request: Request) -> None:
        """Subscribes to channels, patterns or shard channels."""
        kind = request[0].lower()
        pattern, sharded = kind == b"psubscribe", kind == b"ssubscribe"
        if sharded and client.executing:
            client.reply(replies.error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client"))
            return
        subscriber, names = client.subscriber, request[1:]

        def confirmations() -> Iterator[bytes]:
            for name in names:
                subscriber.check(name, pattern=pattern)
                yield b""
            for name in names:
                subscriber.subscribe(name, pattern=pattern, sharded=sharded)
                yield _confirmation(client, kind, name)

        client.reply_in_parts(confirmations(), len(names))

    def unsubscribe(self, client: Connection, request: Request) -> None:
        """Ends the subscriptions that the request names.

        Without names, it ends all subscriptions to channels, to patterns or to shard channels, depending on the
        command.
        """
        kind = request[0].lower()
        pattern, sharded = kind == b"punsubscribe", kind == b"sunsubscribe"
        client.flush_messages()
        names: Sequence[bytes] = request[1:]
        confirmed = []
        if client.subscriptions:
            subscriber = client.subscriber
            names = names or [*subscriber.names(pattern=pattern, sharded=sharded)]
            for name in names:
                subscriber.unsubscribe(name, pattern=pattern, sharded=sharded)
                confirmed.append(_confirmation(client, kind, name))
        else:
            confirmed += [_confirmation(client, kind, name) for name in names]
        client.reply(b"".join(confirmed) or _confirmation(client, kind, None))

    def channels(self, client: Connection, request: Request) -> None:
        """Lists the channels that have subscribers."""
        if len(request) > 3:
            client.reply(
                replies.error(
                    "ERR unknown subcommand or wrong number of arguments for "
                    f"'{request[1].decode(errors='replace')}'. Try PUBSUB HELP."
                )
            )
            return
        pattern = request[2] if len(request) > 2 else None
        sharded = request[1].lower() == b"shardchannels"

        async def find() -> bytes:
            question = ChannelQuestion(pattern=pattern, used=True, sharded=sharded)
            reports = await client.node.channels(question, REPORT_TIMEOUT_S)
            names = {each.name for report in reports.values() for each in report.channels}
            return replies.array(map(replies.string, sorted(names)))

        client.reply_after(find())

    def count_subscribers(self, client: Connection, request: Request) -> None:
        """Counts the subscribers of channels."""
        names, sharded = request[2:], request[1].lower() == b"shardnumsub"

        async def count() -> bytes:
            question = ChannelQuestion(names=tuple(names), sharded=sharded)
            reports = await client.node.channels(question, REPORT_TIMEOUT_S)
            counts: Counter[bytes] = Counter()
            for report in reports.values():
                for each in report.channels:
                    counts[each.name] += each.subscribers
            return replies.array(
                part
                for name in names
                for part in (replies.string(name), replies.number(counts[name]))
            )

        client.reply_after(count())

    def count_patterns(self, client: Connection, request: Request) -> None:
        """Counts the patterns to which somebody has subscribed."""

        async def count() -> bytes:
            # Each node's report lists the subscribed patterns and the matching channels. The channels are not needed,
            # so filter them out with an empty pattern.
            reports = await client.node.channels(ChannelQuestion(pattern=b""), REPORT_TIMEOUT_S)
            return replies.number(
                len({text for report in reports.values() for text, _ in report.patterns})
            )

        client.reply_after(count())

    # --- connections ----------------------------------------------------------------------------------

    def ping(self, client: Connection, request: Request) -> None:
        """Answers PING."""
        given = request[1] if len(request) > 1 else b""
        if client.protocol == 2 and client.subscriptions:
            client.reply(replies.array((replies.string(b"pong"), replies.string(given))))
        else:
            client.reply(replies.string(given) if len(request) > 1 else replies.simple("PONG"))

    def echo(self, client: Connection, request: Request) -> None:
        """Answers ECHO by sending the command's argument back."""
        client.reply(replies.string(request[1]))

    def quit(self, client: Connection, request: Request) -> None:
        """Ends the connection."""
        client.end(replies.OK)

    def reset(self, client: Connection, request: Request) -> None:
        """Resets the connection to its initial state."""
        client.forget_subscriptions()
        client.queued, client.protocol, client.name, client.database = None, 2, b"", 0
        client.caller.log_out()
        client.reply(replies.simple("RESET"))

    def select(self, client: Connection, request: Request) -> None:
        """Records the database number. It has no effect on channels, which all databases share."""
        number = whole_number(request[1])
        if number is None:
            client.reply(replies.error("ERR value is not an integer or out of range"))
        elif not 0 <= number < DATABASES:
            client.reply(replies.error("ERR DB index is out of range"))
        else:
            client.database = number
            client.reply(replies.OK)

    def auth(self, client: Connection, request: Request) -> None:
        """Logs in."""
        if len(request) > 3:
            client.reply(replies.error("ERR syntax error"))
            return
        user = request[1] if len(request) == 3 else clients.DEFAULT_USER
        password = request[-1]

        async def log_in() -> bytes:
            return await self._log_in(client, user, password) or replies.OK

        client.reply_after(log_in(), alone=True)

    async def _log_in(self, client: Connection, user: bytes, password: bytes) -> bytes:
        """Logs a client in; returns the error if that fails."""
        try:
            await client.caller.log_in(
                user.decode(errors="replace"), password.decode(errors="replace")
            )
        except RequestError as error:
            if error.reason == "LOGIN_FAILED":
                return client.failure(error)
            return replies.error(f"ERR {error.message}")
        return b""

    def hello(self, client: Connection, request: Request) -> None:
        """Selects the version of the protocol, and logs in."""
        protocol = client.protocol
        if len(request) > 1:
            found = whole_number(request[1])
            if found is None:
                client.reply(
                    replies.error("ERR Protocol version is not an integer or out of range")
                )
                return
            if found not in (2, 3):
                client.reply(replies.error("NOPROTO unsupported protocol version"))
                return
            protocol = found
        login: tuple[bytes, bytes] | None = None
        name: bytes | None = None
        rest = request[2:]
        while rest:
            option = rest[0].lower()
            if option == b"auth" and len(rest) >= 3:
                login, rest = (rest[1], rest[2]), rest[3:]
            elif option == b"setname" and len(rest) >= 2:
                name, rest = rest[1], rest[2:]
            else:
                shown = rest[0].decode(errors="replace")
                client.reply(replies.error(f"ERR Syntax error in HELLO option '{shown}'"))
                return

        async def greet() -> bytes:
            if login is not None and (failure := await self._log_in(client, *login)):
                return failure
            return self._greet(client, protocol, name)

        if login is None:
            client.reply(self._greet(client, protocol, name))
        else:
            client.reply_after(greet(), alone=True)

    def _greet(self, client: Connection, protocol: int, name: bytes | None) -> bytes:
        try:
            client.node.require_user()
        except RequestError:
            return replies.error(_HELLO_NEEDS_LOGIN)
        if name is not None:
            if not _is_name(name):
                return replies.error(_BAD_NAME)
            client.name = name
        client.protocol = protocol
        return replies.mapping(
            {
                b"server": replies.string(b"redis"),
                b"version": replies.string(REDIS_VERSION.encode()),
                b"proto": replies.number(protocol),
                b"id": replies.number(client.number),
                b"mode": replies.string(b"standalone"),
                b"role": replies.string(b"master"),
                b"modules": replies.array(()),
            },
            protocol,
        )

    def set_name(self, client: Connection, request: Request) -> None:
        """Names the connection."""
        if not _is_name(request[2]):
            client.reply(replies.error(_BAD_NAME))
            return
        client.name = request[2]
        client.reply(replies.OK)

    def get_name(self, client: Connection, request: Request) -> None:
        """Returns the name of the connection."""
        client.reply(replies.string(client.name) if client.name else replies.null(client.protocol))

    def get_id(self, client: Connection, request: Request) -> None:
        """Answers CLIENT ID with the connection's id."""
        client.reply(replies.number(client.number))

    def describe_client(self, client: Connection, request: Request) -> None:
        """Answers CLIENT INFO with a line about the caller's connection."""
        client.reply(replies.text(clients.describe(client), client.protocol))

    def list_clients(self, client: Connection, request: Request) -> None:
        """Describes the connections of this node."""
        listed, protocol = clients.listed(self.clients, request[2:]), client.protocol

        async def describe() -> bytes:
            return replies.text(
                await clients.describe_all(listed, TimeSlicer(client.caller.node.user)), protocol
            )

        client.reply_after(describe(), alone=True)

    def kill_clients(self, client: Connection, request: Request) -> None:
        """Answers CLIENT KILL by closing the selected Redis connections to this node."""
        found = clients.to_kill(self.clients, request[2:], client)
        reply = replies.number(len(found))
        if len(request) == 3:
            reply = replies.OK if found else replies.error("ERR No such client")
        if found:
            event = change("kill Redis clients", count=str(len(found)))
            self._record(
                msgspec.structs.replace(event, user=client.node.user, client=client.caller.peer)
            )
        for each in found:
            if each is not client:
                each.abort()
        if client in found:
            client.end(reply)
        else:
            client.reply(reply)

    def accept(self, client: Connection, request: Request) -> None:
        """Replies OK to a client option that has no effect in this gateway."""
        client.reply(replies.OK)

    def help(self, client: Connection, request: Request) -> None:
        """Lists the subcommands of a command."""
        group = COMMANDS[request[0].lower()]
        assert isinstance(group, dict)
        name = request[0].decode().upper()
        lines = [f"{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
        lines += [subcommand.decode().upper() for subcommand in group if subcommand]
        client.reply(replies.array(map(replies.simple, lines)))

    # --- transactions ---------------------------------------------------------------------------------

    def multi(self, client: Connection, request: Request) -> None:
        """Begins a transaction: its commands are carried out together."""
        if client.queued is not None:
            client.reply(replies.error("ERR MULTI calls can not be nested"))
            return
        client.queued, client.queued_bytes, client.spoiled = [], 0, False
        client.reply(replies.OK)

    def execute(self, client: Connection, request: Request) -> None:
        """Carries out the commands of a transaction."""
        queued, client.queued = client.queued, None
        if queued is None:
            client.reply(replies.error("ERR EXEC without MULTI"))
        elif client.spoiled:
            client.reply(
                replies.error("EXECABORT Transaction discarded because of previous errors.")
            )
        elif len(queued) > UNINTERRUPTED_MAX and (
            sum(each.queued_bytes for each in self.abandoned)
            > client.node.limits.published_size_bytes_max
        ):
            client.reply(replies.error(_TOO_MANY_ABANDONED))
        else:
            client.execute(queued)

    def discard(self, client: Connection, request: Request) -> None:
        """Drops a transaction."""
        if client.queued is None:
            client.reply(replies.error("ERR DISCARD without MULTI"))
            return
        client.queued = None
        client.reply(replies.OK)

    # --- about the server -----------------------------------------------------------------------------

    def info(self, client: Connection, request: Request) -> None:
        """Answers INFO with the fields that client libraries expect."""
        node = client.node
        lines = (
            "# Server",
            f"redis_version:{REDIS_VERSION}",
            "redis_mode:standalone",
            f"coordinator_version:{__version__}",
            f"uptime_in_seconds:{int(node.uptime_s)}",
            "",
            "# Clients",
            f"connected_clients:{len(self.clients)}",
            "",
            "# Persistence",
            "loading:0",
            "",
            "# Replication",
            "role:master",
            "connected_slaves:0",
            "",
        )
        client.reply(replies.string("\r\n".join(lines).encode()))

    def command(self, client: Connection, request: Request) -> None:
        """Describes all commands."""
        client.reply(replies.array(_described(name) for name in COMMANDS))

    def command_count(self, client: Connection, request: Request) -> None:
        """Counts the commands."""
        client.reply(replies.number(len(COMMANDS)))

    def command_info(self, client: Connection, request: Request) -> None:
        """Answers COMMAND INFO with a description of each named command, or of all commands if none is named."""
        names = [name.lower() for name in request[2:]] or [*COMMANDS]
        client.reply(
            replies.array(
                _described(name) if name in COMMANDS else replies.null(client.protocol)
                for name in names
            )
        )

    def command_docs(self, client: Connection, request: Request) -> None:
        """Answers COMMAND DOCS with a summary of each command."""
        names = [name.lower() for name in request[2:]] or [*COMMANDS]
        protocol = client.protocol
        client.reply(
            replies.mapping(
                {
                    name: replies.mapping(
                        {
                            b"summary": replies.string(_first(name).summary.encode()),
                            b"since": replies.string(b"1.0.0"),
                            b"group": replies.string(_first(name).group.encode()),
                        },
                        protocol,
                    )
                    for name in names
                    if name in COMMANDS
                },
                protocol,
            )
        )


def _confirmation(client: Connection, kind: bytes, name: bytes | None) -> bytes:
    """Returns the reply to a change of one subscription. `name` is None if there was no subscription to end."""
    protocol = client.protocol
    shown = replies.null(protocol) if name is None else replies.string(name)
    channels, patterns, shards = client.subscription_counts
    left = shards if kind in (b"ssubscribe", b"sunsubscribe") else channels + patterns
    parts = (replies.string(kind), shown, replies.number(left))
    return replies.push(parts, protocol)


def _subcommand(
    group: dict[bytes, Command], name: str, request: Request
) -> tuple[Command | None, str, str]:
    """Returns (subcommand, full name, error text). The error applies only if the subcommand is None (not found)."""
    if len(request) < 2:
        whole = group.get(b"")
        return whole, name, f"ERR wrong number of arguments for '{name}' command"
    second = request[1].decode(errors="replace")
    command = group.get(request[1].lower()) if request[1] else None
    shown = second[:NAME_SHOWN_MAX]
    error = f"ERR unknown subcommand '{shown}'. Try {name.upper()} HELP."
    return command, f"{name}|{second.lower()}", error


def _unknown(request: Request) -> str:
    """Returns the error for a command that does not exist, as Redis words it."""
    if not request:
        return "ERR unknown command '', with args beginning with: "
    shown = ""
    for each in request[1:]:
        if len(shown) >= NAME_SHOWN_MAX:
            break
        text = each[: NAME_SHOWN_MAX - len(shown)].decode(errors="surrogateescape")
        shown += f"'{text}' "
    name = request[0][:NAME_SHOWN_MAX].decode(errors="surrogateescape")
    return f"ERR unknown command '{name}', with args beginning with: {shown}"


def _is_name(name: bytes) -> bool:
    return all(0x21 <= character <= 0x7E for character in name)


def _first(name: bytes) -> Command:
    """Returns the command with this name. If it has subcommands, returns the first subcommand instead."""
    found = COMMANDS[name]
    return next(iter(found.values())) if isinstance(found, dict) else found


def _described(name: bytes) -> bytes:
    """Encodes a command's name, arity and flags for COMMAND. The key positions are 0, as no command takes keys."""
    command = _first(name)
    exact = command.most == command.least and not isinstance(COMMANDS[name], dict)
    arity = command.least if exact else -command.least
    flags = replies.array([replies.simple(command.group)])
    nothing = replies.array(())
    return replies.array(
        [
            replies.string(name),
            replies.number(arity),
            flags,
            *[replies.number(0)] * 3,
            *[nothing] * 4,
        ]
    )


_C = Commands
_NOT_IN_TRANSACTIONS = (_C.auth, _C.hello)

COMMANDS: dict[bytes, Command | dict[bytes, Command]] = {
    b"publish": Command(_C.publish, 3, 3, "Post a message to a channel", "pubsub"),
    b"subscribe": Command(
        _C.subscribe, 2, None, "Listen for messages of channels", "pubsub", subscribed=True
    ),
    b"unsubscribe": Command(
        _C.unsubscribe, 1, None, "Stop listening to channels", "pubsub", subscribed=True
    ),
    b"psubscribe": Command(
        _C.subscribe, 2, None, "Listen for messages by patterns", "pubsub", subscribed=True
    ),
    b"punsubscribe": Command(
        _C.unsubscribe, 1, None, "Stop listening by patterns", "pubsub", subscribed=True
    ),
    b"spublish": Command(_C.publish, 3, 3, "Post a message to a shard channel", "pubsub"),
    b"ssubscribe": Command(
        _C.subscribe, 2, None, "Listen for messages of shard channels", "pubsub", subscribed=True
    ),
    b"sunsubscribe": Command(
        _C.unsubscribe, 1, None, "Stop listening to shard channels", "pubsub", subscribed=True
    ),
    b"pubsub": {
        b"channels": Command(_C.channels, 2, None, "List channels and subscribers", "pubsub"),
        b"numsub": Command(_C.count_subscribers, 2),
        b"numpat": Command(_C.count_patterns, 2, 2),
        b"shardchannels": Command(_C.channels, 2),
        b"shardnumsub": Command(_C.count_subscribers, 2),
        b"help": Command(_C.help, 2, 2),
    },
    b"ping": Command(_C.ping, 1, 2, "Ping the server", subscribed=True),
    b"echo": Command(_C.echo, 2, 2, "Return a string"),
    b"quit": Command(
        _C.quit, 1, None, "Close the connection", open=True, subscribed=True, alone=True
    ),
    b"reset": Command(
        _C.reset, 1, 1, "Reset the connection", open=True, subscribed=True, alone=True
    ),
    b"select": Command(_C.select, 2, 2, "Change the database, which has no effect"),
    b"auth": Command(_C.auth, 2, None, "Log in", open=True, alone=True),
    b"hello": Command(_C.hello, 1, None, "Select the protocol", open=True, alone=True),
    b"client": {
        b"setname": Command(_C.set_name, 3, 3, "Name the connection, and more"),
        b"getname": Command(_C.get_name, 2, 2),
        b"id": Command(_C.get_id, 2, 2),
        b"info": Command(_C.describe_client, 2, 2),
        b"list": Command(_C.list_clients, 2, root=True),
        b"kill": Command(_C.kill_clients, 3, root=True),
        b"setinfo": Command(_C.accept, 4, 4),
        b"no-evict": Command(_C.accept, 3, 3),
        b"no-touch": Command(_C.accept, 3, 3),
        b"help": Command(_C.help, 2, 2),
    },
    b"multi": Command(_C.multi, 1, 1, "Begin a transaction", "transactions", alone=True),
    b"exec": Command(_C.execute, 1, 1, "Carry out a transaction", "transactions", alone=True),
    b"discard": Command(_C.discard, 1, 1, "Drop a transaction", "transactions", alone=True),
    b"info": Command(_C.info, 1, None, "Describe the server", "server"),
    b"command": {
        b"": Command(_C.command, 1, 1, "Describe the commands", "server"),
        b"count": Command(_C.command_count, 2, 2),
        b"info": Command(_C.command_info, 2),
        b"docs": Command(_C.command_docs, 2),
        b"help": Command(_C.help, 2, 2),
    },
}
"""All commands, by lower-case name. A command with subcommands maps to a dictionary of them."""
