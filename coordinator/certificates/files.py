"""Reloads a node's TLS files when they change, and logs warnings if they are faulty or about to expire."""

import contextlib
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import structlog

from coordinator.certificates.admission import Admission, Revoked
from coordinator.certificates.contents import Contents, read_file
from coordinator.certificates.contexts import check_pair
from coordinator.certificates.mistakes import ignored_content, wrong_intermediate
from coordinator.certificates.revoked_by_cluster import RevokedByCluster
from coordinator.certificates.validity import (
    DAY_S,
    Validity,
    validity_of_authorities,
    validity_of_chain,
)
from coordinator.errors import ConfigError
from coordinator_common.certificates.chains import spell_time
from coordinator_common.certificates.reloading import Reloads, is_half_written, readable_authorities
from coordinator_common.certificates.revocation import readable_revocations
from coordinator_common.certificates.x509 import Purpose, fault_of_pem

log = structlog.get_logger()


class Renewable[T]:
    """Holds an object built from certificate files, such as a TLS context, and rebuilds it when a file changes."""

    admission: Admission

    def __init__(
        self,
        files: tuple[Path, Path, Path | None],
        make: Callable[[Contents], T],
        purposes: Sequence[Purpose],
        revoked: RevokedByCluster,
        host: str = "",
    ) -> None:
        """`files` are a certificate, its key, and an optional CA file. Raises ConfigError if they can't be loaded.

        A warning is logged if the certificates expire soon or don't allow `purposes`, and if the node's certificate
        does not name `host`.
        """
        self._host = host
        self._for_clients = "client" not in purposes
        self._setting = "tls_cert_file" if self._for_clients else "peer_tls_cert_file"
        self._announced = False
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
        """The status of the certificate in use, followed by the status of the CA file if there is one."""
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
        """Reloads the files after a change or a failed reload, or if `force` is set. Returns whether all were taken.

        If the files are faulty, for instance while only some of them have been replaced, `current` and `admission`
        still get their usable parts. Any thread may call this method.
        """
        with self._reloading:
            self._warn_of_expiry()
            self._announce()
            if not self._reloads.begin(force):
                return False
            try:
                self._reload(self._read())
            except Exception as error:  # Catch everything, so that periodic reloads go on.
                with contextlib.suppress(Exception):
                    self._take_usable_parts()
                if self._reloads.end(str(error) or repr(error)) or force:
                    log.warning(
                        "changed certificate files can't be used in full; only their usable parts are taken",
                        error=self._reloads.error,
                        setting=self._setting,
                        files=self._files,
                    )
                return False
            self._reloads.end()
            self._log_use("changed certificate files are in use")
            return True

    def _announce(self) -> None:
        """Logs, once, that the files have been loaded.

        The constructor does not log this, because commands also create a `Renewable` just to validate the files.
        """
        if not self._announced and self.contents.authorities_file is not None:
            self._announced = True
            self._log_use("loaded the certificate files")

    def _log_use(self, event: str) -> None:
        count = self.contents.revocations.count
        log.info(event, setting=self._setting, files=self._files, revocations=count)

    def _reload(self, contents: Contents) -> None:
        check_pair(contents)
        # Refuse a CA file with content that OpenSSL would skip, unless the file in use has such content too. An
        # existing mistake must not block a renewal.
        if (ignored := ignored_content(contents)) and not ignored_content(self.contents):
            raise ConfigError(ignored)
        admission = Admission(contents, self._revoked, self.admission)
        if objection := self.contents.certificates.objection_to(contents.certificates):
            raise ConfigError(objection)
        if self._is_revoked(contents, admission) and not self._is_revoked(self.contents, admission):
            raise ConfigError(f"the certificate in {contents.certificate_file} is revoked")
        if self._for_clients and (lockout := self._lockout_by(contents)):
            raise ConfigError(f"{lockout}; if you intend this, restart the node")
        self._switch_to(contents, admission)

    def _switch_to(self, contents: Contents, admission: Admission) -> None:
        made = self._make(contents)
        if disturbance := self._reloads.disturbance():
            raise ConfigError(disturbance)
        self._warn_of_lost_lists(contents)
        old, new = (
            each.certificates.authorities.certificates for each in (self.contents, contents)
        )
        if removed := sorted(each.name[:64] for each in {*old} - {*new}):
            log.info(
                "certificates of authorities are no longer trusted",
                file=self._files[-1],
                removed=removed,
            )
        self._use(contents, made, admission)

    def _lockout_by(self, contents: Contents) -> str:
        """Returns why clients that accept the certificate in use would refuse the new one, or an empty string."""
        if (wrong := wrong_intermediate(contents)) and not wrong_intermediate(self.contents):
            return wrong
        old, new = self.contents.certificates, contents.certificates
        # Require the new certificate to keep the node's advertised host only if the CA is the same. The operator may be
        # switching to a public CA, which can't issue a certificate for a private address.
        same_issuer = old.own and new.own and old.own[0].issuer == new.own[0].issuer
        host = validity_of_chain(new.own, new.authorities, self._host).missing_host
        if same_issuer and host and not self._of_own.missing_host:
            return f"the certificate in {contents.certificate_file} no longer names {host}, which this node advertises"
        return ""

    def _warn_of_lost_lists(self, new: Contents) -> None:
        for each in new.certificates.authorities.certificates:
            if self.contents.revocations.has_list_of(each) and not new.revocations.has_list_of(
                each
            ):
                log.warning(
                    "the revocation list of an authority is gone, so its entries no longer apply",
                    file=self._files[-1],
                    authority=each.name[:64],
                )

    def _take_usable_parts(self) -> None:
        """Takes the readable CAs and revocations of faulty files, and the new certificate if it is fit.

        Earlier revocations stay in force, because their list may be the faulty part.
        """
        old, content = self.contents, b""
        if old.authorities_file is None:
            return
        with contextlib.suppress(ConfigError):
            content = read_file(old.authorities_file)
        lists, _ = readable_revocations(content, old.authorities_file)
        self.admission = self.admission.with_lists(lists)
        before = readable_authorities(old.authorities_pem)
        authorities = readable_authorities(content)
        if not authorities or is_half_written(old.authorities_file, content):
            authorities = before
        pair, trust = (old.certificate_pem, old.key_pem), (authorities, self.admission.lists)
        with contextlib.suppress(ConfigError):
            new = self._read(trust=trust)
            if (new.certificate_pem, new.key_pem) != pair:
                self._reload(new)
                return
        if authorities != before:
            new = self._read(pair=pair, trust=trust)
            self._switch_to(new, Admission(new, self._revoked, self.admission))

    @staticmethod
    def _is_revoked(contents: Contents, admission: Admission) -> bool:
        own = contents.certificates.own
        return isinstance(admission.refusal_of_shown(own, dates=False), Revoked)

    def _use(self, contents: Contents, made: T, admission: Admission) -> None:
        own, authorities = contents.certificates.own, contents.certificates.authorities
        self._of_own, self._of_authorities = (
            validity_of_chain(own, authorities, self._host),
            validity_of_authorities(authorities, own),
        )
        self.contents, self.admission, self.current = contents, admission, made
        self._warned: dict[tuple[str, float], float] = {}
        """The time of the last expiry warning, by file and expiry date."""
        for file, validity in zip(self._files[::2], self.validities, strict=True):
            if validity.fault:
                log.warning("new TLS connections will fail", file=file, reason=validity.fault)
        if ignored := ignored_content(contents):
            log.warning("a part of the file of authorities is ignored", reason=ignored)
        if fault := fault_of_pem(contents.authorities_pem):
            log.warning(
                "an authority's certificate can't be read, so its expiry is not watched, and its users are refused "
                "once any certificate is revoked: have it issued again",
                file=str(contents.authorities_file),
                reason=fault,
            )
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
