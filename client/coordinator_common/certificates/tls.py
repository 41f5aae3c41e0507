"""Loads the files that a `Tls` names, for encrypted connections to a cluster."""

from __future__ import annotations

import codecs
import copy
import importlib.util
import os
import ssl
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from coordinator_client.errors import InvalidArgument
from coordinator_common import validation
from coordinator_common.certificates.chains import Authorities, trust
from coordinator_common.certificates.reloading import (
    Certificates,
    Reloads,
    as_file,
    is_half_written,
    readable_authorities,
)
from coordinator_common.certificates.revocation import Revocations, readable_revocations
from coordinator_common.certificates.x509 import load_library, parse_pem
from coordinator_common.grpc_options import CHANNEL_OPTIONS
from coordinator_common.logs import log as _log
from coordinator_common.tls_settings import VARIABLES, File, Tls

if TYPE_CHECKING:
    import grpc

__all__ = ["VARIABLES", "Secured", "Tls", "secured"]

_REVOKED_CODE = 23  # OpenSSL's X509_V_ERR_CERT_REVOKED


@dataclass(frozen=True)
class _Loaded:
    """The result of one load of the TLS files. Threads share it, so `reloads` must be copied before it is changed."""

    reloads: Reloads
    files: tuple[bytes | None, ...]
    context: ssl.SSLContext


class CurrentContext:
    """Provides an `SSLContext` that is reloaded when a TLS file changes, so that new connections use the new files.

    The class uses no lock, because a forked child, a finalizer or a signal handler could deadlock on it. Instead, each
    caller that sees a change reads the files itself, and stores the result together with the files' `stat` data. In a
    race, an older result may overwrite a newer one. Its `stat` data then doesn't match the files, so the next caller
    reloads them.
    """

    def __init__(self, tls: Tls) -> None:
        """Raises InvalidArgument if a file can't be used."""
        self._tls = tls
        if tls.ca_file is not None or tls.cert_file is not None:
            load_library()  # Reloads and the explanations of faults read these files in the background.
        reloads = Reloads((tls.ca_file, tls.cert_file, tls.key_file))
        self._loaded = _Loaded(reloads, _read_files(tls), _make_context(tls))

    @property
    def files(self) -> tuple[bytes | None, ...]:
        """The contents of the CA file, the key file and the certificate file for a new connection."""
        return self._current(force=False).files

    def get(self, force: bool = False) -> ssl.SSLContext:
        """Returns the context for a new connection. Of changed files that are faulty, it has the usable parts.

        With `force`, the files are read again even if they look unchanged.
        """
        return self._current(force).context

    def _current(self, force: bool) -> _Loaded:
        before, tls = self._loaded, self._tls
        reloads = copy.copy(before.reloads)
        if not reloads.begin(force):
            return before
        try:
            loaded = _Loaded(reloads, _read_files(tls), _make_context(tls))
            old, new = (_certificates(tls, each.files) for each in (before, loaded))
            error = reloads.disturbance() or old.objection_to(new)
        except InvalidArgument as unusable:
            error = str(unusable)
        if (reloads.end(error) or force) and error:
            _log.warning("the changed files of certificates can't be used yet: %s", error)
        if error:
            loaded = replace(self._loaded, reloads=reloads)
            with suppress(InvalidArgument, OSError):
                loaded = _with_usable_parts(tls, loaded)
        self._loaded = loaded
        return loaded


def _with_usable_parts(tls: Tls, before: _Loaded) -> _Loaded:
    """Takes the readable CAs of faulty files, and a fit new certificate. Raises InvalidArgument or OSError."""
    authorities, key, own = before.files
    with ExitStack() as stack:

        def held(content: bytes | None) -> Path | None:
            return None if content is None else stack.enter_context(as_file(content))

        def load(parts: Tls, files: tuple[bytes | None, ...]) -> _Loaded:
            if files == before.files:
                return before
            context = _make_context(parts)
            return (
                before if before.reloads.disturbance() else _Loaded(before.reloads, files, context)
            )

        if tls.ca_file is not None:
            with suppress(InvalidArgument):
                found = readable_authorities(content := _read(tls.ca_file))
                usable = found and not is_half_written(tls.ca_file, content)
                if usable and found != readable_authorities(authorities or b""):
                    authorities = found
        tls = replace(tls, ca_file=held(authorities))
        with suppress(InvalidArgument):
            files = _read_files(tls)
            if not _certificates(tls, before.files).objection_to(_certificates(tls, files)):
                return load(tls, files)
        return load(replace(tls, cert_file=held(own), key_file=held(key)), (authorities, key, own))


