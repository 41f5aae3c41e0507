"""Makes TLS handshakes between clients, nodes and members."""

import contextlib
import ssl
from types import SimpleNamespace

import grpc

from coordinator_common.certificates.tls import CurrentContext, Tls
from tests.support.company import Issued, install
from tests.unit.net.grpc.echoing import put

NODES = Issued("Nodes CA")
TLS_1_2, TLS_1_3 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3


def library(files):
    return CurrentContext(Tls(files[2], *files[:2]))


def client_of(folder, shown, trusted=NODES, version=TLS_1_3):
    context = library(install(folder / "client", shown, trusted)).get()
    context.maximum_version = version
    return context


def shake_hands(context, encryption, session=None):
    """Returns the client's end of a connection, and the node's as a transport. Raises ssl.SSLError."""
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context.wrap_bio(down, up, server_hostname="localhost", session=session)
    server = encryption.context.wrap_bio(up, down, server_side=True)
    for end in (client, server) * 3:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
            end.read()
    return client, SimpleNamespace(get_extra_info={"ssl_object": server}.get)


def admitted_by_member(context, tls):
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client, stream = context.wrap_bio(down, up, server_hostname="localhost"), tls.open(dialed=False)
    while not stream.established:
        with contextlib.suppress(ssl.SSLWantReadError):
            client.do_handshake()
        try:
            stream.receive(up.read(), bytearray())
        except ssl.SSLError:
            return False
        down.write(stream.take())
    return not tls.refusal(stream, new=True)


async def is_served(port, files, *options):
    credentials = grpc.ssl_channel_credentials(*(file.read_bytes() for file in reversed(files)))
    options = (("grpc.use_local_subchannel_pool", 1), *options)
    async with grpc.aio.secure_channel(f"127.0.0.1:{port}", credentials, options) as channel:
        try:
            return bool(await channel.unary_unary("/test.Service/Echo")(put(b"x"), timeout=30))
        except grpc.aio.AioRpcError as error:
            assert error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.UNAUTHENTICATED)
            return False
