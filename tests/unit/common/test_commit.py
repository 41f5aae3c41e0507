"""A build knows its commit, however git has stored it."""

import os
import shutil
import subprocess

import pytest

from coordinator import __version__
from coordinator_client import _version
from coordinator_common import commit

PACKAGE = "client/coordinator_common"


@pytest.fixture
def git(tmp_path):
    if shutil.which("git") is None:
        pytest.skip("git is not installed")

    def run(*words):
        command = ["git", "-c", "user.name=a", "-c", "user.email=a@example.com", *words]
        bare = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
        return subprocess.check_output(command, cwd=tmp_path, env=bare, text=True).strip()

    (tmp_path / PACKAGE).mkdir(parents=True)
    (tmp_path / "client/hatch_build.py").write_text("pass")
    run("init")
    run("add", ".")
    run("commit", "-m", "first")
    return run


def test_a_checkout_has_the_commit_that_git_shows(git, tmp_path):
    first = git("rev-parse", "HEAD")
    git("worktree", "add", "other")
    for step in ("status", "pack-refs --all", "commit --allow-empty -m next", "checkout --detach"):
        git(*step.split())
        assert commit.find_commit(tmp_path / PACKAGE) == git("rev-parse", "HEAD")
        assert commit.find_commit(tmp_path / "other" / PACKAGE) == first


def test_a_distribution_keeps_its_commit_in_any_repository(git, tmp_path):
    (tmp_path / PACKAGE / commit.STAMP).write_text("a" * 40 + "\n")
    assert commit.find_commit(tmp_path / PACKAGE) == "a" * 40


def test_the_repository_of_another_project_is_ignored(git, tmp_path):
    (tmp_path / "client/hatch_build.py").unlink()
    assert commit.find_commit(tmp_path / PACKAGE) == ""


@pytest.mark.parametrize("head", [b"", b"\xff", b"ref: refs/heads/none", b"ref: \0", b"words"])
def test_a_damaged_checkout_has_no_commit(git, tmp_path, head):
    (tmp_path / ".git/HEAD").write_bytes(head)
    assert commit.find_commit(tmp_path / PACKAGE) == ""


@pytest.mark.parametrize(("found", "shown"), [("", "1.2.3"), ("ab" * 20, "1.2.3+gabababab")])
def test_the_commit_is_the_local_part_of_the_version(monkeypatch, found, shown):
    monkeypatch.setattr(commit, "find_commit", lambda _: found)
    assert commit.with_commit("1.2.3") == shown


def test_server_and_client_have_one_version():
    assert _version.__version__ == __version__
