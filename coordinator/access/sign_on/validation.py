"""Reads the section `sign_on` of an access file, refuses what is unsafe, and normalises the rest."""

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import msgspec
from msgspec.structs import replace
lazy from yarl import URL

from coordinator.access.sign_on.jwts import texts_of
from coordinator.access.sign_on.providers import check_url
from coordinator.errors import invalid, too_many_bytes
from coordinator.net.outbound.tls import context_for_authorities
from coordinator.state.accounts import ROLES_PER_USER_MAX
from coordinator.state.sign_on.config import ClaimValue, Config, Job, People

SIZE_BYTES_MAX = 512 * 1024
LOGIN_TTL_S_MIN, LOGIN_TTL_S_MAX = 60, 12 * 3600

_BINDING = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")
_SCOPE = re.compile(r"[!#-\[\]-~]+")
_COMMON_CLAIMS = {
    *("iss", "aud", "exp", "nbf", "iat", "jti", "workflow", "event_name", "pipeline_source"),
    *("ref", "ref_type", "ref_path", "ref_protected", "base_ref", "head_ref", "deployment_tier"),
    *("environment", "environment_protected", "environment_action", "runner_environment"),
    *("repository_visibility", "project_visibility", "user_access_level"),
    *("job_workflow_ref", "job_workflow_sha", "workflow_sha", "sha", "actor", "actor_id"),
    *("run_attempt", "run_number", "runner_id", "job_source"),
}
"""Claims of GitHub and GitLab whose values a stranger's project can have too."""


@contextmanager
def _field(path: str) -> Iterator[None]:
    try:
        yield
    except ValueError as error:
        raise invalid(f"sign_on.{path}".rstrip("."), str(error)) from None


def _require(path: str, holds: object, message: str) -> None:
    if not holds:
        raise invalid(f"sign_on.{path}", message)


def config_in(document: str) -> Config:
    """Returns the configuration in a JSON document. Raises RequestError. It loads certificates, so use a thread."""
    if (size := len(document.encode())) > SIZE_BYTES_MAX:
        raise too_many_bytes("the size of the section sign_on", size, SIZE_BYTES_MAX)
    try:
        config = msgspec.json.decode(document, type=Config, strict=False)
    except (msgspec.DecodeError, RecursionError) as error:
        raise invalid("sign_on", str(error)[:300]) from None
    fits = LOGIN_TTL_S_MIN <= config.login_ttl_s <= LOGIN_TTL_S_MAX
    _require("login_ttl_s", fits, f"must be from {LOGIN_TTL_S_MIN} to {LOGIN_TTL_S_MAX}")
    people = None if config.people is None else _people(config.people)
    jobs = {name: _job(name, job, people) for name, job in sorted(config.jobs.items())}
    authorities: dict[str, str] = {}
    for name, job in jobs.items():
        if job.issuer not in authorities:
            _check_provider(f"jobs.{name}", job)
        same = authorities.setdefault(job.issuer, job.ca) == job.ca
        _require(f"jobs.{name}.ca", same, "must be the same in all bindings of one issuer")
    return Config(config.login_ttl_s, people, jobs)


def _check_provider(path: str, provider: People | Job) -> None:
    with _field(f"{path}.issuer"):
        check_url(provider.issuer)
    _require(f"{path}.issuer", "?" not in provider.issuer, "must have no query")
    if provider.ca:
        with _field(f"{path}.ca"):
            context_for_authorities(provider.ca)


def _roles(path: str, roles: Iterable[str]) -> tuple[str, ...]:
    found = tuple(sorted(set(roles)))
    fits = 0 < len(found) <= ROLES_PER_USER_MAX and all(found)
    _require(path, fits, f"must name 1 to {ROLES_PER_USER_MAX} roles")
    return found


def _people(people: People) -> People:
    _check_provider("people", people)
    for name in "client_id", "name_claim", "groups_claim":
        _require(f"people.{name}", getattr(people, name), "is empty")
    _require(
        "people.client_secret_env",
        re.fullmatch(r"([A-Z_][A-Z0-9_]*)?", people.client_secret_env),
        "must be the name of an environment variable in capital letters, and not the secret itself",
    )
    _require("people.scopes", all(map(_SCOPE.fullmatch, people.scopes)), "must be single words")
    origins = set()
    for each in people.dashboards:
        with _field("people.dashboards"):
            check_url(each)
            if (url := URL(each)).path_qs != "/" or "*" in each:
                raise ValueError(
                    "must be addresses without a path or `*`, such as https://HOST:PORT"
                )
            origins.add(str(url.origin()))
    scopes = tuple(sorted(set(people.scopes) - {"openid"}))
    groups = sorted(people.groups.items())
    roles = {name: _roles(f"people.groups.{name}", roles) for name, roles in groups}
    return replace(people, scopes=scopes, dashboards=tuple(sorted(origins)), groups=roles)


def _job(name: str, job: Job, people: People | None) -> Job:
    _require(
        "jobs", _BINDING.fullmatch(name), "a name has 1 to 64 letters, digits, `.`, `-` and `_`"
    )
    path = f"jobs.{name}"
    _require(f"{path}.audience", job.audience, "is empty")
    _require(
        f"{path}.audience",
        people is None or (job.issuer, job.audience) != (people.issuer, people.client_id),
        "must differ from people.client_id, or a person's ID token would count as a job's JWT",
    )
    _require(
        f"{path}.claims",
        {each.removeprefix("/") for each in job.claims} - _COMMON_CLAIMS,
        "must have a claim that names your project, such as sub, project_path or repository, because anybody's job "
        "at this issuer can ask for the audience",
    )
    for claim, value in job.claims.items():
        texts = texts_of(value)
        exact = texts and all(text and "*" not in text for text in texts)
        _require(
            f"{path}.claims.{claim}", exact, "must be a value or a list of values, without `*`"
        )
    claims: dict[str, ClaimValue | tuple[ClaimValue, ...]] = {}
    for claim, value in sorted(job.claims.items()):
        first, *others = sorted(texts_of(value))
        claims[claim] = (first, *others) if others else first
    return replace(job, claims=claims, roles=_roles(f"{path}.roles", job.roles))


def section_of(part: msgspec.Struct) -> dict[str, object]:
    """Returns a configuration, or a part of one, without the fields that have their defaults."""
    section: dict[str, object] = {}
    for field in msgspec.structs.fields(part):
        value = getattr(part, field.name)
        if value != field.default and value != {}:
            if field.name == "jobs":
                value = {name: section_of(job) for name, job in value.items()}
            section[field.name] = section_of(value) if isinstance(value, People) else value
    return section
