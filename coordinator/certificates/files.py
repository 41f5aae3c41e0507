"""Keeps a node's files for TLS in use: reads changed ones again, and warns of their faults and their expiry."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Generic, TypeVar

import structlog

from coordinator.certificates.admission import Admission
from coordinator.certificates.contents import Contents, read_revocations
from coordinator.certificates.revoked_by_cluster import RevokedByCluster
from coordinator.certificates.validity import (
    DAY_S,
    Validity,
    validity_of_authorities,
    validity_of_chain,
)
from coordinator.errors import ConfigError
from coordinator_common.chains import spell_time
from coordinator_common.reloading import Reloads
from coordinator_common.x509 import Purpose

T = TypeVar("T")

log = structlog.get_logger()


class Renewable(Generic[T]):
    """An object that is made from files, and made again when one of them changes."""

    admission: Admission

    def __init__(
        self,
        files: tuple[Path, Path, Path | None],
        make: Callable[[Contents], T],
        purposes: Sequence[Purpose],
        revoked: RevokedByCluster,
        host: str = "",
    ) -> None:
        """`files`: a certificate, its key, and perhaps authorities. Raises ConfigError if they can't be loaded.

        The log warns before they expire, if they are unfit for `purposes`, and if the certificate does not name `host`.
        """
        self._host = host
        self._files = [str(file) for file in files if file is not None]
        self._read = partial(Contents, *files, purposes)
        self._make = make
        self._revoked = revoked
        self._reloads = Reloads(files)
        self._reloading = threading.Lock()
        contents = self._read()
        self._use(contents, make(contents), Admission(contents, revoked))

    @property
    def validities(self) -> list[Validity]:
        """Of the certificate in use, and of the authorities if there are any."""
        certificates = self.contents.certificates
        own = replace(
            self._of_own,
            fault=certificates.fault_of_own(),
            reload_error=self._reloads.error,
            revoked=self._is_revoked(self.contents, self.admission),
        )
        if certificates.authorities_file is None:
            return [own]
        return [
            own,
            replace(self._of_authorities_in_use(), fault=certificates.fault_of_authorities()),
        ]

    def _of_authorities_in_use(self) -> Validity:
        return self._of_authorities.limited_by(self.admission.authorities_in_use())

    def renew(self, force: bool = False) -> bool:
        """Reads the files again after a change or a failure, or with `force`; returns whether `current` is new.

        It stays as it is if they can't be used, for instance while only some of them have been replaced. New
        revocations apply even then, as a new `admission`.
        """
        with self._reloading:
            self._warn_of_expiry()
            if not self._reloads.begin(force):
                return False
            try:
                self._reload()
            except Exception as error:  # Whatever the cause is, the caller's checks must go on.
                self._add_revocations()
                if self._reloads.end(str(error) or repr(error)) or force:
                    log.warning(
                        "changed certificate files can't be used; the previous ones stay in use",
                        error=self._reloads.error,
                        files=self._files,
                    )
                return False
            self._reloads.end()
            log.info("changed certificate files are in use", files=self._files)
            return True

    def _reload(self) -> None:
        contents = self._read()
        admission = Admission(contents, self._revoked, self.admission)
        if objection := self.contents.certificates.objection_to(contents.certificates):
            raise ConfigError(objection)
        if self._is_revoked(contents, admission) and not self._is_revoked(self.contents, admission):
            raise ConfigError(f"the certificate in {contents.certificate_file} is revoked")
        made = self._make(contents)
        if disturbance := self._reloads.disturbance():
            raise ConfigError(disturbance)
        self._use(contents, made, admission)

    def _add_revocations(self) -> None:
        if (file := self.contents.authorities_file) is not None:
            with contextlib.suppress(Exception):  # The reload has failed, and is reported.
                self.admission = self.admission.with_lists(read_revocations(file))

    @staticmethod
    def _is_revoked(contents: Contents, admission: Admission) -> bool:
        own = contents.certificates.own
        return bool(own and admission.refusal_of_shown(own, dates=False))

    def _use(self, contents: Contents, made: T, admission: Admission) -> None:
        own, authorities = contents.certificates.own, contents.certificates.authorities
        self._of_own, self._of_authorities = (
            validity_of_chain(own, authorities, self._host),
            validity_of_authorities(authorities, own),
        )
        self.contents, self.admission, self.current = contents, admission, made
        self._warned: dict[tuple[str, float], float] = {}
        """When the log last warned, by file and date."""
        for file, validity in zip(self._files[::2], self.validities, strict=True):
            if validity.fault:
                log.warning("new TLS connections will fail", file=file, reason=validity.fault)
        if host := self._of_own.missing_host:
            log.warning(
                "the certificate does not name this node's address, so clients that connect to it will refuse it: "
                "add the host, as with `coordinator certs renew --add-host`, or set advertised_client_address",
                file=self._files[0],
                host=host,
            )

    def _warn_of_expiry(self) -> None:
        now_s = time.time()
        validities = self._of_own, self._of_authorities_in_use()
        for file, validity in zip(self._files[::2], validities, strict=False):
            expires_s, authority = validity.expires_s, validity.expiring_authority
            if now_s >= max(validity.warn_s, self._warned.get((file, expires_s), 0) + DAY_S):
                self._warned[file, expires_s] = now_s
                log.warning(
                    "a certificate has expired"
                    if now_s >= expires_s
                    else "a certificate expires soon",
                    file=file,
                    expires=spell_time(expires_s),
                    **({"authority": authority} if authority else {}),
                )
