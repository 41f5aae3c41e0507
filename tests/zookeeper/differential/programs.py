"""Random programs of several sessions. Each works below a znode of its own, so that many can run at a time."""

import base64
import hashlib
import random
from dataclasses import dataclass

from coordinator.gateways.zookeeper.protocol import Op
from tests.zookeeper import messages
from tests.zookeeper.messages import OPEN_ACL, Body, fields, long

SESSIONS = 3
SECRETS = [b"ann:one", b"ann:two", b"bob:three"]
NAMES = [
    *(b"/a", b"/a", b"/a", b"/b", b"/b", b"/a/a", b"/a/a", b"/a/b", b"/b/a", b"/a/a/a"),
    *(b"/a-", "/ä".encode(), b"/a0000000000", b"/a0000000001", b"/a/a0000000000", b""),
]
ODD_NAMES = [b"/", b"/a/", b"//a", b"/a//a", b"/.", b"/a/..", b"/..a", b"/a\0", b"/\x01", b"/\x7f"]
ODD_NAMES += ["/\ue000".encode(), "/\U0001f600".encode(), b"/\xff"]
DATA = [None, b"", b"1", b"two", b"\0\xff"]


def _digest(secret: bytes) -> bytes:
    return secret.partition(b":")[0] + b":" + base64.b64encode(hashlib.sha1(secret).digest())


IDS = [
    *[(b"world", b"anyone")] * 4,
    *((b"digest", _digest(secret)) for secret in SECRETS),
    *((b"ip", each) for each in (b"127.0.0.1", b"127.0.0.0/8", b"10.0.0.0/8", b"127.0.0.2/31")),
    *((b"auth", b""), (b"auth", b""), (b"sasl", b"ann")),
]
ODD_IDS = [
    *((b"world", b"ann"), (b"digest", b"ann"), (b"digest", b"a:b:c"), (b"digest", b":b")),
    *((b"ip", b"host"), (b"ip", b"1.2.3"), (b"ip", b"1.2.3.4/33"), (b"ip", b"1.2.3.256")),
    *((b"other", b"ann"), (b"super", b"")),
]


@dataclass(frozen=True)
class Ask:
    """A session sends requests without waiting between them."""

    session: int
    requests: list[Body]


@dataclass(frozen=True)
class Leave:
    """A session loses its connection. Its next step connects again, and restores these watches."""

    session: int
    watches: tuple[list[bytes], list[bytes], list[bytes]]


@dataclass(frozen=True)
class Close:
    """A session is closed. Its next step opens a new one."""

    session: int


@dataclass(frozen=True)
class Expire:
    """An additional session sends requests, and then stays silent until it has expired."""

    requests: list[Body]


Step = Ask | Leave | Close | Expire


