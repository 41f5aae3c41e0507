"""Spring opens what coordctl seals, and coordctl opens what Spring encrypts."""

import base64
import json
import shutil
import subprocess
import urllib.request
from contextlib import contextmanager
from pathlib import Path

import javaproperties
import pytest
from click.testing import CliRunner
from cryptography.hazmat.primitives import serialization

from coordctl.commands import root
from coordinator_client import InvalidConfig, connect
from coordinator_common.configuration.sealed import PREFIX
from tests.clients.packages import java
from tests.clients.spring_programs import SPRING, START_S, ask, running, until_answered
from tests.support.imports import nodes
from tests.support.ports import find_free_ports

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]
SECRET = "Tr0ub4dor é€ 'and' more than one block"


@pytest.fixture
def endpoint(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with nodes(tmp_path / "cluster", 1) as cluster:
        monkeypatch.setenv("COORDINATOR_ENDPOINTS", cluster.endpoints[0])
        coordctl("config keygen shop")
        yield cluster.endpoints[0]


def coordctl(line, input="", code=0):
    done = CliRunner().invoke(root, ["--timeout=60", *line.split()], input=input)
    assert done.exit_code == code, done.output
    return done.output


def seal(secret):
    coordctl("config set shop db.password --sealed --public-key shop.pub", secret)


def program_options(port):
    return (
        "--server.address=127.0.0.1",
        f"--server.port={port}",
        "--spring.application.name=shop",
        "--management.endpoints.web.exposure.include=refresh",
    )


def refreshed(url):
    """Makes a program read its settings again, and returns its greeting."""
    refresh = urllib.request.Request(
        f"{url}/actuator/refresh", b"{}", {"Content-Type": "application/json"}
    )
    urllib.request.urlopen(refresh, timeout=60).close()
    return ask(f"{url}/greeting")[2]


def test_a_spring_program_opens_a_sealed_value_and_refuses_a_changed_bit(endpoint, tmp_path):
    command = java(SPRING / "program" / "Program.java", "spring-program")
    (port,) = find_free_ports(1)
    url, spring = f"http://127.0.0.1:{port}", f"http://{endpoint}/spring"
    options = program_options(port)
    key, server = (
        "--spring.config.additional-location=shop.properties",
        f"--spring.config.import=configserver:{spring}",
    )
    coordctl("config set shop greeting=<${db.password}>")
    seal("first")
    with running(command, tmp_path, *options, key, server) as (process, log):
        assert until_answered(f"{url}/greeting", process, log) == "<first>"
        seal(r"pa\${ss}")
        assert refreshed(url) == "<pa${ss}>"
        seal(SECRET)
        assert refreshed(url) == f"<{SECRET}>"

    for format, hint in (("yml", ""), ("properties", ""), ("json", "[.yml]")):
        Path(f"merged.{format}").write_text(ask(f"{spring}/shop-default.{format}")[2])
        merged = f"{key},merged.{format}{hint}", "--spring.cloud.config.enabled=false"
        with running(command, tmp_path, *options, *merged) as (process, log):
            assert until_answered(f"{url}/greeting", process, log) == f"<{SECRET}>"

    value = json.loads(Path("merged.json").read_text())["db"]["password"]
    data = bytearray(base64.b64decode(value.removeprefix(PREFIX)))
    data[-20] ^= 1
    coordctl(f"config set shop db.password={PREFIX}{base64.b64encode(data).decode()}")
    with running(command, tmp_path, *options, key, server) as (process, log):
        assert process.wait(START_S) != 0
        assert "Cannot decrypt: key=db.password" in log.read_text()


def test_a_key_is_rotated_by_label_while_the_old_program_runs(endpoint, tmp_path):
    command = java(SPRING / "program" / "Program.java", "spring-program")

    @contextmanager
    def deployed(key, label):
        (port,) = find_free_ports(1)
        (folder := tmp_path / label).mkdir()
        for extension in ("p12", "properties"):
            shutil.copy(f"{key}.{extension}", folder)
        options = (
            *program_options(port),
            f"--spring.config.additional-location={key}.properties",
            f"--spring.config.import=configserver:http://{endpoint}/spring",
            f"--spring.cloud.config.label={label}",
        )
        with running(command, folder, *options) as (process, log):
            url = f"http://127.0.0.1:{port}"
            assert until_answered(f"{url}/greeting", process, log) == "<own shared>"
            yield url

    Path("git").mkdir()
    Path("git/shop.yaml").write_text("greeting: <${db.password} ${mail}>")
    coordctl("config push git")
    seal("own")
    coordctl("config set application mail --sealed --public-key shop.pub", "shared")
    coordctl("config pull git")
    with deployed("shop", "main") as old:
        coordctl("config keygen new")
        coordctl("config push git --label v2")
        for name in ("shop", "application"):
            coordctl(f"config reseal {name} --label v2 --old-key shop.key --public-key new.pub")
        with deployed("new", "v2"):
            assert refreshed(old) == "<own shared>"
        coordctl("config push git --label v2", code=2)


def test_values_of_all_modes_are_resealed(endpoint):
    for store, kind in (("old.p12", "PKCS12"), ("wrong.p12", "PKCS12"), ("old.jks", "JKS")):
        words = f"-genkeypair -keyalg RSA -keysize 2048 -alias a -dname CN=a -keystore {store} -storetype {kind}"
        passwords = "-storepass", "letmein", "-keypass", "letmein"
        subprocess.run(["keytool", *words.split(), *passwords], check=True, timeout=START_S)
    coordctl("config keygen pem")
    pem = serialization.load_pem_private_key(Path("pem.key").read_bytes(), None).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.NoEncryption(),
    )
    Path("old.pem").write_bytes(pem)
    Path("password").write_text("letmein\r\n")
    Path("passphrase").write_text("pass phräse\n")
    Path("secret").write_text(SECRET)
    store = {
        "key-store.location": "file:old.p12",
        "key-store.alias": "a",
        "key-store.password": "letmein",
    }
    by_phrase, by_store = (
        "--old-passphrase-file passphrase",
        "--old-key old.p12 --old-store-password-file password",
    )
    oaep, strong = {"rsa.algorithm": "OAEP"}, {"rsa.strong": "true"}
    modes = [
        ({"key": "pass phräse"}, by_phrase),
        ({"key": "pass phräse", "salt": "0badcafe"}, f"{by_phrase} --old-salt 0badcafe"),
        ({"key": pem.decode()}, "--old-key old.pem"),
        (store, by_store),
        (store | oaep, by_store),
        (store | strong, by_store),
        (store | oaep | strong | {"rsa.salt": "pepper"}, f"{by_store} --old-salt pepper"),
        (store | oaep | strong, by_store),
    ]
    files = [f"{number}.properties" for number in range(len(modes))]
    for file, (settings, _) in zip(files, modes, strict=True):
        Path(file).write_text(
            javaproperties.dumps({f"encrypt.{k}": v for k, v in settings.items()})
        )
    command = java(SPRING / "program" / "Encrypt.java", "spring-program")
    done = subprocess.run(
        [*command, "secret", *files], capture_output=True, text=True, timeout=START_S
    )
    assert done.returncode == 0, done.stderr

    reseal = "config reseal shop --public-key shop.pub"
    wrong = "--old-key wrong.p12 --old-store-password-file password --old-passphrase-file password"
    with connect(endpoint, timeout_s=60) as client:
        for value, (_, options) in zip(done.stdout.split(), modes, strict=True):
            text = f"a: '{PREFIX}{value}'\nb: '{PREFIX}{{key:a}}{value}'"
            client.put("/config/shop/default.yaml", text)
            with pytest.raises(InvalidConfig, match="coordctl config reseal"):
                client.config("shop", key_file="pem.key").open()
            assert "2 of 2 values are left" in coordctl(f"{reseal} {wrong} --partial", code=1)
            assert client.get("/config/shop/default.yaml").text == text
            coordctl(f"{reseal} {options}")
            with client.config("shop", key_file="shop.key") as config:
                assert config.current == {"a": SECRET, "b": SECRET}
    assert "keytool -importkeystore" in coordctl(f"{reseal} --old-key old.jks", code=2)
    assert "another password" in coordctl(f"{reseal} --old-key old.p12", code=2)
