"""People sign on in a browser and on a device, with a stand-in for the provider."""

import asyncio
import base64
import hashlib
import secrets
from urllib.parse import parse_qsl, urlencode, urlsplit

import pytest
from aiohttp import web

from coordinator.access.login_queue import LoginQueue
from coordinator.access.sign_on.flows import ATTEMPT_S_MAX
from coordinator.settings.core import Limits
from coordinator.state.commands import SetSignOn, UseVersion
from coordinator.state.sign_on.config import Config, Job, People
from tests.support.oidc_provider import Provider
from tests.support.waiting import soon, until
from tests.unit.gateways.rest.conftest import Reply, Rest, change, serving
from tests.unit.gateways.rest.users import with_users

DASHBOARD = "https://coordinator.example.com"


class Stage:
    """A member and a provider. The provider accepts a code any number of times, so only the member can refuse."""

    def __init__(self, rest: Rest, provider: Provider) -> None:
        self.rest, self.provider = rest, provider
        self.requests: dict[str, dict[str, str]] = {}
        """The authorization request for each code."""
        self.claims: dict[str, object] = {}
        self.error = ""
        provider.handlers |= {"/token": self._token, "/device": self._device}
        provider.metadata |= {
            "authorization_endpoint": f"{provider.issuer}/authorize?tenant=a",
            "authorization_response_iss_parameter_supported": True,
        }

    async def configure(self, client_id: str = "coordinator", secret: str = "", **more) -> None:
        groups = {"shop": ("root",)}
        people = People(self.provider.issuer, client_id, dashboards=(DASHBOARD,), groups=groups)
        await change(self.rest, SetSignOn(Config(people=people, **more), secret))

    def _code_for(self, request: dict[str, str]) -> str:
        self.requests[code := secrets.token_hex()] = request
        return code

    async def _device(self, request: web.Request) -> web.Response:
        code = self._code_for(dict(await request.post()))
        shown = {"user_code": "ABCD", "verification_uri": f"{self.provider.issuer}/confirm"}
        return web.json_response({"device_code": code, "expires_in": 600, **shown})

    async def _token(self, request: web.Request) -> web.Response:
        form = await request.post()
        asked = self.requests[form.get("code") or form["device_code"]]
        digest = hashlib.sha256(form["code_verifier"].encode()).digest()
        proved = base64.urlsafe_b64encode(digest, padded=False).decode() == asked["code_challenge"]
        if self.error or not proved or form.get("redirect_uri") != asked.get("redirect_uri"):
            return web.json_response({"error": self.error or "invalid_grant"}, status=400)
        claims = {"aud": "coordinator", "sub": "1", "preferred_username": "ann", "groups": ["shop"]}
        claims |= {"nonce": asked.get("nonce")} | self.claims
        token = self.provider.jwt(**claims)
        return web.json_response({"access_token": "a", "token_type": "Bearer", "id_token": token})

    async def post(self, path: str, body: object = None) -> Reply:
        return await self.rest.ask("POST", f"/sign-on/{path}", body)

    async def begin(self) -> dict[str, str]:
        return (await self.post("browser", {"origin": DASHBOARD})).json

    def authorize(self, begun: dict[str, str]) -> dict[str, str]:
        """Returns the parameters with which the provider sends the browser back."""
        asked = dict(parse_qsl(urlsplit(begun["url"]).query))
        return {"code": self._code_for(asked), "state": asked["state"], "iss": self.provider.issuer}

    async def finish(self, begun: dict[str, str], response=None) -> Reply:
        query = urlencode(response or self.authorize(begun), doseq=True)
        return await self.post("browser/finish", {"attempt": begun["attempt"], "query": query})

    async def poll(self, begun: dict[str, str]) -> Reply:
        return await self.post("device/finish", {"attempt": begun["attempt"]})


@pytest.fixture
async def stage(tmp_path):
    async with serving(tmp_path, Limits(logins_per_s_max=1000)) as rest, Provider() as provider:
        await rest.node.propose(UseVersion(6), soon())
        await with_users(rest)
        await (stage := Stage(rest, provider)).configure()
        yield stage


def refusal(reply: Reply) -> str:
    assert (reply.status, reply.reason) == (401, "LOGIN_FAILED"), reply.json
    return reply.json["error"]


