"""Writes signed certificates byte by byte, because `cryptography` refuses to build many that exist in practice."""

import functools
import hashlib
import random
from collections.abc import Sequence
from typing import Any

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

UTF8, NUMERIC, PRINTABLE, TELETEX = 0x0C, 0x12, 0x13, 0x14
IA5, VISIBLE, UNIVERSAL, BMP = 0x16, 0x1A, 0x1C, 0x1E
COMMON_NAME, ORGANIZATION, UNIT = b"\x55\x04\x03", b"\x55\x04\x0a", b"\x55\x04\x0b"
KEY_KINDS = ("ed25519", "ed448", "p256", "p384", "rsa")
VALID, EXPIRED = ("200101000000Z", "99991231235959Z"), ("200101000000Z", "210101000000Z")
TIMES = (
    *("500101000000Z", "691231235959Z", "700101000000Z", "991231235959Z", "000229120000Z"),
    *("380119031408Z", "491231235959Z", "19491231235959Z", "20491231235959Z", "20500101000000Z"),
    *("21000301000000Z", "99991231235959Z"),
)
"""Times at the edges of UTCTime, which has 13 characters, and GeneralizedTime (RFC 5280, section 4.1.2.5)."""

_CODECS = {TELETEX: "latin-1", UNIVERSAL: "utf-32-be", BMP: "utf-16-be"}
_ALPHABETS = {
    UTF8: "aB  é名😀",
    NUMERIC: "019 ",
    PRINTABLE: "aB  9.-",
    TELETEX: "aB  &",
    IA5: "aB \t@*\0",
    VISIBLE: "aB ~",
    UNIVERSAL: "aB é名😀",
    BMP: "aB é名",
}
_ALGORITHMS = {
    "ed25519": "300506032b6570",
    "ed448": "300506032b6571",
    "p256": "300a06082a8648ce3d040302",
    "p384": "300a06082a8648ce3d040302",
    "rsa": "300d06092a864886f70d01010b0500",
}


