"""Commands on channels: publish, subscribe, channels."""

import sys
from itertools import islice

import click

from coordctl import arguments, output
from coordctl.options import connected, options, print_error
from coordctl.signals import closing_on_interrupt
from coordinator_client import ChannelMessage
from coordinator_common.empty_arguments import MayBeEmpty


@click.command(short_help="Sends a message to the subscribers of a channel.")
@click.argument("channel", type=arguments.key)
@click.argument("message", required=False, type=MayBeEmpty(arguments.raw))
def publish(channel: bytes, message: bytes | None) -> None:
    """Sends a message to the current subscribers of a channel.

    If MESSAGE is missing or -, it is read from standard input.
    """
    content = sys.stdin.buffer.read() if message is None or message == b"-" else message
    receivers = connected().publish(channel, content)
    options().printer.result({"receivers": receivers}, f"delivered to {receivers}")


@click.command(short_help="Prints the messages of channels as they come.")
@click.argument("channels", metavar="[CHANNEL]...", nargs=-1, type=arguments.key)
@click.option(
    "--pattern",
    "patterns",
    multiple=True,
    type=arguments.key,
    help="Subscribe to all channels that match this pattern, such as 'news.*'. May be given several times.",
)
@click.option("--count", type=click.IntRange(min=1), help="Exit after this many messages.")
def subscribe(channels: tuple[bytes, ...], patterns: tuple[bytes, ...], count: int | None) -> None:
    """Prints the messages of channels as they come, until interrupted."""
    if not channels and not patterns:
        raise click.UsageError("give a CHANNEL or a --pattern")
    with (
        options().connect() as client,
        client.subscribe(*channels, patterns=patterns) as messages,
        closing_on_interrupt(client.close),
    ):
        reported = 0
        for message in islice(messages, count):
            if reported < messages.interruptions:
                reported = messages.interruptions
                print_error("the subscription was interrupted, so messages may be missing")
            show_message(message)


def show_message(message: ChannelMessage) -> None:
    document = output.field("channel", message.channel) | output.field("value", message.value)
    if message.pattern is not None:
        document |= output.field("pattern", message.pattern)
    options().printer.result(
        document, f"{output.key(message.channel)}  {output.text(message.value)}"
    )


@click.command(
    "channels", short_help="Lists the channels that have subscribers or recent messages."
)
@click.argument("pattern", required=False, type=arguments.key)
def list_channels(pattern: bytes | None) -> None:
    """Lists the pub/sub channels that have subscribers or recent messages.

    A channel without subscribers is listed until the moving average of its message rate falls below 0.02 a second. With
    a PATTERN, such as 'news.*', the command lists only the matching channels.
    """
    found = connected().channels(pattern)
    items = (
        {
            **output.field("name", each.name),
            "subscribers": each.subscribers,
            "rate": round(each.rate, 1),
        }
        for each in found
    )
    rows = ((output.key(each.name), each.subscribers, f"{each.rate:.1f}") for each in found)
    options().printer.listing("channels", items, ("channel", "subscribers", "messages/s"), rows)
