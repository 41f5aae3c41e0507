"""Fuzz target: requests of ZooKeeper's clients."""

import contextlib
import tempfile

from coordinator.errors import ConfigError
from coordinator.gateways.zookeeper import jaas, requests
from coordinator.gateways.zookeeper.jute import Frames
from coordinator.gateways.zookeeper.protocol import Op, ProtocolError
from tests.fuzz.target import Choices, Target
from tests.fuzz.wire import split
from tests.zookeeper import messages

FRAME_SIZE_BYTES_MAX = 300


def check_requests(content: bytes) -> None:
    """Checks that parsing doesn't depend on how the input is split, and that at most one frame is buffered."""
    choices = Choices(content)
    pieces = split(choices.bytes(choices.left), b"")
    assert read(pieces) == read([b"".join(pieces)])


def read(pieces: list[bytes]) -> list[object]:
    frames = Frames(FRAME_SIZE_BYTES_MAX)
    found: list[object] = []
    for piece in pieces:
        frames.feed(piece)
        try:
            while (frame := frames.next()) is not None:
                if found:
                    xid, op = requests.decode_header(frame)
                    found.append((xid, request := requests.decode(op, frame)))
                    if isinstance(request, requests.SetWatches):
                        found += request.paths()
                else:
                    found.append(requests.decode_connect(frame))
        except ProtocolError as error:
            return [*found, str(error)]
        assert frames.unread_bytes < 4 + FRAME_SIZE_BYTES_MAX
    return found


def seeds() -> list[bytes]:
    create, fields = messages.create(b"/a", None), messages.fields
    bodies = [
        create,
        (Op.CREATE_TTL, create[1] + messages.long(1000)),
        messages.read(Op.GET_DATA, b"/a", watch=True),
        messages.multi(create, messages.set_data(b"/a", b"1"), messages.delete(b"/a")),
        messages.multi(messages.read(Op.GET_CHILDREN, b"/"), op=Op.MULTI_READ),
        messages.set_watches(5, data=[b"/a"], recursive=[b"/", b"/b"]),
        messages.auth(b"digest", b"ann:secret"),
        (Op.RECONFIG, fields(None, b"3", None) + messages.long(-1)),
        (Op.PING, b""),
    ]
    streams = [messages.connect() + 2 * messages.request(1, *body) for body in bodies]
    return [head + stream for stream in streams for head in (b"\xff\xff\xff\xff", b"\0\3\x10\1")]


def check_jaas(content: bytes) -> None:
    """Checks that a JAAS file has passwords, or is refused."""
    with tempfile.NamedTemporaryFile() as file, contextlib.suppress(ConfigError):
        file.write(content)
        file.flush()
        assert jaas.read_passwords(file.name)


JAAS = b'Server { a.B required /* c */ user_a="\\101\\"" // d\n "user_b"=e; };'

TARGETS = [Target("zookeeper", check_requests, seeds), Target("jaas", check_jaas, lambda: [JAAS])]
