"""The command `coordctl du`, which shows how much space the keys below a prefix take."""

import sys
from collections.abc import Iterator
from heapq import nlargest
from itertools import groupby

import click

from coordctl import arguments, completion, output
from coordctl.calls import ask
from coordctl.options import LOCAL_HELP, options
from coordinator_client import Client, errors
from coordinator_client._model import calls
from coordinator_client.pb.kv_pb2 import PrefixSize, SizesRequest, SizesResponse
from coordinator_common.sizes import size_text

DEPTH_MAX = 1000


def _add(total: PrefixSize, part: PrefixSize, sign: int = 1) -> None:
    total.keys += sign * part.keys
    total.size_bytes += sign * part.size_bytes
    total.history_size_bytes += sign * part.history_size_bytes


def _bytes_of(size: PrefixSize) -> int:
    return size.size_bytes + size.history_size_bytes


class Measurement:
    """Iterates over the sizes of prefixes, fetched page by page. The totals are complete after the iteration."""

    def __init__(self, client: Client, request: SizesRequest) -> None:
        self._client = client
        self._request = request
        self.total = PrefixSize()
        self.count = 0
        self.partial = False
        self.page = SizesResponse()

    def _pages(self) -> Iterator[SizesResponse]:
        while True:
            cluster_id = self.page.header.cluster_id
            self.page = ask(self._client, calls.SIZES, self._request)
            if cluster_id not in (0, self.page.header.cluster_id):
                raise errors.ClusterMismatch("another cluster has answered: check the endpoints")
            self.partial |= self.page.partial
            yield self.page
            if not self.page.HasField("next"):
                return
            self._request.start.CopyFrom(self.page.next)

    def __iter__(self) -> Iterator[PrefixSize]:
        parts = (part for page in self._pages() for part in page.prefixes)
        for prefix, group in groupby(parts, lambda part: part.prefix):
            size = PrefixSize(prefix=prefix)
            for part in group:
                _add(size, part)
            _add(self.total, size)
            self.count += 1
            yield size


@click.command(short_help="Shows which prefixes use the most space.")
@click.argument("prefix", type=arguments.key, default=b"", shell_complete=completion.keys)
@click.option(
    "--depth",
    type=click.IntRange(1, DEPTH_MAX),
    default=1,
    show_default=True,
    help="Group the keys by this many path levels below PREFIX.",
)
@click.option(
    "--limit",
    type=arguments.number,
    default=50,
    show_default=True,
    help="Print at most this many prefixes. 0 means no limit.",
)
@click.option("--local", is_flag=True, help=LOCAL_HELP)
def du(prefix: bytes, depth: int, limit: int, local: bool) -> None:
    """Shows the number of keys and bytes below each prefix, with the most bytes first.

    The column SIZE shows the space used by the current keys. HISTORY shows the space used by their earlier versions and
    by deleted keys. The sizes are calculated in the same way as for the cluster's size limit (the setting
    state_size_bytes_max). Keys that you may not read are left out.
    """
    with options().connect() as client:
        found = Measurement(client, SizesRequest(prefix=prefix, depth=depth, local=local))
        largest = nlargest(limit or sys.maxsize, found, key=_bytes_of)
    printer, page, omitted = options().printer, found.page, found.count - len(largest)
    if printer.as_json:
        printer.json(
            {
                "prefixes": [output.field("prefix", each.prefix) | _json(each) for each in largest],
                "more": omitted > 0,
                "total": _json(found.total),
                "partial": found.partial,
                "state_size_bytes": page.state_size_bytes,
                "state_size_bytes_max": page.state_size_bytes_max,
            }
        )
        return
    rows = [_row(each, output.key(each.prefix)) for each in largest]
    if omitted:
        rest = PrefixSize()
        _add(rest, found.total)
        for each in largest:
            _add(rest, each, -1)
        rows.append(_row(rest, f"({omitted:,} more)"))
    printer.table(("keys", "size", "history", "prefix"), [*rows, _row(found.total, "(total)")])
    size, size_max = page.state_size_bytes, page.state_size_bytes_max
    summary = f"the state takes {size_text(size)} of {size_text(size_max)}"
    if found.partial:
        summary += "; keys that you may not read are left out"
    elif not prefix and (other := size - _bytes_of(found.total)) > 0:
        summary += f", with {size_text(other)} for sessions, users and counters"
    printer.line(summary, style="dim")


def _json(size: PrefixSize) -> output.Json:
    return {name: getattr(size, name) for name in ("keys", "size_bytes", "history_size_bytes")}


def _row(size: PrefixSize, name: str) -> tuple[object, ...]:
    return size.keys, size_text(size.size_bytes), size_text(size.history_size_bytes), name