def value(tag: int, *parts: bytes) -> bytes:
    """Returns the DER value with this tag whose content is the joined parts."""
    content = b"".join(parts)
    if len(content) < 0x80:
        return bytes([tag, len(content)]) + content
    size = len(content).to_bytes((len(content).bit_length() + 7) // 8)
    return bytes([tag, 0x80 + len(size)]) + size + content


def attribute(oid: bytes, text: str, tag: int = UTF8) -> bytes:
    """Returns one attribute of a name, with the string type `tag`."""
    return value(0x30, value(0x06, oid), value(tag, text.encode(_CODECS.get(tag, "utf-8"))))


def name(*groups: Sequence[bytes]) -> bytes:
    """Returns a name. Each group of attributes is a relative distinguished name, which DER sorts by its bytes."""
    return value(0x30, *(value(0x31, *sorted(group)) for group in groups))


def named(text: str) -> bytes:
    """Returns a name that has only a common name."""
    return name([attribute(COMMON_NAME, text)])


def extension(number: int, content: bytes, *, critical: bool = False) -> bytes:
    """Returns the extension with the OID 2.5.29.`number`."""
    flag = value(0x01, b"\xff") if critical else b""
    return value(0x30, value(0x06, bytes([0x55, 0x1D, number])), flag, value(0x04, content))


AUTHORITY = extension(19, value(0x30, value(0x01, b"\xff")), critical=True)


class Key:
    """A private key. Except for RSA, the kind and the number determine it."""

    def __init__(self, kind: str, number: int) -> None:
        self.algorithm = bytes.fromhex(_ALGORITHMS[kind])
        secret = hashlib.sha512(f"{kind} {number}".encode()).digest()
        self.private: Any
        self._options: tuple[Any, ...] = ()
        if kind == "ed25519":
            self.private = ed25519.Ed25519PrivateKey.from_private_bytes(secret[:32])
        elif kind == "ed448":
            self.private = ed448.Ed448PrivateKey.from_private_bytes(secret[:57])
        elif kind == "rsa":
            self.private = rsa.generate_private_key(65537, 1024)
            self._options = (padding.PKCS1v15(), hashes.SHA256())
        else:
            curve = ec.SECP256R1() if kind == "p256" else ec.SECP384R1()
            self.private = ec.derive_private_key(int.from_bytes(secret[:30]), curve)
            self._options = (ec.ECDSA(hashes.SHA256()),)
        self.public: bytes = self.private.public_key().public_bytes(
            Encoding.DER, PublicFormat.SubjectPublicKeyInfo
        )
        self.id = hashlib.sha256(self.public).digest()[:20]

    def sign(self, content: bytes) -> bytes:
        return bytes(self.private.sign(content, *self._options))


@functools.cache
def key(number: int, kind: str = "p256") -> Key:
    """Returns the same key for the same arguments."""
    return Key(kind, number)


def key_ids(own: Key, signer: Key) -> list[bytes]:
    """Returns the extensions that identify a certificate's key and that of its issuer."""
    return [extension(14, value(0x04, own.id)), extension(35, value(0x30, value(0x80, signer.id)))]


def certificate(
    subject: bytes,
    own: Key,
    issuer: bytes,
    signer: Key,
    extensions: Sequence[bytes] = (),
    *,
    serial: int = 1,
    times: Sequence[str] = VALID,
    version: int = 3,
    unique_ids: bool = False,
) -> bytes:
    """Returns a certificate in DER."""
    size = (serial if serial >= 0 else ~serial).bit_length() // 8 + 1
    signed = value(
        0x30,
        value(0xA0, value(0x02, bytes([version - 1]))) if version > 1 else b"",
        value(0x02, serial.to_bytes(size, signed=True)),
        signer.algorithm,
        issuer,
        value(0x30, *(value(0x17 if len(each) == 13 else 0x18, each.encode()) for each in times)),
        subject,
        own.public,
        value(0x81, b"\0\xa3") + value(0x82, b"\0\x30") if unique_ids else b"",
        value(0xA3, value(0x30, *extensions)) if extensions else b"",
    )
    return value(0x30, signed, signer.algorithm, value(0x03, b"\0", signer.sign(signed)))


def random_certificate(chance: random.Random) -> bytes:
    """Returns a well-formed certificate in which every field may be unusual."""
    own, signer = (key(0, chance.choice(KEY_KINDS)) for _ in range(2))
    subject, version = _random_name(chance), chance.choice([1, 3, 3, 3, 3])
    bits = chance.choice([0, 1, 4, 7, 8, 9, 12, 56, 57, 63, 64, 127, 128, 159, 160, 168])
    serial = chance.getrandbits(bits) | (1 << bits >> 1)
    return certificate(
        subject,
        own,
        subject if chance.random() < 0.3 else _random_name(chance),
        signer,
        _random_extensions(chance, own, signer) if version == 3 else (),
        serial=-serial if chance.random() < 0.15 else serial,
        times=chance.choices(TIMES, k=2),
        version=version,
        unique_ids=version == 3 and chance.random() < 0.2,
    )


def _random_name(chance: random.Random) -> bytes:
    def one() -> bytes:
        tag = chance.choice(list(_ALPHABETS))
        text = "".join(chance.choices(_ALPHABETS[tag], k=chance.choice([1, 3, 8, 16])))
        return attribute(chance.choice([COMMON_NAME, COMMON_NAME, ORGANIZATION, UNIT]), text, tag)

    def group() -> list[bytes]:
        # The values in a group differ in their type, because `cryptography` refuses repeated ones.
        return list({each[4:7]: each for each in (one() for _ in range(3))}.values())

    return name(*(group()[: chance.choice([1, 1, 3])] for _ in range(chance.randrange(5))))


def _random_extensions(chance: random.Random, own: Key, signer: Key) -> list[bytes]:
    def some(options: Sequence[bytes], least: int = 0) -> list[bytes]:
        return chance.sample(options, chance.randint(least, len(options)))

    yes, bits = value(0x01, b"\xff"), chance.randrange(2, 256, 2)
    unused = (bits & -bits).bit_length() - 1
    usages = [value(0x06, b"\x2b\x06\x01\x05\x05\x07\x03" + bytes([n])) for n in (1, 2, 4)]
    alternatives = [
        value(0x82, b"n1.example"),
        value(0x82, b"*.Example" + b".long" * 40),
        value(0x87, bytes([127, 0, 0, 1])),
        value(0x87, bytes(15) + b"\x01"),
        value(0x81, b"ann@example.com"),
        value(0x86, b"coordinator://member/n1"),
        value(0xA4, named("directory")),
        value(0xA0, value(0x06, b"\x2a\x03"), value(0xA0, value(UTF8, b"other"))),
    ]
    by_id, by_serial = value(0x80, signer.id), value(0xA1, alternatives[6]) + value(0x82, b"\x05")
    contents = {
        14: value(0x04, own.id),
        15: value(0x03, chance.choice([bytes([unused, bits]), b"\x07\x08\x80"])),
        17: value(0x30, *some(alternatives, 1)),
        18: value(0x30, value(0x82, b"issuer.example")),
        19: value(0x30, chance.choice([b"", yes, yes + value(0x02, b"\0")])),
        35: value(0x30, chance.choice([by_id, by_serial, by_id + by_serial])),
        37: value(0x30, *some([*usages, value(0x06, b"\x55\x1d\x25\x00")], 1)),
        99: chance.randbytes(chance.choice([0, 127, 128, 256])),
    }
    return some([extension(*each, critical=chance.random() < 0.3) for each in contents.items()])
