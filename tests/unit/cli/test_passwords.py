"""The password is the first line of a password file, without any byte order mark or line ending."""

import io
import os

import click
import pytest

from coordctl.passwords import read_password


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
@pytest.mark.parametrize("end", ["", "\n", "\r\n", "\rmore", "\nmore\n"])
def test_marks_and_line_ends_are_no_part_of_it(encoding, end):
    assert read_password(io.BytesIO(f" pä\u010ass {end}".encode(encoding)), "") == " pä\u010ass "


def test_an_error_shows_nothing_of_it():
    with pytest.raises(
        click.UsageError,
        match=r"^standard input: line 1: the text is not UTF-8: save the file as UTF-8$",
    ):
        read_password(io.BytesIO(b"p\xe4ss"), "")


def test_it_does_not_wait_for_the_end_of_a_pipe():
    reading, writing = os.pipe()
    with open(reading, "rb") as file, open(writing, "wb", buffering=0) as other_end:
        other_end.write(b"a\n")
        assert read_password(file, "") == "a"
