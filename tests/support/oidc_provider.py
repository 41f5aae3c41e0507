"""A stand-in for an OpenID Connect provider on loopback. It serves metadata and keys, and signs any claims."""

import asyncio
import ssl
import time
import uuid

import jwt
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from cryptography.hazmat.primitives.asymmetric import ec

DISCOVERY, KEYS = "/.well-known/openid-configuration", "/keys"


class Provider:
    """Serves while it is entered. Tests may change `metadata`, `keys`, `handlers` and `hang`."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self._tls = tls
        self._server = RawTestServer(self._handle, host="127.0.0.1")
        self._closing = asyncio.Event()
        self.keys = {}
        """The private keys whose public halves are served, by id. The last one signs."""
        self.rotate()
        self.handlers = {DISCOVERY: self._serve_metadata, KEYS: self._serve_keys}
        self.hang = False
        self.requests = []
        """The paths of all requests."""

    async def __aenter__(self):
        await self._server.start_server(ssl=self._tls)
        self.issuer = f"{'https' if self._tls else 'http'}://127.0.0.1:{self._server.port}"
        self.metadata = {
            "issuer": self.issuer,
            "jwks_uri": self.issuer + KEYS,
            "authorization_endpoint": f"{self.issuer}/authorize",
            "token_endpoint": f"{self.issuer}/token",
            "device_authorization_endpoint": f"{self.issuer}/device",
            "code_challenge_methods_supported": ["S256"],
        }
        return self

    async def __aexit__(self, *_):
        await self.stop()

    async def stop(self):
        self._closing.set()
        await self._server.close()

    def rotate(self):
        """Withdraws all keys, and makes a new one."""
        self.keys = {str(uuid.uuid4()): ec.generate_private_key(ec.SECP256R1())}

    def claims(self, **claims):
        """Returns the claims of a valid JWT, with these changes. The value None leaves a claim out."""
        now = int(time.time())
        usual = {"iss": self.issuer, "aud": "coordinator", "sub": "1", "iat": now, "exp": now + 300}
        return {name: value for name, value in (usual | claims).items() if value is not None}

    def jwt(self, **claims):
        id, key = [*self.keys.items()][-1]
        return jwt.encode(self.claims(**claims), jwt.Key.load(key, "ES256"), "ES256", {"kid": id})

    async def _handle(self, request):
        self.requests.append(request.path)
        if self.hang:
            await self._closing.wait()
        handler = self.handlers.get(request.path)
        return await handler(request) if handler else web.Response(status=404)

    async def _serve_metadata(self, request):
        return web.json_response(self.metadata)

    async def _serve_keys(self, request):
        keys = [
            jwt.algorithms.ECAlgorithm.to_jwk(key.public_key(), as_dict=True) | {"kid": id}
            for id, key in self.keys.items()
        ]
        return web.json_response({"keys": keys})
