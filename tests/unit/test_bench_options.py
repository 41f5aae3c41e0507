import pytest

from benchmarks.comparison.options import StudyParser


def test_a_study_shows_its_defaults_and_refuses_impossible_numbers(capsys):
    parser = StudyParser()
    parser.add_argument("--programs", type=int, default=600)
    parser.add_argument("--pause", type=float, default=1.5, help="in seconds")
    assert "600" in parser.format_help() and "1.5" in parser.format_help()
    assert vars(parser.parse_args(["--programs=1", "--pause=0"])) == {"programs": 1, "pause": 0}
    for wrong in ("--programs=0", "--programs=x", "--pause=-1", "--pause=nan"):
        with pytest.raises(SystemExit):
            parser.parse_args([wrong])
        assert "invalid" in capsys.readouterr().err
