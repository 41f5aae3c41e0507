"""Decides when TLS files are reloaded, and which parts of the new files replace those in use.

A program may refuse a new certificate of its own, but never a change of its CAs: a CA may have been removed because its
key was stolen. So if the files can't be used together, the program still takes the `readable_authorities`.
"""

import contextlib
import os
import re
import ssl
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from coordinator_common.certificates.chains import Authorities, Chain, as_sent
from coordinator_common.certificates.x509 import Purpose
from coordinator_common.tls_settings import File

RETRY_SHARE = 0.01
"""The fraction of time that may be spent on retrying a failed reload while the files look unchanged."""
RETRY_S_MAX = 5.0
WRITING_S_MAX = 10.0
"""How long after its last change a CA file that ends within a certificate counts as still being written."""
FILES_CACHED_MAX = 4
"""The number of CA files that retries need not parse again: the old and the new one, for two ports."""

_Stamp = tuple[int, int, int, int] | None
_DESCRIPTORS = Path("/proc/self/fd")
_CUT_BLOCK = re.compile(rb"^(?:-----BEGIN [A-Z0-9 ]+-----[\w+/=\s]*)+(?=-----BEGIN)", re.MULTILINE)
"""Matches truncated blocks, after which the next block may begin in the middle of a line."""
_BLOCK = re.compile(
    rb"(?:^|(?<=-----))-----BEGIN [A-Z0-9 ]*CERTIFICATE-----[^-]*-----END [A-Z0-9 ]+-----",
    re.MULTILINE,
)


@dataclass(frozen=True)
class Certificates:
    """A program's own certificate chain and its trusted CAs, with their file names. Either may be empty."""

    own: Chain
    own_file: File | None
    authorities: Authorities
    authorities_file: File | None
    purposes: Sequence[Purpose]
    """The roles that the program has in TLS handshakes: server, client or both."""

    @property
    def _purposes_of_peers(self) -> list[Purpose]:
        return ["client" if each == "server" else "server" for each in self.purposes]

    def fault_of_own(self) -> str:
        """Returns why peers would refuse the program now, or an empty string if no reason is known."""
        return next(iter(self._faults_of_own()), "")

    def _faults_of_own(self) -> list[str]:
        return self.authorities.faults_of_own(self.own, self.purposes)

    def fault_of_authorities(self) -> str:
        """Returns why the program would refuse all peers now, or an empty string if it would not."""
        return self.authorities.fault(self._purposes_of_peers)

    def objection_to(self, new: Certificates) -> str:
        """Returns why the `new` own certificate must not replace the one in use, or an empty string if it may.

        A fault is accepted if the certificate in use has the same fault, because keeping that one would not help.
        """
        known = self._faults_of_own()
        for fault in new._faults_of_own():
            if fault not in known:
                return f"{new.own_file}: {fault}"
        chain = new.authorities.extended(new.authorities.chain_of(new.own))
        if len(chain) == 1 or (len(new.own) == 1 and not chain[1].is_valid_at(time.time())):
            for issuer in as_sent(self.own)[1:2]:
                if new.authorities.links(new.own[0], issuer):
                    return f"{new.own_file}: the authority {issuer.name[:64]!r} is missing after the certificate"
        return ""


class Reloads:
    """Detects changed files, and schedules retries of a failed reload. Create it before first reading the files.

    A retry can succeed without any change of the files: a certificate may have become valid, or the process may have
    free file descriptors again.
    """

    def __init__(self, files: Sequence[File | None]) -> None:
        self.error = ""
        """Why the last reload failed. It is empty after a successful reload."""
        self._files = files
        self._stamps = self._look()
        self._began_s = self._retry_s = 0.0

    def begin(self, force: bool = False) -> bool:
        """Returns whether to read the files now. If so, call `end` afterwards."""
        stamps, now_s = self._look(), time.monotonic()
        if not (force or stamps != self._stamps or (self.error and now_s >= self._retry_s)):
            return False
        self._stamps, self._began_s = stamps, now_s
        return True

    def disturbance(self) -> str:
        """Returns an error message if a file has changed since `begin`, and otherwise an empty string.

        Our checks and OpenSSL read the files separately. After a change, OpenSSL may have loaded content that wasn't
        checked.
        """
        return "" if self._look() == self._stamps else "the files changed while they were read"

    def end(self, error: str = "") -> bool:
        """Records the outcome of a reload; returns whether it differs from the previous outcome."""
        now_s = time.monotonic()
        self._retry_s = now_s + min(RETRY_S_MAX, (now_s - self._began_s) / RETRY_SHARE)
        before, self.error = self.error, error
        return error != before

    def _look(self) -> list[_Stamp]:
        return [_stamp(file) for file in self._files if file is not None]


def is_half_written(file: File, content: bytes) -> bool:
    """Returns whether a CA file is being rewritten in place, so that the CAs which it lacks may still follow."""
    last = content.rpartition(b"-----BEGIN")[2]
    if last.count(b"CERTIFICATE-----") != 1 or (stamp := _stamp(file)) is None:
        return False
    return abs(time.time() - stamp[0] / 1e9) < WRITING_S_MAX


@lru_cache(FILES_CACHED_MAX)
def readable_authorities(content: bytes) -> bytes:
    """Returns the certificates of a CA file that OpenSSL can load, without any other content. Raises OSError."""
    context, found = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), []
    for block in _BLOCK.findall(_CUT_BLOCK.sub(b"", content)):
        with contextlib.suppress(ssl.SSLError), as_file(block) as file:
            context.load_verify_locations(file)
            found.append(block + b"\n")
    return b"".join(found)


@contextlib.contextmanager
def as_file(content: bytes) -> Iterator[Path]:
    """Yields a temporary file, as Python loads keys, chains and trust settings only from files. Raises OSError."""
    with contextlib.ExitStack() as stack:
        # Containers often have no writable folder, so the file is in memory where that is possible.
        if hasattr(os, "memfd_create") and _DESCRIPTORS.is_dir():
            descriptor = os.memfd_create("certificates")
            stack.callback(os.close, descriptor)
            file = _DESCRIPTORS / str(descriptor)
        else:
            import tempfile  # Most programs never need this module, which is slow to import.

            file = Path(stack.enter_context(tempfile.TemporaryDirectory()), "certificates.pem")
        file.write_bytes(content)
        yield file


def _stamp(file: File) -> _Stamp:
    """Returns a value that changes with a file's content, owner or permissions, or None if there is no file."""
    try:
        found = os.stat(file)
    except OSError, ValueError, TypeError:
        return None
    return found.st_mtime_ns, found.st_ctime_ns, found.st_ino, found.st_size
