"""Queries several endpoints in parallel, for example to find out whether they belong to one cluster."""

from collections.abc import Callable, Iterable
from concurrent.futures import Future
from threading import Thread

from coordinator_client import Client
from coordinator_common.mixed_clusters import mixed_clusters


def compare_endpoints(client: Client, timeout_s: float) -> str:
    """Returns an error message if the endpoints belong to different clusters. Ignores nodes that have no quorum."""
    connection, endpoints = client._connection, client.endpoints
    if len(endpoints) == 1:
        return ""
    found = at_once(lambda each: connection.find_cluster(each, timeout_s), endpoints)
    return mixed_clusters(dict(zip(endpoints, found, strict=True)))


def at_once[ResultT](ask: Callable[[str], ResultT], addresses: Iterable[str]) -> list[ResultT]:
    """Calls `ask` for all addresses in parallel, and returns the results in the order of the addresses.

    It uses daemon threads, because the threads of an executor would delay the exit on Ctrl-C.
    """

    def run(address: str, result: Future[ResultT]) -> None:
        try:
            result.set_result(ask(address))
        except Exception as error:
            result.set_exception(error)

    results: list[Future[ResultT]] = []
    for address in addresses:
        results.append(Future())
        Thread(target=run, args=(address, results[-1]), daemon=True).start()
    return [result.result() for result in results]
