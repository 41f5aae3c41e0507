"""The endpoints `acl/login` and `acl/logout`.

Their callers have no right to change accounts, so tokens are created and deleted as the system user.
"""

import asyncio
import json
import uuid

import msgspec
from aiohttp import web

from coordinator.access import api_tokens
from coordinator.access.sign_on.jwts import InvalidJwtError
from coordinator.audit.entries import LOGIN, OK, Event, short
from coordinator.errors import RequestError
from coordinator.gateways.consul.acl import accounts as mapped
from coordinator.gateways.consul.acl import methods, tokens
from coordinator.gateways.consul.acl.accounts import Link
from coordinator.gateways.consul.acl.claims import Claims, extracted, refused
from coordinator.gateways.consul.acl.templates import Identity
from coordinator.gateways.consul.calls import Call, Route, reply
from coordinator.gateways.consul.documents import Document, decode
from coordinator.gateways.consul.errors import ConsulError
from coordinator.gateways.consul.services.filters import Filter
from coordinator.gateways.consul.settings import ConsulSettings
from coordinator.plugins.interface import ANONYMOUS_SIZE_BYTES_MAX, Host
from coordinator.state.accounts import ROLES_MAX, TOKENS_MAX
from coordinator.state.model import SYSTEM
from coordinator.work.steps import TimeSlicer

TOKENS_RESERVED = ROLES_RESERVED = 1_000
"""Logins may not use up this many of the cluster's allowed tokens and roles, so that root can still create both."""


class Login(Document):
    auth_method: str = ""
    bearer_token: str = ""
    meta: dict[str, str] = msgspec.field(default_factory=dict)


class Logins:
    """Serves `acl/login` and `acl/logout`."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._prefix = host.settings.of(ConsulSettings).consul_prefix
        self._system = host.acting_as(SYSTEM).node
        self.routes = (
            Route("POST", "acl/login", self.log_in),
            Route("POST", "acl/logout", self.log_out),
        )

    async def log_in(self, call: Call) -> web.Response:
        if len(body := await call.body()) > ANONYMOUS_SIZE_BYTES_MAX:
            raise ConsulError(413, f"A login may have {ANONYMOUS_SIZE_BYTES_MAX} bytes")
        login = decode(Login, body)
        details, user, result = dict[str, str](), "", "CANCELLED"
        try:
            await self._catch_up(call)
            # Put the name into the audit log only if the method exists. An unknown name may be a bearer token that was
            # sent in the wrong field.
            if self._system.state.accounts.role(methods.METHOD + login.auth_method):
                details["method"] = short(login.auth_method)
            await self._host.logins.take_turn(login.auth_method)
            method, subject, claims = await self._check(login)
            details["subject"] = short(subject)
            # Shield the creation, so that a caller who disconnects can't leave behind a user without a token.
            found, secret = await asyncio.shield(self._issue(login, method, claims))
            details["token"], user, result = found[1].id[:8], found[0], OK
            return reply(tokens.document_of(call, found) | {"SecretID": secret})
        except RequestError as error:
            result = error.reason
            raise
        finally:
            told, client = tuple(details.items()), call.caller.peer
            event = Event(kind=LOGIN, user=user, client=client, details=told, result=result)
            self._host.audit.record(event)

    async def _catch_up(self, call: Call) -> None:
        """Waits until this member is up to date.

        Unlike `Call.read`, this ignores `?stale`, so a caller can't log in under outdated auth methods or rules.
        """
        await call.node.read(local=False, min_revision=0, deadline=call.deadline)

    async def _check(self, login: Login) -> tuple[methods.Method, str, Claims]:
        if (method := methods.method_named(self._system, login.auth_method)) is None:
            raise refused("there is no such auth method")
        trust, providers = method.trust(), self._host.logins.sign_on.providers
        try:
            found = await providers.verified(login.bearer_token, trust.source, trust.expected)
        except InvalidJwtError as error:
            raise refused(str(error)) from None
        return method, found.get("sub", ""), extracted(found, trust)

    async def _bound(self, method: str, claims: Claims) -> tuple[tokens.NewToken, set[Identity]]:
        """Returns the policies, roles and identities that a method's binding rules grant for `claims`.

        Policies and roles that don't exist are left out.
        """
        identities, slicer = set[Identity](), TimeSlicer("")
        names = {methods.POLICY_TYPE: set[str](), methods.ROLE_TYPE: set[str]()}
        for account in methods.rules_of(self._system, method):
            await slicer.step()
            rule = methods.rule_in(self._system, account)
            if rule is not None and Filter(rule.selector, Claims)(claims):
                if isinstance(bound := rule.bound(claims.value), Identity):
                    identities.add(bound)
                else:
                    names[rule.bind_type].add(bound)

        def links(kind: str, known: list[str]) -> tuple[Link, ...]:
            existing = {str(mapped.link_to(each)["Name"]) for each in known}
            return tuple(Link(name=name) for name in names[kind] & existing)

        accounts = self._system.state.accounts
        policies = links(methods.POLICY_TYPE, mapped.policies_in(accounts))
        roles = links(methods.ROLE_TYPE, mapped.roles_in(accounts))
        return tokens.NewToken(policies=policies, roles=roles), identities

    async def _issue(
        self, login: Login, method: methods.Method, claims: Claims
    ) -> tuple[tokens.Found, str]:
        system, id = self._system, str(uuid.uuid4())
        try:
            wanted, identities = await self._bound(method.name, claims)
        except RequestError as error:
            raise refused(error.message) from None
        if not (wanted.policies or wanted.roles or identities):
            raise refused("no binding rule gives this JWT anything")
        if system.state.accounts.token_count >= (most := TOKENS_MAX - TOKENS_RESERVED):
            raise ConsulError(429, f"There are {most} tokens: log out, or set MaxTokenTTL")
        adds_role = any(system.state.accounts.role(each.role) is None for each in identities)
        if adds_role and system.state.accounts.role_count >= (most := ROLES_MAX - ROLES_RESERVED):
            raise ConsulError(429, f"There are {most} policies and identities: log out")
        user, roles = tokens.user_for(system.state.accounts, wanted, identities, id, self._prefix)
        text = tokens.FROM_LOGIN.format(method.name)
        text += f": {json.dumps(login.meta)}" if login.meta else ""
        wanted.description = text[: api_tokens.DESCRIPTION_SIZE_BYTES_MAX]
        expires_ms = tokens.after(method.max_token_ttl, system.clock.now_ms())
        found, secret = await tokens.add(system, id, user, roles, wanted, expires_ms)
        if methods.method_named(system, method.name) != method:
            # The auth method was changed or deleted during this login. Remove the new token, because a deletion of the
            # method only removes the tokens that existed at the time.
            await tokens.remove(system, found)
            raise refused("the auth method has just changed")
        return found, secret

    async def log_out(self, call: Call) -> web.Response:
        await self._catch_up(call)
        found = tokens.of_caller(call)
        if not tokens.method_of(found[1]):
            raise ConsulError(403, "Permission denied: the token does not come from a login")
        await tokens.remove(self._system, found)
        return reply(True)
