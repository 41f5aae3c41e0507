"""Usage: python -m tests.fuzz TARGET [SECONDS [FOLDER]] to fuzz a target, or TARGET FILE to replay a saved input.

The fuzzing is guided by coverage. Inputs that fail are saved in FOLDER (by default .fuzz/TARGET), and the command that
replays them is printed.
"""

import logging
import os
import sys
import time
import traceback
from importlib.util import find_spec
from pathlib import Path

from tests.fuzz.target import Target

USAGE = __doc__.partition("\n")[0]


def load_targets(*, coverage: bool) -> dict[str, Target]:
    """Imports the targets, and returns them by name. With `coverage`, the code under test is instrumented."""
    if coverage:
        from tests.fuzz.instrumented import TARGETS
    else:
        from tests.fuzz.registry import TARGETS
    return {target.name: target for target in TARGETS}


def replay(target: Target, file: Path) -> None:
    """Runs one saved input, with a traceback if it fails."""
    target.run(file.read_bytes())
    print(f"{target.name}: {file} does what is documented")


def fuzz(target: Target, seconds: int, folder: Path) -> None:
    """Fuzzes for `seconds` of CPU time, or until an input fails, and then exits."""
    import atheris

    corpus = folder / "corpus"
    corpus.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(target.seeds()):
        (corpus / f"seed-{number}").write_bytes(seed)

    def check(content: bytes) -> None:
        # Limit the CPU time. With libFuzzer's `-max_total_time`, a busy machine would try fewer inputs.
        if time.process_time() > ends_at_s:
            print(f"{target.name}: no input failed in {seconds} s", flush=True)
            os._exit(0)
        try:
            target.run(content)
        except BaseException:
            file = folder / "found"
            file.write_bytes(content)
            command = f"python -m tests.fuzz {target.name} {file}"
            traceback.print_exc()
            print(f"replay it with: {command}", file=sys.stderr)
            raise

    limits = ["-max_len=8192", "-timeout=10", "-rss_limit_mb=1024"]
    limits.append("-keep_seed=1")  # seeds that run no new lines are still worth mutating
    prefix = f"-artifact_prefix={folder}/"
    atheris.Setup([sys.argv[0], str(corpus), prefix, *limits], check)
    ends_at_s = time.process_time() + seconds
    atheris.Fuzz()


def main(arguments: list[str]) -> None:
    name, *rest = arguments or [""]
    replays = bool(rest) and not rest[0].isdigit()
    fuzzes = bool(name) and not replays
    if fuzzes and not find_spec("atheris"):
        sys.exit(
            "Atheris is not installed, and may have no build for this Python. Hypothesis can fuzz instead: "
            f"make test-all PARTS=fuzz ARGS='-k \"longer and {name}\"'"
        )
    targets = load_targets(coverage=fuzzes)
    if name not in targets:
        sys.exit(f"{USAGE}\ntargets: {', '.join(targets)}")
    logging.disable(logging.CRITICAL)
    if replays:
        replay(targets[name], Path(rest[0]))
        return
    seconds = int(rest[0]) if rest else 60
    fuzz(targets[name], seconds, Path(rest[1] if len(rest) > 1 else f".fuzz/{name}"))


if __name__ == "__main__":
    main(sys.argv[1:])
