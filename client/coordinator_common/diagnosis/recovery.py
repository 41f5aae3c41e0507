"""The advice on how to recover a cluster when it is not known which copy of the data is the most complete.

`coordctl doctor`, the nodes and other commands give this advice if they haven't read every copy themselves.
"""

FURTHER = "DATA_DIR... BACKUP..."
"""A placeholder in the advice for the paths that only the operator knows."""


def compare_copies(paths: str = FURTHER) -> str:
    """Returns the advice to compare all copies of the data first.

    Simply recovering from an intact member could lose data, because that member may be far behind a damaged member.
    """
    return (
        "stop all nodes, copy the data folders of all voters and learners, damaged or not, and the newest backups to "
        f"one machine, and run `coordinator inspect {paths}`, which prints the steps that save the most"
    )
