import json
import subprocess

import pytest

from coordinator_common.printing import json_line, read_key, spell_key, visible

ACTING = "\x00\n\x1b\x7f\x85\x9b\u061c\u200e\u2028\u2029\u202e\u2066\u206a\U000e0041"


def test_control_characters_are_escaped():
    assert visible(ACTING) == (
        r"\x00\n\x1b\x7f\x85\x9b\u061c\u200e\u2028\u2029\u202e\u2066\u206a\U000e0041"
    )
    line = json_line({"a": ACTING, "한": "ä😀"})
    assert line.isprintable() and "ä😀" in line
    assert json.loads(line) == {"a": ACTING, "한": "ä😀"}
    assert json_line({"a": "ä"}, ascii_only=True).isascii()


@pytest.mark.parametrize(
    ("key", "spelled"),
    [
        (b"/a b/*.txt", "/a b/*.txt"),
        ("/한/ä".encode(), "/한/ä"),
        (rb"/\xff", r"/\xff"),
        (b"/\xff", r"$'/\xff'"),
        (b"/it's\n\\", r"$'/it\'s\n\\'"),
        ("/\u202e".encode(), r"$'/\xe2\x80\xae'"),
        (b"/\x00", r"$'/\x00'"),
        (b"/$'x'", r"$'/$\'x\''"),
    ],
)
def test_every_key_has_one_printable_form(key, spelled):
    assert spell_key(key) == spelled
    assert read_key(spelled.encode()) == key
    assert read_key(b"/x/" + spelled.encode()) == b"/x/" + key
    if spelled.startswith("$") and b"\x00" not in key:
        shell = subprocess.run(["bash", "-c", f"printf %s {spelled}"], capture_output=True)
        assert shell.stdout == key


@pytest.mark.parametrize(
    "key", [rb"/a\n", b"/$'a'", rb"/$'\q'", rb"/$'a\x", b"/'a'", rb"C:\temp\x41"]
)
def test_other_keys_are_used_literally(key):
    assert read_key(key) == key