async def test_a_browser_signs_on_once(stage):
    assert (await stage.rest.get("/sign-on")).json == {"offered": True}
    begun = await stage.begin()
    assert begun["url"].startswith(f"{stage.provider.issuer}/authorize?tenant=a&")
    response = stage.authorize(begun)
    asked = stage.requests[response["code"]]
    assert (asked["response_type"], asked["code_challenge_method"]) == ("code", "S256")
    assert (asked["redirect_uri"], asked["scope"]) == (f"{DASHBOARD}/", "openid profile")
    assert asked["state"] == begun["state"] != asked["nonce"]

    replies = await asyncio.gather(*(stage.finish(begun, response) for _ in range(4)))
    won, *lost = sorted(replies, key=lambda reply: reply.status)
    me = (await stage.rest.get("/me", Authorization=f"Bearer {won.json['token']}")).json
    assert me["user"] == won.json["user"] and me["user"].startswith("sso~ann~")
    # A new code does not renew the state, and a used code does not reach the provider again.
    stage.error = "not_expected"
    for reply in (*lost, await stage.finish(begun), await stage.finish(begun, response)):
        assert "was used" in refusal(reply)


async def test_a_response_fits_only_its_own_attempt(stage):
    mine, other = await stage.begin(), await stage.begin()
    stolen = stage.authorize(other)
    assert "has not begun" in refusal(await stage.finish(mine, stolen))
    assert "invalid_grant" in refusal(await stage.finish(mine, stolen | {"state": mine["state"]}))
    for attempt in "", "ü", other["state"], (await stage.post("device")).json["attempt"]:
        assert "not begun" in refusal(await stage.finish({"attempt": attempt}, stolen))
    assert "not begun" in refusal(await stage.poll(other))
    assert (await stage.finish(other, stolen)).status == 200
    await stage.configure("another-client")
    assert "present provider" in refusal(await stage.finish(mine))


async def test_faulty_responses_are_refused(stage):
    begun = await stage.begin()
    good = stage.authorize(begun)
    for changes, cause in (
        ({"state": ""}, "has not begun"),
        ({"state": "ü"}, "has not begun"),
        ({"code": ["other", good["code"]]}, "has not begun"),
        ({"iss": ""}, "is not that of"),
        ({"iss": "https://other.example.com", "error": "access_denied"}, "is not that of"),
        ({"code": ""}, "provider has refused"),
        (
            {"error": "access_denied", "error_description": "<b>\x1b" + "x" * 900},
            r"denied: <b>\x1bx",
        ),
    ):
        message = refusal(await stage.finish(begun, good | changes))
        assert cause in message and len(message) < 400
    assert (await stage.finish(begun, good)).status == 200


async def test_an_id_token_for_another_request_is_refused(stage):
    for stage.claims in {"nonce": "other"}, {"nonce": None}:
        assert "another attempt" in refusal(await stage.finish(await stage.begin()))
    stage.claims = {"aud": "other"}
    assert "aud" in refusal(await stage.poll((await stage.post("device")).json)).lower()


async def test_the_provider_never_redirects_to_a_foreign_address(stage):
    for origin in (
        "https://other.example.com",
        f"{DASHBOARD}.other.example.com",
        f"{DASHBOARD}@other.example.com",
        f"{DASHBOARD}/path",
        f"{DASHBOARD}:8443",
        DASHBOARD.replace("https", "http"),
        f"http://127.0.0.1:{stage.rest.port}",
    ):
        assert (await stage.post("browser", {"origin": origin})).reason == "UNKNOWN_DASHBOARD"


async def test_attempts_expire(stage, monkeypatch):
    in_browser, on_device = await stage.begin(), (await stage.post("device")).json
    clock = stage.rest.node.clock
    later_ms = clock.now_ms() + 1000 * ATTEMPT_S_MAX
    monkeypatch.setattr(type(clock), "now_ms", lambda self: later_ms)
    assert "expired" in refusal(await stage.finish(in_browser))
    assert "expired" in refusal(await stage.poll(on_device))


