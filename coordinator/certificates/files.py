"""Reads certificates, keys and authorities for TLS. Changed files are read again."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Generic, TypeVar

import structlog

from coordinator.certificates.validity import DAY_S, validity_of_authorities, validity_of_chain
from coordinator.errors import ConfigError

T = TypeVar("T")
Stamp = tuple[int, int, int] | None

log = structlog.get_logger()


class Renewable(Generic[T]):
    """An object that is made from files, and made again when one of them changes."""

    def __init__(self, files: Sequence[Path], make: Callable[[], T], host: str = "") -> None:
        """`files`: a certificate, its key, and perhaps authorities. Raises ConfigError if `make` does.

        The log warns before they expire, and if the certificate does not name `host`.
        """
        self._host = host
        self._files = files
        self._make = make
        self._stamps = self._look()
        self.current = make()
        self._inspect()

    def _look(self) -> list[Stamp]:
        return [_stamp(file) for file in self._files]

    def renew(self, force: bool = False) -> bool:
        """Reads the files again if one changed, or with `force`; returns whether `current` is new.

        It stays as it is if they can't be used, for instance while only some of them have been replaced.
        """
        if time.time() >= self._warn_s:
            self._warn()
        stamps = self._look()
        if stamps == self._stamps and not force:
            return False
        self._stamps = stamps
        files = [str(file) for file in self._files]
        try:
            self.current = self._make()
        except ConfigError as error:
            log.warning(
                "changed certificate files can't be used; the previous ones stay in use",
                error=str(error),
                files=files,
            )
            return False
        log.info("changed certificate files are in use", files=files)
        self._inspect()
        return True

    def _inspect(self) -> None:
        certificate = self._files[0]
        self.validities = [
            validity_of_chain(certificate, self._host, self._files[2:]),
            *map(validity_of_authorities, self._files[2:]),
        ]
        """Of the certificate in use, and of the authorities."""
        self._warn_s = min(each.warn_s for each in self.validities)
        if host := self.validities[0].missing_host:
            log.warning(
                "the certificate does not name this node's address, so clients that connect to it will refuse it: "
                "add the host, as with `coordinator certs renew --add-host`, or set advertised_client_address",
                file=str(certificate),
                host=host,
            )

    def _warn(self) -> None:
        now_s = time.time()
        self._warn_s = now_s + DAY_S
        for file, validity in zip((self._files[0], *self._files[2:]), self.validities, strict=True):
            if now_s >= validity.warn_s:
                expired = now_s >= validity.expires_s
                log.warning(
                    "a certificate has expired" if expired else "a certificate expires soon",
                    file=str(file),
                    expires=time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(validity.expires_s)),
                )


def _stamp(file: Path) -> Stamp:
    """Returns a value that changes when a file is written or replaced; None: there is no file."""
    try:
        found = file.stat()
    except OSError:
        return None
    return found.st_mtime_ns, found.st_ino, found.st_size
