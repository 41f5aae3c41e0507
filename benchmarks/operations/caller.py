"""The process that runs one group of rows against one server. Its argument is a `Job`."""

import importlib
import logging
import sys

import msgspec

from benchmarks.operations.messages import Job
from benchmarks.operations.world import World

if __name__ == "__main__":
    # The client for asyncio warns of a lost connection if its loop has stood still during other rows.
    logging.disable(logging.WARNING)
    job = msgspec.json.decode(sys.argv[1], type=Job)
    with World(job) as world:
        importlib.import_module(f"benchmarks.operations.rows.{job.module}").run(world, job.size)
