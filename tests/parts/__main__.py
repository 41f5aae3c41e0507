"""`make test-all`: runs the parts with these names, or all. Arguments after `--` are for pytest."""

import os
import sys

from pytest import ExitCode

from tests.parts.commands import run
from tests.parts.table import PARTS, within


def main(words: list[str]) -> int:
    end = words.index("--") if "--" in words else len(words)
    names, arguments = words[:end], words[end + 1 :]
    if unknown := [name for name in names if name not in PARTS]:
        sys.exit(f"There is no part {unknown[0]}. Choose from: {' '.join(PARTS)}")
    os.environ["THOROUGH"] = "1"
    wanted = [word for word in arguments if within(word, ["tests"])]
    options = [word for word in arguments if word not in wanted]
    results = []
    for part in map(PARTS.get, names or PARTS):
        paths = [path for path in wanted if within(path, part.paths)]
        paths += [path for path in part.paths if within(path, wanted) and path not in paths]
        if paths or not wanted:
            result = run(part.name, [part.command(*options, paths=paths)])
            if not arguments or result.status != ExitCode.NO_TESTS_COLLECTED:
                results.append(result)
    print("", *results or ["No test was selected."], sep="\n")
    return int(not results or any(result.status for result in results))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
