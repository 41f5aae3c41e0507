"""The command `coordinator cluster`, which a source checkout also offers as `scripts/cluster`."""

import contextlib
import os
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click

from coordinator.tools.localcluster.cluster import BASE_PORT_DEFAULT, NODES_DEFAULT, LocalCluster
from coordinator.tools.localcluster.layout import (
    EXIT_FAILED,
    FOLDER_VARIABLE,
    ClusterError,
    default_folder,
)
from coordinator.tools.localcluster.terminal import (
    LEVEL_VARIABLE,
    LogView,
    colour,
    command,
    data_dir_option,
    instructions,
    print_lines,
)
from coordinator_common import standard_streams
from coordinator_common.empty_arguments import Guarded
lazy from coordinator.tools.localcluster.probe import BUSY_TIMEOUT_S, ROLES

FOREGROUND_POLL_S = 0.1
DIM = 2


class Interrupted(Exception):
    """A signal arrived that ends this program and its nodes."""


class ErrorExits(Guarded):
    """A group of commands that prints errors as one line and exits with the matching code."""

    # `scripts/cluster` runs this group as a program of its own.
    reading = ("logs", "status")

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except ClusterError as error:
            click.echo(f"{ctx.command_path}: {error}", err=True)
            ctx.exit(error.exit_code)
        except KeyboardInterrupt:
            ctx.exit(EXIT_FAILED)


def _number(ctx: click.Context, param: click.Parameter, node: str | None) -> int | None:
    """Parses the number of a node: both `2` and `n2` mean the node n2."""
    try:
        return None if node is None else int(node.removeprefix("n"))
    except ValueError:
        raise click.BadParameter(f"{node!r} is not a node: write 2 or n2 for the second") from None


def _open(ctx: click.Context, param: click.Parameter, folder: Path | None) -> LocalCluster:
    return LocalCluster(default_folder() if folder is None else folder)


in_folder = click.option(
    "--data-dir",
    "cluster",
    type=click.Path(path_type=Path),
    callback=_open,
    metavar="DIR",
    help=f"Folder of the cluster.  [default: ${FOLDER_VARIABLE}, or .cluster in a source checkout, or "
    "~/.local/state/coordinator/cluster]",
)


of_node = click.argument("node", callback=_number, metavar="N")


@click.group("cluster", cls=ErrorExits, context_settings={"help_option_names": ["-h", "--help"]})
def cluster() -> None:
    """Runs a cluster of several nodes on this machine.

    N is the name of a node, or the number in that name: both 2 and n2 mean the node n2.
    """


@cluster.command("start")
@in_folder
@click.option("--nodes", type=int, help=f"Number of nodes.  [default: {NODES_DEFAULT}]")
@click.option(
    "--base-port",
    type=int,
    metavar="PORT",
    help="Client port of the first node. Each further node uses the previous port plus 10.  "
    f"[default: {BASE_PORT_DEFAULT}]",
)
@click.option(
    "--tls/--no-tls",
    default=None,
    help="Use TLS for clients and nodes, and create the certificates.  [default: the choice at the last start, or "
    "--no-tls for a new cluster]",
)
@click.option(
    "--detach", is_flag=True, help="Return when the cluster is ready; the nodes keep running."
)
def start_command(
    cluster: LocalCluster, nodes: int | None, base_port: int | None, tls: bool | None, detach: bool
) -> None:
    """Starts all nodes. Shows their warnings and errors until Ctrl-C, which stops the nodes.

    To make `start` show all log lines, not only warnings and errors, set $COORDINATOR_LOG_LEVEL. The command `logs`
    prints the whole log of one node.
    """
    with _noted_signals() as noted:
        cluster.start(nodes, base_port, tls)
        view = LogView(cluster.nodes, quiet=not os.environ.get(LEVEL_VARIABLE))

        def show_logs() -> None:
            if noted:
                raise Interrupted
            if not detach:
                print_lines(*view.read())

        try:
            leader = cluster.wait_leader(between=show_logs)
            print_lines(instructions(cluster.nodes, leader, tls=cluster.folder.launch.tls))
            called = click.get_current_context().command_path.removesuffix(" start")
            if called == "coordinator cluster":
                called = f"{command('coordinator', 'coordinator')} cluster"
            folder = data_dir_option(cluster.folder.path)
            if detach:
                print_lines(f"Stop them with: {called} stop{folder}")
                return
            first = cluster.nodes[0]
            print_lines(
                f"Warnings and errors appear here. The whole log of {first.name}: {called} logs {first.number}{folder}"
            )
            print_lines("Ctrl-C stops them.\n")
            _wait_until_stopped(cluster, show_logs)
        except Interrupted:
            # A second Ctrl-C has no effect: the shutdown must not be interrupted.
            cluster.stop()
        except BaseException:
            cluster.stop()
            raise
        print_lines(*view.read())
        print_lines("All nodes have stopped.")


