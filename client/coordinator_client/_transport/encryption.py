"""Loads the code for TLS when a client needs it, so that other programs load neither that code nor OpenSSL."""

from __future__ import annotations

from typing import TYPE_CHECKING

from coordinator_client._process import signals
from coordinator_common import lazy
from coordinator_common.tls_settings import Tls

if TYPE_CHECKING:
    from coordinator_common.certificates.tls import Secured


def secured(tls: Tls) -> Secured:
    """Reads the files of `tls`; raises InvalidArgument if one can't be used.

    It also imports all that encrypted connections need, because they are made in the background.
    """
    with lazy.importing():
        "".encode("idna")  # The module `ssl` loads this codec for the name of the first server.
        from coordinator_client._transport import tls_engine, tls_probe  # noqa: F401  see above
        from coordinator_common.certificates import tls as files
    return files.secured(tls)


def find_tls_fault(endpoint: str, tls: Tls | None) -> str:
    """Returns why a node refuses all connections of this program, as a sentence; empty if no fault is found.

    A client without TLS imports the probe only now. If it can't, for example because the process may open no more
    files, the client goes on without an explanation, as it does when the probe gets no socket.
    """
    try:
        with lazy.importing():
            from coordinator_client._transport import tls_probe
    except ImportError, OSError:
        signals.pass_on()
        return ""
    return tls_probe.find_tls_fault(endpoint, tls)
