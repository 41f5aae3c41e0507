import pytest

from coordctl.commands import root
from coordctl.options import error_message, exit_code
from coordinator_client import Tls, errors
from coordinator_client._model import calls
from coordinator_client._model.values import RangeResult
from coordinator_client._transport.ttl_errors import in_seconds
from coordinator_common import validation
from coordinator_common.contexts import ENDPOINTS_DEFAULT, ENDPOINTS_VARIABLE
from tests.unit.cli.conftest import Coordctl


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (errors.CoordinatorError("x"), 1),
        (errors.Compacted("x"), 1),
        (errors.LimitExceeded("x"), 1),
        (errors.SessionExists("x"), 1),
        (errors.InvalidArgument("x"), 2),
        (errors.SessionNotFound("x"), 3),
        (errors.Unavailable("x"), 4),
        (errors.DeadlineExceeded("x"), 4),
        (errors.OutcomeUnknown("x"), 5),
    ],
    ids=lambda value: type(value).__name__,
)
def test_every_error_has_its_exit_code(
    coordctl: Coordctl, error: errors.CoordinatorError, code: int
) -> None:
    assert exit_code(error) == code
    coordctl.client.answers["range"] = error
    assert coordctl.run("get", "/a", code=code).stderr == "coordctl: x\n"


def refusal(message: str, **details: str) -> errors.InvalidArgument:
    """Returns the library's error for a refusal of a node."""
    return errors.InvalidArgument(in_seconds(message, details), "INVALID_ARGUMENT", details)


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (
            refusal("any", field="ttl_ms", min="500", max="86400000"),
            "--ttl must be from 0.5 to 86400 seconds",
        ),
        (
            refusal("any", field="disconnect_grace_ms", min="0", max="9"),
            "--grace must be from 0 to --ttl seconds",
        ),
        (
            refusal("ttl_ms: must be from 500 to 900", field="ttl_ms"),
            "ttl_ms: must be from 500 to 900",
        ),
        (refusal("start_revision: is too high", field="start_revision"), "--from: is too high"),
        (refusal("key: /ttl_s is too long", field="key"), "key: /ttl_s is too long"),
        (
            refusal("can't read /ca_file.pem; see `ca_file`"),
            "can't read /ca_file.pem; see `--cacert`",
        ),
        (refusal("key\x1b"), "key\\x1b"),
    ],
)
def test_errors_use_the_names_of_options(
    coordctl: Coordctl, error: Exception, expected: str
) -> None:
    coordctl.client.answers["range"] = error
    assert coordctl.run("get", "/a", code=2).stderr == f"coordctl: {expected}\n"


@pytest.mark.parametrize(
    ("check", "name", "option"),
    [
        (calls.ttl_ms, "ttl_s", "--ttl"),
        (validation.timeout, "timeout_s", "--timeout"),
        (validation.wait, "drain_s", "--drain"),
    ],
)
def test_errors_of_the_library_use_the_names_of_options(check, name: str, option: str) -> None:
    with pytest.raises(errors.InvalidArgument) as refused:
        check(-1, name)
    assert error_message(refused.value, "").startswith(f"{option} is -1, not ")


@pytest.mark.parametrize(
    "arguments",
    [
        ("services", "\udcff"),
        ("get", "/a", "--endpoints", "\udcff:1"),
        ("session", "open", "--metadata", "a=\udcff"),
        ("register", "\udcff", "--address", "a", "--port", "1"),
        ("register", "a", "--address", "a", "--port", "1", "--tag", "\udcff"),
    ],
    ids=lambda arguments: arguments[0],
)
def test_text_is_utf_8(coordctl: Coordctl, arguments: tuple[str, ...]) -> None:
    assert "\\xff" in (stderr := coordctl.run(*arguments, code=2).stderr)
    assert "is not UTF-8" in stderr


def test_interruption(coordctl: Coordctl) -> None:
    def interrupt(*arguments: object, **options: object) -> None:
        raise KeyboardInterrupt

    coordctl.client.answers["range"] = interrupt
    coordctl.run("get", "/a", code=130)


def test_shared_options_work_before_and_after_the_command(
    coordctl: Coordctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = coordctl.client
    client.answers["range"] = RangeResult((), 0, False, 1)
    coordctl.run("get", "/a", code=3)
    assert client.options is not None
    assert (client.options.endpoints, client.options.timeout_s) == (ENDPOINTS_DEFAULT, 5)
    monkeypatch.setenv(ENDPOINTS_VARIABLE, "there:2")
    coordctl.run("get", "/a", code=3)
    assert client.options.endpoints == "there:2"
    coordctl.run("--endpoints", "x:1", "--timeout", "1", "get", "/a", "--endpoints", "y:2", code=3)
    assert (client.options.endpoints, client.options.timeout_s) == ("y:2", 1)
    coordctl.run("--timeout", "0", "get", "/a", code=2)


def test_encryption_comes_from_options_and_the_environment(
    coordctl: Coordctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = coordctl.client
    client.answers["range"] = RangeResult((), 0, False, 1)

    def tls(*arguments: str) -> Tls | None:
        coordctl.run("get", "/a", *arguments, code=3)
        assert client.options is not None
        return client.options.tls

    assert tls() is None
    assert tls("--cacert", "ca") == Tls("ca")
    shown = ("--cert", "c", "--key", "k", "--server-name", "n")
    assert tls(*shown) == Tls(None, "c", "k", "n")
    monkeypatch.setenv("COORDINATOR_CACERT", "there")
    assert tls() == Tls("there")
    assert tls(*shown) == Tls("there", "c", "k", "n")
    assert tls("--cacert", "ca") == Tls("ca")


def test_errors_of_certificates_use_the_names_of_options(
    coordctl: Coordctl,
) -> None:
    coordctl.client.answers["range"] = errors.InvalidArgument("`cert_file` and `key_file`")
    assert coordctl.run("get", "/a", code=2).stderr == "coordctl: `--cert` and `--key`\n"


def test_an_option_of_the_command_itself_wins(coordctl: Coordctl) -> None:
    """`audit --user` selects entries; before the name of the command, --user logs in."""
    flags = [flag for parameter in root.commands["audit"].params for flag in parameter.opts]
    assert flags.count("--user") == 1
    assert "this user caused" in coordctl.run("audit", "--help").stdout
