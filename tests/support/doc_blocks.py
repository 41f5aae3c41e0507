"""Reads the code blocks of a documentation page, and joins the blocks of each example into a script.

Options, called *words*, may follow the language on a block's opening fence. CONTRIBUTING.md lists them.
"""

import re
import shlex
from dataclasses import dataclass, replace
from pathlib import Path

from scripts.environment import ROOT
from scripts.reference import MARK

FENCE = re.compile(r"^(?P<indent> *)(?P<marks>`{3,})(?P<words>[^`]*)$")
RUNNABLE = ("sh", "python")
OF_EXAMPLES = (
    "checkout",
    "kubernetes",
    "machines",
    "needs",
    "own-cluster",
    "server",
    "slow",
    "ssh",
    "until",
)
"""Words of the first block, which apply to the whole example."""
OF_STEPS = ("background", "continued", "each", "file", "from", "password", "wait")
"""Words that apply to their own block."""


@dataclass(frozen=True)
class Block:
    """A fenced code block."""

    page: Path
    line: int
    language: str
    words: dict[str, str]
    """The words after the language on the opening fence, each mapped to the value after its `=`."""
    text: str
    output: str | None = None
    """The expected output of a runnable block, taken from the text block directly after it."""

    def __str__(self) -> str:
        return f"{self.page.relative_to(ROOT)}:{self.line}-{self.language}"

    @property
    def terminal(self) -> str:
        """The file that gets the output of a block that runs in the background."""
        return f"terminal-{self.line}"


def read_blocks(page: Path) -> list[Block]:
    """Returns the code blocks of a page, in order; fails if one is not closed."""
    blocks: list[Block] = []
    # Skip the generated part of a page: its blocks are signatures and usage lines, which can't be run.
    lines = page.read_text(encoding="utf-8").partition(MARK)[0].splitlines()
    number, previous_end = 0, -10
    while number < len(lines):
        opening = FENCE.match(lines[number])
        number += 1
        if opening is None:
            continue
        start = number
        closing = opening["indent"] + opening["marks"]
        while number < len(lines) and lines[number] != closing:
            number += 1
        assert number < len(lines), f"{page.name}:{start}: the block is never closed"
        indent = len(opening["indent"])
        text = "".join(line[indent:] + "\n" for line in lines[start:number])
        language, *words = shlex.split(opening["words"]) or [""]
        follows = start - 1 <= previous_end + 2 and not "".join(lines[previous_end : start - 1])
        if language == "text" and follows and blocks and blocks[-1].language in RUNNABLE:
            blocks[-1] = replace(blocks[-1], output=text)
        else:
            options = dict(word.partition("=")[::2] for word in words)
            blocks.append(Block(page, start, language, options, text))
        number += 1
        previous_end = number
    return blocks


def find_examples(blocks: list[Block]) -> list[list[Block]]:
    """Returns each block that runs or is saved, together with the blocks that continue it."""
    examples: list[list[Block]] = []
    for block in blocks:
        if "continued" in block.words:
            assert examples and examples[-1][0].page == block.page, f"{block}: continues nothing"
            examples[-1].append(block)
        elif block.language in RUNNABLE or "file" in block.words:
            examples.append([block])
    return examples


def script_of(example: list[Block]) -> str:
    """Returns a script for bash that does what a reader of the example would do."""
    steps = [_step(block) for block in example]
    for block in example:
        if "background" in block.words and block.output:
            lines = block.output.replace("...", "\n").splitlines()
            last = next(line for line in reversed(lines) if line.strip()).split("  ")[-1].strip()
            steps.append(_wait(f"grep -F -- {shlex.quote(last)} {block.terminal}"))
    return "".join(steps)


def _step(block: Block) -> str:
    words, step = block.words, block.text
    if "file" in words:
        return f"printf %s {shlex.quote(step)} >{words['file']}\n"
    if block.language == "python":
        step = f"python -c {shlex.quote(step)}\n"
    if "password" in words:
        # Hashing a password can take longer than the default timeout on a busy machine.
        password = shlex.quote(words["password"])
        typed = f'coordctl() {{ command coordctl --timeout 60 "$@" <<<{password}; }}'
        step = f"{typed}\n{step}unset -f coordctl\n"
    if "background" in words:
        step = f"terminal={block.terminal}\n( (\n{step}) >>$terminal 2>>$terminal.errors & )\n"
    if "each" in words:
        step = f"for n in {words['each']}; do\n{step}done\n"
    return _wait(words["wait"]) + step if "wait" in words else step


def _wait(command: str) -> str:
    return f"until (set +o pipefail; {command}) >/dev/null 2>&1; do sleep 0.1; done\n"
