"""The recovery advice of all who have not read every copy of the data: the doctor, a node's log, and commands."""

from __future__ import annotations

FURTHER = "DATA_DIR... BACKUP..."
"""Stands for the paths that only the operator knows."""


def compare_copies(paths: str = FURTHER) -> str:
    """Returns the step that finds out what to do. An intact member may have far less than a damaged one."""
    return (
        "stop all nodes, copy the data folders of all voters and learners, damaged or not, and the newest backups to "
        f"one machine, and run `coordinator inspect {paths}`, which prints the steps that save the most"
    )
