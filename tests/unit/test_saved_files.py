"""Every reader of a text file that people write accepts what editors and shells save, and explains what it refuses."""

import base64
import codecs
import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import click
import pytest
from click.testing import CliRunner

from coordctl.commands import root
from coordctl.passwords import read_password
from coordctl.subtrees.sources import FileKeys, Selection
from coordinator.agent import files as agent_files
from coordinator.errors import ConfigError
from coordinator.gateways.zookeeper.jaas import read_passwords
from coordinator.settings.load import load
from coordinator.tools.consul_login import consul_headers
from coordinator.tools.recovery import regain_root
from coordinator_client import InvalidArgument
from coordinator_common.contexts import IN_FOLDER, find_context
from tests.unit.cli.live import Live, running

WORD = "서울"
"""In CP949, this word has only bytes that are also printable in Latin-1."""
REFUSALS = (ConfigError, InvalidArgument, click.UsageError)
CONSUL_EXPORT = [{"key": WORD, "flags": 0, "value": base64.b64encode(b"1").decode()}]


@pytest.fixture(scope="module")
def live() -> Iterator[Live]:
    with running() as cluster:
        yield cluster


def command(*words: str) -> Callable[[Live, Path], Any]:
    """Returns a reader that runs coordctl, in whose arguments {} is the file, and returns what it has stored."""

    def read(live: Live, file: Path) -> Any:
        for prefix in ("/config/", "/flags/", "/a"):
            live.client.delete(prefix, prefix=True)
        given = [word.format(file, folder=file.parent) for word in words]
        done = CliRunner().invoke(root, ["--endpoints", live.stage.addresses, *given])
        if done.exit_code:
            raise InvalidArgument(done.output)
        return {key: value for key, value in live.values().items() if "/system/" not in key}

    return read


def _password(_: Live, file: Path) -> str:
    with file.open("rb") as opened:
        return read_password(opened, "")


def _new_password_of_root(_: Live, file: Path) -> str:
    with file.open() as opened, mock.patch("sys.stdin", opened):
        return regain_root._read_password("root")


def _consul_token(_: Live, file: Path) -> dict[str, str]:
    with mock.patch.dict(os.environ, CONSUL_HTTP_TOKEN_FILE=str(file)):
        return consul_headers(None)


def _exported(_: Live, file: Path) -> list[Any]:
    with FileKeys(str(file), Selection(b""), lambda: b"/consul/") as source:
        return list(source.items())


PUT = command("config", "put", "shop", "{}")
READERS: dict[str, tuple[str, Callable[[Live, Path], Any]]] = {
    "default.properties": (f"a=1\nb={WORD}\n", PUT),
    "default.env": (f"A=1\nB={WORD}\n", PUT),
    "default.yaml": (f"a: 1\nb: {WORD}\n", PUT),
    "default.toml": (f'a = 1\nb = "{WORD}"\n', PUT),
    "default.json": (f'{{\n"b": "{WORD}"}}\n', PUT),
    "shop.properties": (f"a=1\nb={WORD}\n", command("config", "push", "{folder}")),
    "export.csv": (f"key,value\n/a,1\n/ab,{WORD}\n", _exported),
    "long.csv": ("key,value\n" + f"/a,{'x' * 20_000}\n/ab,1\n/ac,{WORD}\n", _exported),
    "consul.json": (json.dumps(CONSUL_EXPORT, indent="\t", ensure_ascii=False), _exported),
    "txn.json": (
        f'{{"success":\n[{{"put": {{"key": "/a", "value": "{WORD}"}}}}]}}',
        command("txn", "{}"),
    ),
    "flags.yaml": (
        f"flags:\n  f: {{state: ENABLED, defaultVariant: a, variants: {{a: {WORD}}}}}\n",
        command("flag", "import", "{}"),
    ),
    "node.toml": (
        f'name = "x"\ndata_dir = "{WORD}"\n',
        lambda _, file: load({}, {}, str(file), sections=()).data_dir,
    ),
    "agent.hcl": (f'a = 1\nb = "{WORD}"\n', lambda _, file: agent_files._read(file, None).text),
    "server.jaas": (
        f'Server {{\norg.apache.zookeeper.server.auth.DigestLoginModule required user_a="{WORD}";\n}};\n',
        lambda _, file: read_passwords(str(file)),
    ),
    IN_FOLDER: (
        f'{{"endpoints": "a:1",\n"user": "{WORD}"}}\n',
        lambda _, file: find_context(str(file.parent)),
    ),
    "password": (f"{WORD}\n", _password),
    "stdin": (f"{WORD}\n", _new_password_of_root),
    "consul-token": ("secret\n", _consul_token),
}
SAVED_AS = {
    "Notepad": (codecs.BOM_UTF8, "utf-8"),
    "PowerShell": (codecs.BOM_UTF16_LE, "utf-16-le"),
    "Java": (codecs.BOM_UTF16_BE, "utf-16-be"),
}


@pytest.mark.parametrize("name", READERS)
def test_a_file_with_a_mark_gives_the_result_of_the_clean_one(live, tmp_path, name):
    (text, read), file = READERS[name], tmp_path / name
    file.write_bytes(text.encode())
    assert (clean := read(live, file))
    for program, (mark, encoding) in SAVED_AS.items():
        file.write_bytes(mark + text.replace("\n", "\r\n").encode(encoding))
        assert read(live, file) == clean, program


@pytest.mark.parametrize("name", READERS)
def test_another_encoding_is_refused_with_the_name_the_line_and_the_cure(live, tmp_path, name):
    (text, read), file = READERS[name], tmp_path / name
    text = text.replace("secret", WORD)
    file.write_bytes(text.encode("cp949"))
    line = text[: text.index(WORD)].count("\n") + 1
    with pytest.raises(REFUSALS) as refused:
        read(live, file)
    shown = "standard input" if name == "stdin" else name
    assert f"{shown}: line {line}: " in str(refused.value)
    assert "is not UTF-8: save the file as UTF-8" in str(refused.value)


@pytest.mark.parametrize("name", READERS)
def test_a_cut_file_in_utf_16_is_refused(live, tmp_path, name):
    (text, read), file = READERS[name], tmp_path / name
    file.write_bytes(text.rstrip().encode("utf-16")[:-1])
    with pytest.raises(REFUSALS, match=r"line \d+: .* not UTF-16"):
        read(live, file)


def test_a_stored_document_in_latin_1_can_be_shown_and_replaced(live, tmp_path):
    key, file = "/config/old/default.properties", tmp_path / "default.properties"
    live.client.put(key, "a=1\nb=Zoë\n".encode("latin-1"))
    assert (
        f"{key}: line 2: the text is not UTF-8" in live.run("config", "show", "old", code=2).output
    )
    file.write_bytes(live.run("get", key).stdout_bytes.decode("latin-1").encode())
    live.run("config", "put", "old", file)
    assert "Zoë" in live.run("config", "show", "old").stdout
    live.run("config", "history", "old")
