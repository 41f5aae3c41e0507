import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from coordctl import completion
from coordctl.commands import root
from tests.support.ports import NOWHERE
from tests.unit.cli.live import WAIT_S


@pytest.fixture(autouse=True)
def patient(monkeypatch, tmp_path):
    monkeypatch.setattr(completion, "TIMEOUT_S", WAIT_S)
    monkeypatch.setenv("COORDINATOR_CONTEXTS", str(tmp_path / "contexts.json"))


def offered(endpoints, line, end=None):
    """Returns the completions that bash would insert in place of `end`, which defaults to the last word."""
    env = {
        "_COORDCTL_COMPLETE": "bash_complete",
        "_TYPED_LINE": f"coordctl --endpoints {endpoints} {line}",
        "_TYPED_END": line.split(" ")[-1] if end is None else end,
    }
    done = CliRunner(env=env, catch_exceptions=False).invoke(root, prog_name="coordctl")
    assert (done.exit_code, done.stderr) == (0, "")
    return [each.removeprefix("plain,") for each in done.stdout.splitlines() if each]


@pytest.mark.ci
def test_keys_are_completed_up_to_the_next_slash(live, monkeypatch):
    for key in ("/shop/a", "/shop/b/1", "/shop/b/2", "/shop/b/3", "/shop/b/4", "/shop/c", "/top"):
        live.client.put(key)
    at = live.stage.addresses
    assert offered(at, "get ") == ["/shop/", "/top"]
    assert offered(at, "edit /t") == offered(at, "cp /a /t") == ["/top"]
    assert offered(at, "export / a") == ["file,a"]
    assert offered(at, "del --prefix /s") == ["/shop/", "/shop/a"], "no space after a folder"
    monkeypatch.setattr(completion, "KEYS_MAX", 3)
    assert offered(at, "du /shop/") == ["/shop/a", "/shop/b/", "/shop/c"]
    assert offered(at, "get /shop/b/")[-1] == "/shop/b/", "there are more"


def test_keys_cannot_act_on_the_shell(live):
    odd = "/k:a b$(c)*'\"\\!"
    for key in (odd, "/k\x1b[2J", "/k\nplain,x", b"/k\xff"):
        live.client.put(key)
    at = live.stage.addresses
    assert [shlex.split(each) for each in offered(at, "get /k")] == [[odd]]
    assert [shlex.split(f"/k:{each}") for each in offered(at, "get /k:a", "a")] == [[odd]]
    assert [shlex.split(f"'{each}'") for each in offered(at, "get '/k:a b", "/k:a b")] == [[odd]]


@pytest.mark.ci
def test_services_instances_members_and_contexts(live):
    at = live.stage.addresses
    live.run("context", "set", "staging")
    with live.client.register("web", address="10.0.0.1", port=80, id="w1"):
        assert offered(at, "services ") == offered(at, "drain w") == ["web"]
        assert offered(at, "drain web ") == ["w1"]
    assert offered(at, "member remove ") == ["a", "b", "c"]
    assert offered(at, "context use s") == offered(at, "get --context ") == ["staging"]
    assert offered(at, "get --context=st", "st") == ["staging"]


@pytest.mark.ci
def test_errors_are_silent(live, monkeypatch):
    live.client.put("/a/1")
    live.add_ann(a="read")
    at = live.stage.addresses
    assert offered(at, "--user ann:x get /a/") == ["/a/1"]
    for options in ("", "--user ann", "--user ann:wrong", "--context none", "--cacert none"):
        assert offered(at, f"{options} get /a/") == []
    monkeypatch.setattr(completion, "TIMEOUT_S", 0.05)
    for command in ("get /", "services ", "move-leader "):
        assert offered(NOWHERE, command) == []


@pytest.mark.ci
@pytest.mark.skipif(not shutil.which("bash"), reason="bash is not installed")
def test_the_script_for_bash(live):
    live.client.put("/a b")
    script = """
        eval "$(_COORDCTL_COMPLETE=bash_source coordctl)"
        COMP_POINT=${#COMP_LINE}
        for _ in 1 2 3 4 5; do [[ $COMPREPLY ]] || _coordctl_completion coordctl /a; done
        printf '%s\\n' "${COMPREPLY[@]}"
    """
    env = os.environ | {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "COMP_LINE": f"coordctl --endpoints {live.stage.addresses} get /a",
    }
    done = subprocess.run(["bash", "-c", script], env=env, capture_output=True, check=True)
    assert done.stdout == b"/a\\ b\n"
