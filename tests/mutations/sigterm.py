"""Mutations of how a program drains and ends on SIGTERM."""

from __future__ import annotations

from tests.mutations.client_calls import of_client

PROGRAMS = "tests/cluster/test_sigterm.py"

MUTATIONS = [
    of_client(
        "sigterm-drains-open-registrations",
        "_process/sigterm",
        "found = _open_registrations()",
        "found = []",
        f"{PROGRAMS}::test_all_registrations_drain_together_until_a_second_signal",
    ),
    of_client(
        "sigterm-cancels-only-the-main-task",
        "_process/sigterm",
        "task = self._task",
        "task = None",
        f"{PROGRAMS}::test_it_drains_deregisters_cleans_up_and_ends[asyncio]",
    ),
]
