"""A JAAS file gives the passwords that Java reads in it, or is refused."""

import pytest

from coordinator.errors import ConfigError
from coordinator.gateways.zookeeper.jaas import read_passwords


def server(options: str) -> str:
    return f"Server {{\n a.Module required\n {options}\n}};\n"


@pytest.fixture
def read(tmp_path):
    def read(content: str, encoding: str = "utf-8") -> dict[str, str]:
        (tmp_path / "jaas.conf").write_bytes(content.encode(encoding))
        return read_passwords(str(tmp_path / "jaas.conf"))

    return read


@pytest.mark.parametrize(
    ("options", "wanted"),
    [
        ('"user_ann@example.com"="two";', {"ann@example.com": "two"}),
        ("user_a=three// a note\n;", {"a": "three"}),
        ("user_a=a/\nuser_b=b\n;", {"a": "a"}),
        ("user_a=a/b\n;", {"a": "a"}),
        ('/* user_b="x"\n */ user_a = $ü-1.*;', {"a": "$ü-1.*"}),
        (r'user_a="\"//\t\101\477\q\\";', {"a": "\"//\tA'7q\\"}),
        ('user_a="open\r\n;', {"a": "open"}),
        ('user_a="" user_b="${open" other="${property}";', {"a": "", "b": "${open"}),
        ('user_a=x user_b=x user_a=y; b.Module "Optional" user_b=z;', {"a": "y", "b": "z"}),
    ],
)
def test_what_java_reads(read, options, wanted):
    assert read('Client { a.Module required user_c="${x}"; };' + server(options)) == wanted


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ('user_a="${secret}";', "system property"),
        ('# user_a="secret";', "comments begin with //"),
        ("user_a='secret';", "double quotes"),
        ("user_a=1secret;", "double quotes"),
        ("user_a=-secret;", "double quotes"),
        ("user_a=secret!;", "an option"),
        ("user_a@b=secret;", "expected ="),
        ('user_a="x", user_b="secret";', "an option"),
        ('user_a="x"; user_b="secret";', "a flag"),
        ('user_a="x"; }; Server {', "already"),
    ],
)
def test_errors_name_the_line_and_no_password(read, options, message):
    with pytest.raises(ConfigError, match=f"jaas.conf, line 3: .*{message}") as raised:
        read(server(options))
    assert "secret" not in str(raised.value)


def test_whole_files(read, tmp_path):
    valid = server("user_a=x;")
    assert read(valid.replace("\n", "\r\n"), "utf-8-sig") == {"a": "x"}
    for content in "", valid.lower(), valid[:-2], valid[:-3], server("user_a=x"):
        with pytest.raises(ConfigError, match="zookeeper_sasl_file"):
            read(content)
    with pytest.raises(ConfigError, match="not UTF-8"):
        read(server('user_a="é";'), "latin-1")
    with pytest.raises(ConfigError, match="can't read"):
        read_passwords(str(tmp_path / "missing"))
