"""The recovery advice to give without having read every copy of the data. The doctor, nodes and commands share it."""

from __future__ import annotations

FURTHER = "DATA_DIR... BACKUP..."
"""A placeholder in the advice for the paths that only the operator knows."""


def compare_copies(paths: str = FURTHER) -> str:
    """Returns the advice to compare all copies first, since an intact member may have far less data than a
    damaged one.
    """
    return (
        "stop all nodes, copy the data folders of all voters and learners, damaged or not, and the newest backups to "
        f"one machine, and run `coordinator inspect {paths}`, which prints the steps that save the most"
    )
