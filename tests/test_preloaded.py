"""The forked interpreter runs the program that it is given."""

import os

from tests.support.preloaded import Python


def test_a_program_of_the_same_size_and_time_is_not_taken_from_the_bytecode_cache(
    tmp_path, monkeypatch
):
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    program = tmp_path / "program.py"
    with Python(tmp_path) as python:
        for number in (1, 2):
            program.write_text(f"print({number})")
            os.utime(program, (1, 1))
            assert python.run(program, cwd=tmp_path).stdout == f"{number}\n"
