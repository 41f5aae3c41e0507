import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts import unasync

SCRIPT = Path(unasync.__file__)


@pytest.mark.parametrize(
    ("text", "blocking"),
    [
        ("async def f() -> None: ...", "def f() -> None: ..."),
        ("return await (await g()).h()", "return (g()).h()"),
        ("async with a as b, c:", "with a as b, c:"),
        ("async for x in y:", "for x in y:"),
        ("[x async for x in y]", "[x for x in y]"),
        ("def __aiter__(self): ...", "def __iter__(self): ..."),
        ("async def __aexit__(self): ...", "def __exit__(self): ..."),
        ("raise StopAsyncIteration from None", "raise StopIteration from None"),
        ("from collections.abc import AsyncIterator", "from collections.abc import Iterator"),
        (
            "from coordinator_client._transport import io_async as io",
            "from coordinator_client._transport import io_sync as io",
        ),
        (
            "from coordinator_client._async.core.watch import Watch",
            "from coordinator_client._sync.core.watch import Watch",
        ),
        ('"""Examples: `await client.get()`."""', '"""Examples: `client.get()`."""'),
        ("class T(httpx.AsyncBaseTransport):", "class T(httpx.BaseTransport):"),
        ("await t.handle_async_request(r)", "t.handle_request(r)"),
        ("not_async = awaited", "not_async = awaited"),
    ],
)
def test_code_is_converted(text: str, blocking: str) -> None:
    assert unasync.translate(text) == blocking


@pytest.mark.parametrize("text", ["import asyncio", "async\n", "# an aio client", "x = await\n"])
def test_names_without_a_blocking_version_are_an_error(text: str) -> None:
    with pytest.raises(ValueError, match="line 1"):
        unasync.translate(text)


def modules_in(folder: Path) -> dict[str, str]:
    return {path.relative_to(folder).as_posix(): path.read_text() for path in folder.rglob("*.py")}


@pytest.mark.full  # `make check` does the same
def test_the_committed_client_is_up_to_date(tmp_path: Path) -> None:
    assert unasync.find_differences() == {}
    unasync.generate_blocking_client(tmp_path)
    assert modules_in(tmp_path / unasync.BLOCKING) == modules_in(unasync.CLIENT / unasync.BLOCKING)


def run(root: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(root / "scripts" / "unasync.py"), *arguments]
    return subprocess.run(command, capture_output=True, text=True)


@pytest.mark.ci
def test_check_names_differing_files_and_changes_nothing(tmp_path: Path) -> None:
    source = tmp_path / "client" / unasync.SOURCE
    target = tmp_path / "client" / unasync.BLOCKING
    (source / "new").mkdir(parents=True)
    (target / "old").mkdir(parents=True)
    (tmp_path / "scripts").mkdir()
    shutil.copy(SCRIPT, tmp_path / "scripts")
    (source / "new/one.py").write_text("async def f() -> None:\n    await f()\n")
    (target / "old/two.py").write_text("old\n")
    (tmp_path / "client" / unasync.SOURCE_NAMES).write_text('"""For asyncio."""\n')
    done = run(tmp_path, "--check")
    assert done.returncode == 1
    assert "one.py" in done.stderr and "two.py" in done.stderr and "_blocking.py" in done.stderr
    assert list(modules_in(target)) == ["old/two.py"]
    assert run(tmp_path).returncode == 0
    assert list(modules_in(target)) == ["new/one.py"]
    assert "def f() -> None:\n    f()\n" in (target / "new/one.py").read_text()
    assert run(tmp_path, "--check").returncode == 0


def test_unreadable_sources_are_an_error(tmp_path: Path) -> None:
    (tmp_path / "broken.py").write_text("def (:\n")
    with pytest.raises(RuntimeError, match=r"broken\.py"):
        unasync.generate_file(Path("broken.py"), tmp_path / "broken.py")
    (tmp_path / "foreign.py").write_text("import asyncio\n")
    with pytest.raises(ValueError, match=r"foreign\.py, line 1"):
        unasync.generate_file(Path("foreign.py"), tmp_path / "foreign.py")
