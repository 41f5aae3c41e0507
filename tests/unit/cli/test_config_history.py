"""The commands `config history`, `diff` and `rollback`."""

from __future__ import annotations

import pytest

from tests.unit.cli.conftest import Coordctl

DOCUMENT = "/config/orders/prod.yaml"


@pytest.mark.parametrize(
    "options",
    [
        ("--key", DOCUMENT),
        (f"--key={DOCUMENT}",),
        ("--key", DOCUMENT, "--cert", "client.pem", "--key", "client.key"),
        ("--cert", "client.pem", "--key=client.key", "--key", "prod.yaml"),
        ("--document", "prod.yaml"),
    ],
)
def test_rollback_refuses_an_unclear_document(coordctl: Coordctl, options) -> None:
    done = coordctl.run("config", "rollback", "orders", "5", *options, code=2)
    assert "--document" in done.stderr
    assert coordctl.client.calls == []