@dataclass(frozen=True)
class Secured:
    """The loaded TLS settings.

    `credentials` and `options` are for grpcio. The other fields are for the library's own gRPC implementation.
    """

    options: tuple[tuple[str, int | str], ...]
    context: CurrentContext
    server_name: str | None
    """The name expected in the nodes' certificates. None means the host in each node's endpoint."""

    @property
    def credentials(self) -> grpc.ChannelCredentials:
        """The current contents of the files, as credentials for a grpcio channel."""
        import grpc

        return grpc.ssl_channel_credentials(*self.context.files)


def secured(tls: Tls) -> Secured:
    """Reads the files; raises InvalidArgument if one can't be used."""
    if not isinstance(tls, Tls):
        raise InvalidArgument(
            f"tls is {validation.shown(tls)}, not a Tls: pass Tls(ca_file=…), or None for no encryption"
        )
    if (tls.cert_file is None) != (tls.key_file is None):
        raise InvalidArgument("give both `cert_file` and `key_file`, or neither")
    context = CurrentContext(tls)
    options: tuple[tuple[str, int | str], ...] = CHANNEL_OPTIONS
    name = None
    if tls.server_name is not None:
        name = validation.text(tls.server_name, "server_name")
        options = (*options, ("grpc.ssl_target_name_override", name))
    return Secured(options, context, name)


def fault_of_own_certificate(tls: Tls) -> str:
    """Returns why nodes would refuse the certificate in `cert_file`, or an empty string if no reason is known."""
    try:
        return _certificates(tls, _read_files(tls)).fault_of_own()
    except InvalidArgument:
        return ""


def _read_files(tls: Tls) -> tuple[bytes | None, ...]:
    authorities, own, key = (
        None if file is None else _read(file) for file in (tls.ca_file, tls.cert_file, tls.key_file)
    )
    return authorities, key, own


def _certificates(tls: Tls, files: tuple[bytes | None, ...]) -> Certificates:
    authorities, _, own = files
    trusted = Authorities(parse_pem(authorities or b""))
    return Certificates(parse_pem(own or b""), tls.cert_file, trusted, tls.ca_file, ("client",))


def _make_context(tls: Tls) -> ssl.SSLContext:
    # gRPC accepts invalid files, and then every connection fails without a reason. So they are checked here.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    if tls.ca_file is None:
        _trust_public_authorities(context)
    else:
        try:
            trust(context, tls.ca_file)
        except ssl.SSLError, OSError:
            raise InvalidArgument(
                f"there is no certificate in PEM in {os.fspath(tls.ca_file)}"
            ) from None
        if revocations := readable_revocations(_read(tls.ca_file), Path(tls.ca_file))[0]:
            context.sslobject_class = _refusing(ssl.SSLObject, revocations)
            context.sslsocket_class = _refusing(ssl.SSLSocket, revocations)
    if tls.cert_file is not None and tls.key_file is not None:
        try:
            # Without a password argument, OpenSSL would ask for one on the terminal if the key is encrypted.
            context.load_cert_chain(tls.cert_file, tls.key_file, password="")
        except ssl.SSLError, OSError:
            raise InvalidArgument(
                f"{os.fspath(tls.cert_file)} and {os.fspath(tls.key_file)} are not a certificate and its key, "
                "in PEM and without a password"
            ) from None
    return context


def _refusing(base: Any, revocations: Revocations) -> Any:
    """Returns a subclass of `SSLObject` or `SSLSocket` whose handshake fails if the node's chain is revoked."""

    def do_handshake(self: Any, *arguments: Any) -> None:
        base.do_handshake(self, *arguments)
        chain = "".join(map(ssl.DER_cert_to_PEM_cert, self.get_verified_chain()))
        if any(map(revocations.include, parse_pem(chain.encode()))):
            error = ssl.SSLCertVerificationError(ssl.SSL_ERROR_SSL, "certificate revoked")
            error.verify_code, error.verify_message = _REVOKED_CODE, error.strerror or ""
            raise error

    return type(base.__name__, (base,), {"do_handshake": do_handshake})


def _trust_public_authorities(context: ssl.SSLContext) -> None:
    """Trusts the CAs that gRPC trusts by default."""
    chosen = os.environ.get("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH")
    package = importlib.util.find_spec("grpc")
    included = (
        Path((package and package.origin) or "").parent / "_cython" / "_credentials" / "roots.pem"
    )
    try:
        trust(context, chosen or included)
    except ssl.SSLError, OSError:
        context.load_default_certs()


def _read(file: File) -> bytes:
    if not isinstance(file, str | os.PathLike):
        raise InvalidArgument(f"{validation.shown(file)} is not the name of a file")
    try:
        with open(file, "rb") as opened:
            # OpenSSL skips a byte-order mark, but gRPC does not.
            return opened.read().removeprefix(codecs.BOM_UTF8)
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise InvalidArgument(f"can't read {os.fspath(file)}: {reason}") from None
