"""Drives Debian's Firefox by WebDriver BiDi, because Playwright needs a Firefox with its own patches."""

import asyncio
import json
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest

PREFERENCES = {
    # Without names, Firefox can't reach its vendor. The nodes are named by their address.
    "network.dns.disabled": True,
    "network.proxy.type": 0,
    "network.trr.mode": 5,
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
    "app.normandy.enabled": False,
    "app.update.disabledForTesting": True,
    "browser.region.network.url": "",
    "datareporting.policy.dataSubmissionEnabled": False,
    "dom.push.connection.enabled": False,
    "media.gmp-manager.updateEnabled": False,
    "services.settings.server": "data:,#remote-settings-dummy/v1",
}
LISTENING = b"WebDriver BiDi listening on "
REPORT_VIOLATIONS = """() => addEventListener(
  "securitypolicyviolation", (event) => console.error(`${event.violatedDirective} ${event.blockedURI}`))"""
WAIT = """async (selector, text) => {
  let before;
  for (const end = Date.now() + 40_000; Date.now() < end; await new Promise(requestAnimationFrame)) {
    const found = [...document.querySelectorAll(selector)]
      .find((each) => each.checkVisibility() && each.innerText.includes(text));
    if (!found) continue;
    found.scrollIntoView({ block: "nearest" });
    const { x, y, width, height } = found.getBoundingClientRect();
    const middle = JSON.stringify([x + width / 2, y + height / 2].map(Math.round));
    if (middle === before) return middle;
    before = middle;
  }
  throw new Error(`There is no ${selector} with "${text}" in: ${document.body.innerText}`);
}"""
"""Waits until an element with a text is shown and stands still, and returns the position of its middle."""


class Firefox:
    """The only tab of a Firefox."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self._context = ""
        self.errors: list[str] = []
        """The errors and warnings of the console."""

    async def _ask(self, method: str, **params):
        await self._socket.send_json({"id": 1, "method": method, "params": params})
        while (message := await self._socket.receive_json())["type"] == "event":
            if message["params"]["level"] in ("warn", "error"):
                self.errors.append(message["params"]["text"])
        assert message["type"] == "success", message
        return message["result"]

    async def begin(self) -> None:
        await self._ask("session.new", capabilities={})
        await self._ask("session.subscribe", events=["log.entryAdded"])
        await self._ask("script.addPreloadScript", functionDeclaration=REPORT_VIOLATIONS)
        self._context = (await self._ask("browsingContext.create", type="tab"))["context"]

    async def goto(self, url: str) -> None:
        await self._ask("browsingContext.navigate", context=self._context, url=url, wait="complete")

    async def call(self, function: str, *texts: str):
        """Calls a JavaScript function, and returns its result in the form of the protocol."""
        reply = await self._ask(
            "script.callFunction",
            functionDeclaration=function,
            arguments=[{"type": "string", "value": text} for text in texts],
            target={"context": self._context},
            awaitPromise=True,
        )
        assert reply["type"] == "success", reply["exceptionDetails"]["text"]
        return reply["result"]

    async def wait_for(self, selector: str, text: str = ""):
        return await self.call(WAIT, selector, text)

    async def click(self, selector: str, text: str = "") -> None:
        # The click goes to a position, because a redraw may replace the element meanwhile.
        x, y = json.loads((await self.wait_for(selector, text))["value"])
        move = {"type": "pointerMove", "x": x, "y": y}
        presses = [{"type": type, "button": 0} for type in ("pointerDown", "pointerUp")]
        await self._act("pointer", [move, *presses])

    async def type(self, selector: str, text: str) -> None:
        """Clicks into a field, and types a text."""
        await self.click(selector)
        keys = text.replace("\n", "\ue006")
        await self._act(
            "key", [{"type": type, "value": key} for key in keys for type in ("keyDown", "keyUp")]
        )

    async def _act(self, device: str, actions: list) -> None:
        source = {"type": device, "id": device, "actions": actions}
        await self._ask("input.performActions", context=self._context, actions=[source])


def find_firefox() -> str:
    return shutil.which("firefox-esr") or pytest.skip(
        "Firefox is missing: run `make browser` to install it"
    )


@asynccontextmanager
async def open_firefox(path: str, profile: Path) -> AsyncIterator[Firefox]:
    profile.mkdir()
    lines = (f"user_pref({json.dumps(pair)[1:-1]});\n" for pair in PREFERENCES.items())
    (profile / "user.js").write_text("".join(lines))
    process = await asyncio.create_subprocess_exec(
        *(path, "--headless", "--no-remote", "--profile", profile, "--remote-debugging-port=0"),
        env=os.environ | {"HOME": str(profile), "MOZ_DISABLE_NONLOCAL_CONNECTIONS": "1"},
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        await process.stderr.readuntil(LISTENING)
        url = (await process.stderr.readline()).decode().strip()
        async with aiohttp.ClientSession() as http, http.ws_connect(f"{url}/session") as socket:
            firefox = Firefox(socket)
            await firefox.begin()
            yield firefox
    finally:
        if process.returncode is None:
            process.terminate()
        await process.communicate()
