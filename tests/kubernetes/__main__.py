"""Usage: python -m tests.kubernetes up | run [COMMAND…] | down

up    starts the tests' Kubernetes unless it runs, and builds the image from this checkout
run   runs a command or a shell on its node, with kubectl, helm and coordctl
down  ends it, and deletes its data
"""

import os
import sys
from pathlib import Path

import pytest

from tests.kubernetes.cluster import IMAGE, Cluster


def main(cluster: Cluster) -> None:
    match sys.argv[1:]:
        case ["up"]:
            if not cluster.pid():
                with cluster.started(lasting=True):
                    cluster.prepare()
            cluster.load_image()
            print(f"Kubernetes runs, and has the image {IMAGE}.")
        case ["run", *_] if not cluster.pid():
            sys.exit("The cluster does not run. Start it: python -m tests.kubernetes up")
        case ["run", *words]:
            command = cluster.command(*words or ["bash"], folder=Path.cwd())
            os.execvp(command[0], command)
        case ["down"]:
            if cluster.pid():
                cluster.stop()
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    try:
        main(Cluster())
    except pytest.skip.Exception as reason:
        sys.exit(str(reason))