class Writer:
    """Generates a program from a seed. Set `modern` for ZooKeeper 3.9.6 or later, whose behaviour our nodes match.

    Earlier versions don't check the ACL for `exists` and restored watches, return no stat for a create in a multi, keep
    only one kind of watch for each path and connection, and find the watches of other clients in `checkWatches`.
    """

    def __init__(self, seed: int, root: bytes, *, modern: bool) -> None:
        self._random = random.Random(seed)
        self._choice, self._chance = self._random.choice, self._random.random
        self._root = root
        self._modern = modern
        self._acl_share = self._choice([0, 0.1, 0.3])
        self._persistent = modern or self._chance() < 0.4
        self._one_shot = modern or not self._persistent
        self._watched: dict[bytes, int] = {}

    def write(self) -> list[Step]:
        steps: list[Step] = [Ask(0, [messages.create(self._root)])]
        steps += (self._step() for _ in range(self._random.randint(15, 45)))
        if self._chance() < 0.15:
            creates = [self._create(self._choice([1, 3])) for _ in range(4)]
            steps.insert(self._random.randint(3, len(steps)), Expire(creates))
        paths = dict.fromkeys(self._root + name for name in NAMES)
        reads = (Op.GET_DATA, Op.GET_CHILDREN2)
        return [*steps, Ask(0, [messages.read(op, path) for path in paths for op in reads])]

    def _step(self) -> Step:
        dice, session = self._chance(), self._random.randrange(SESSIONS)
        if dice < 0.03:
            return Close(session)
        if dice < 0.08:
            count = 3 if self._one_shot and (self._modern or not self._acl_share) else 0
            lists = [
                {self._path(odd=0) for _ in range(self._random.randint(0, count))} for _ in "abc"
            ]
            return Leave(session, tuple(map(sorted, lists)))
        if dice < 0.08 + self._acl_share / 2:
            # Send this request alone, because ZooKeeper handles it at once, ahead of requests that are in progress.
            return Ask(session, [messages.auth(b"digest", self._choice(SECRETS))])
        requests = [self._request() for _ in range(self._choice([1, 1, 2, 3, 8]))]
        if self._chance() < self._acl_share:
            # SET_ACL comes last, because ZooKeeper checks later writes against the old ACL while SET_ACL is in
            # progress.
            requests.append((Op.SET_ACL, fields(self._path(), self._acl(1), self._version())))
        return Ask(session, requests)

    def _request(self) -> Body:
        dice = self._chance()
        if dice < 0.42:
            return self._write()
        if dice < 0.52:
            return self._multi()
        if dice < 0.86:
            ops = [Op.GET_DATA, Op.GET_CHILDREN, Op.GET_CHILDREN2]
            ops += [Op.EXISTS] * 2 * (self._modern or not self._acl_share)
            return self._read(self._choice(ops))
        if dice < 0.93:
            return self._watch_change()
        return self._other_read()

    def _write(self, *, in_multi: bool = False) -> Body:
        dice = self._chance()
        if dice < 0.55:
            modes = [0] * 8 + [1, 1, 2, 2, 3] + [4, 5, 6] * (self._modern or not in_multi)
            return self._create(self._choice(modes), plain=in_multi and not self._modern)
        if dice < 0.78:
            return messages.set_data(self._path(), self._choice(DATA), self._version())
        return messages.delete(self._path(keep_root=True), self._version())

    def _create(self, mode: int, *, plain: bool = False) -> Body:
        path = self._path(keep_root=True)
        body = fields(path, self._choice(DATA), self._acl(self._acl_share), mode)
        if mode >= 5:
            return Op.CREATE_TTL, body + long(self._choice([60_000] * 5 + [0, -1, 1 << 40]))
        if mode == 4:
            return Op.CREATE_CONTAINER, body
        return Op.CREATE if plain else self._choice([Op.CREATE, Op.CREATE2]), body

    def _multi(self) -> Body:
        if self._chance() < 0.4:
            # Build a multi that is likely to succeed, and that changes one znode several times.
            path = self._path(odd=0, keep_root=True)
            create, delete = messages.create(path, b"x"), messages.delete(path)
            change, child = messages.set_data(path, None), messages.create(path + b"/a", flags=2)
            brief = [messages.create(path + b"/t"), messages.delete(path + b"/t")]
            choices = [[create, change], [create, delete], [delete, create, change], brief]
            return messages.multi(*self._choice([*choices, [change, change, child, child]]))
        parts = [
            (Op.CHECK, fields(self._path(), self._version()))
            if self._chance() < 0.2
            else self._write(in_multi=True)
            for _ in range(self._random.randint(0, 3))
        ]
        return messages.multi(*parts)

    def _read(self, op: int) -> Body:
        return messages.read(op, self._path(), self._one_shot and self._chance() < 0.6)

    def _watch_change(self) -> Body:
        path = self._path(odd=0)
        if self._persistent and self._chance() < 0.6:
            mode = self._choice([0, 1])
            if mode and self._chance() < 0.5:
                path = self._root
            return Op.ADD_WATCH, fields(
                path, mode if self._modern else self._watched.setdefault(path, mode)
            )
        kinds = [1, 2, 3, 4, 5] if self._modern else [3] if self._persistent else [1, 2, 3]
        op = (
            self._choice([Op.CHECK_WATCHES, Op.REMOVE_WATCHES])
            if self._modern
            else Op.REMOVE_WATCHES
        )
        return op, fields(path, self._choice(kinds))

    def _other_read(self) -> Body:
        ops = [Op.GET_ACL, Op.GET_ACL, Op.GET_EPHEMERALS, Op.GET_ALL_CHILDREN_NUMBER]
        op = self._choice([*ops, Op.MULTI_READ, Op.WHO_AM_I])
        if op == Op.MULTI_READ:
            kinds = [self._choice([Op.GET_DATA, Op.GET_CHILDREN]) for _ in range(3)]
            return messages.multi(*map(self._read, kinds), op=op)
        return op, b"" if op == Op.WHO_AM_I else fields(self._path(odd=0))

    def _path(self, odd: float = 0.03, *, keep_root: bool = False) -> bytes:
        name = self._choice(ODD_NAMES if self._chance() < odd else NAMES)
        return self._root + (name or b"/a" * keep_root)

    def _version(self) -> int:
        return self._choice([-1] * 8 + [0, 0, 0, 1, 2, -2])

    def _acl(self, share: float) -> list[tuple]:
        if self._chance() >= share:
            return OPEN_ACL
        permissions = [31, 31, 31, 30, 1, 15, 17, self._random.randrange(32)]
        return [
            (self._choice(permissions), *self._choice(ODD_IDS if self._chance() < 0.05 else IDS))
            for _ in range(self._choice([1, 1, 1, 1, 2, 2, 3, 3, 3, 0]))
        ]