@cluster.command("stop")
@in_folder
def stop_command(cluster: LocalCluster) -> None:
    """Stops all nodes."""
    cluster.stop()
    if not cluster.folder.exists and standard_streams.errors_on_terminal():
        hint = (
            f"there is no cluster in {str(cluster.folder.path)!r}; --data-dir names another folder"
        )
        click.echo(f"coordinator cluster: {hint}", err=True)


@cluster.command("status", short_help="Shows the state of each process and its node.")
@in_folder
def status_command(cluster: LocalCluster) -> None:
    """Shows each node's process state, and the status that the node reports."""
    cluster.refresh()
    if not cluster.nodes:
        raise ClusterError(f"there is no cluster in {cluster.folder.path}")
    click.echo(f"{'NAME':<6}{'PID':<9}{'STATE':<10}{'CLIENT':<22}{'ROLE':<10}{'TERM':<6}REVISION")
    with cluster.probe() as probe:
        for node in cluster.nodes:
            paused = cluster.is_paused(node)
            state = "stopped" if node.pid is None else "paused" if paused else "running"
            asked = state == "running"
            status = probe.status(node.client, timeout_s=BUSY_TIMEOUT_S) if asked else None
            role = "" if status is None else ROLES.get(status.role, "")
            term, revision = ("", "") if status is None else (status.term, status.revision)
            click.echo(
                f"{node.name:<6}{node.pid or '':<9}{state:<10}{node.client:<22}"
                f"{role:<10}{term!s:<6}{revision}"
            )


@cluster.command("kill")
@in_folder
@of_node
def kill_command(cluster: LocalCluster, node: int) -> None:
    """Kills a node (SIGKILL), to simulate a crash."""
    cluster.kill(node)


@cluster.command("pause")
@in_folder
@of_node
def pause_command(cluster: LocalCluster, node: int) -> None:
    """Suspends a node (SIGSTOP)."""
    cluster.pause(node)


@cluster.command("resume")
@in_folder
@of_node
def resume_command(cluster: LocalCluster, node: int) -> None:
    """Resumes a paused node."""
    cluster.resume(node)


@cluster.command("restart")
@in_folder
@of_node
def restart_command(cluster: LocalCluster, node: int) -> None:
    """Stops a node if it runs, starts it, and waits until it serves."""
    cluster.restart(node)


@cluster.command("join")
@in_folder
@click.argument("node", callback=_number, metavar="[N]", required=False)
def join_command(cluster: LocalCluster, node: int | None) -> None:
    """Starts a local node for a new member.

    First add the member with `coordctl member add`.

    Without N, the command creates a new node. With N, it reuses node N, which must be stopped, and deletes that node's
    data first.
    """
    joined = cluster.join(node)
    click.echo(
        f"{joined.name} serves at {joined.client}; `coordctl member promote {joined.name}` makes it a voter."
    )


@cluster.command("forget", short_help="Drops a removed member from the node list.")
@in_folder
@of_node
def forget_command(cluster: LocalCluster, node: int) -> None:
    """Deletes a stopped node from the local cluster's list of nodes.

    First remove the node from the cluster with `coordctl member remove`.
    """
    cluster.forget(node)


@cluster.command("logs")
@in_folder
@of_node
@click.option("-f", "--follow", is_flag=True, help="Keep printing new lines.")
def logs_command(cluster: LocalCluster, node: int, follow: bool) -> None:
    """Prints the log of a node."""
    cluster.refresh()
    shown = cluster.folder.node(node)
    view = LogView([shown])
    if shown.log.exists():
        click.echo(shown.log.read_text(errors="replace"), nl=False)
    while follow:
        for line in view.read():
            click.echo(line)
        time.sleep(FOREGROUND_POLL_S)


@contextlib.contextmanager
def _noted_signals() -> Iterator[list[int]]:
    """Yields a list that records the signals that stop the cluster, so that the program can react at a safe point."""
    noted: list[int] = []
    numbers = [signal.SIGINT, signal.SIGTERM, signal.SIGQUIT]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:  # As under nohup.
        numbers.append(signal.SIGHUP)
    with contextlib.ExitStack() as stack:
        for number in numbers:
            before = signal.signal(number, lambda got, _: noted.append(got))
            stack.callback(signal.signal, number, before)
        yield noted


def _wait_until_stopped(cluster: LocalCluster, show_logs: Callable[[], None]) -> None:
    """Returns when the whole cluster is stopped; single nodes may stop and start meanwhile."""
    ended: set[str] = set()
    while not cluster.folder.launch.stopped:
        show_logs()
        time.sleep(FOREGROUND_POLL_S)
        cluster.refresh()
        now = {node.name for node in cluster.nodes if node.pid is None}
        for name in sorted(now - ended):
            print_lines(colour(f"{name} has ended", DIM))
        ended = now