async def test_a_device_polls_until_the_person_confirms(stage):
    begun = (await stage.post("device")).json
    assert (begun["code"], begun["interval_s"], begun["expires_in_s"]) == ("ABCD", 5, 600)
    for stage.error in "authorization_pending", "slow_down":
        assert (await stage.poll(begun)).json == {"slow_down": stage.error == "slow_down"}
    for stage.error in "access_denied", "expired_token":
        assert stage.error in refusal(await stage.poll(begun))
    stage.error = ""
    assert (await stage.poll(begun)).json["user"].startswith("sso~ann~")
    assert "was used" in refusal(await stage.poll(begun))


async def test_groups_that_the_id_token_lacks_come_from_the_userinfo_endpoint(stage):
    async def serve(request):
        assert request.headers["Authorization"] == "Bearer a"
        return web.json_response(info)

    info = {"sub": "1", "preferred_username": "anna", "groups": ["shop"]}
    stage.provider.handlers["/userinfo"] = serve
    stage.provider.metadata["userinfo_endpoint"] = f"{stage.provider.issuer}/userinfo"
    stage.claims = {"groups": []}
    assert (await stage.finish(await stage.begin())).reason == "NO_ROLES"
    assert "/userinfo" not in stage.provider.requests

    stage.claims = {"groups": None, "preferred_username": None}
    assert (await stage.finish(await stage.begin())).json["user"].startswith("sso~anna~")
    assert (await stage.poll((await stage.post("device")).json)).status == 200
    info["sub"] = "2"
    assert "another subject" in refusal(await stage.finish(await stage.begin()))
    info = {"sub": "1"}
    assert (await stage.finish(await stage.begin())).reason == "NO_ROLES"


async def test_a_client_with_a_secret_is_named_as_strict_providers_expect(stage):
    named = []

    def noting(handler):
        async def handle(request):
            named.append(("Authorization" in request.headers, "client_id" in await request.post()))
            return await handler(request)

        return handle

    for path in "/token", "/device":
        stage.provider.handlers[path] = noting(stage.provider.handlers[path])
    await stage.finish(await stage.begin())
    await stage.configure(secret="s")
    await stage.finish(await stage.begin())
    await stage.poll((await stage.post("device")).json)
    assert named == [(False, True), (True, False), (True, True), (True, True)]


async def test_the_page_for_a_device_may_have_the_name_that_google_gives_it(stage):
    url = stage.provider.issuer
    codes = {"device_code": "d", "user_code": "u", "expires_in": 60, "verification_url": url}
    stage.provider.handlers["/device"] = lambda _: asyncio.sleep(0, web.json_response(codes))
    assert (await stage.post("device")).json["url"] == url


async def test_the_wait_for_a_turn_does_not_use_up_the_time_of_a_request(stage, monkeypatch):
    queued, timing = LoginQueue.run, type(stage.rest.node.timing)
    usual = timing.deadline

    async def run(*arguments):
        monkeypatch.setattr(timing, "deadline", usual)
        return await queued(*arguments)

    monkeypatch.setattr(LoginQueue, "run", run)
    job = Job(stage.provider.issuer, "ci", {"sub": "1"}, ("root",))
    await stage.configure(jobs={"deploy": job})
    for path, body in (
        ("/sign-on/browser", {"origin": DASHBOARD}),
        ("/login/job", {"jwt": stage.provider.jwt(aud="ci")}),
    ):
        # A deadline that is set before the turn has passed by then.
        monkeypatch.setattr(timing, "deadline", lambda self: 0)
        assert (await stage.rest.ask("POST", path, body)).status == 200


async def test_a_slow_or_broken_provider_holds_up_nobody_else(stage):
    begun, arrived, release = await stage.begin(), [], asyncio.Event()

    async def slow(request):
        arrived.append(request)
        await release.wait()
        return web.json_response({"error": "server_error"}, status=503)

    stage.provider.handlers["/device"] = slow
    waiting = [asyncio.create_task(stage.post("device")) for _ in range(3)]
    await until(lambda: len(arrived) == 3)
    login = await stage.rest.ask("POST", "/login", {"user": "root", "password": "secret"})
    assert login.status == (await stage.finish(begun)).status == 200
    release.set()
    assert {reply.reason for reply in await asyncio.gather(*waiting)} == {"PROVIDER_UNAVAILABLE"}
