"""Lets MkDocs build the site from the pages as they are in the repository.

The site has the layout of the repository, so links to files outside of docs/ work, and README.md is its home page.
"""

import os
import re
from pathlib import Path
from typing import Any

from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parents[2]
CONTENTS = ROOT / "docs/index.md"
PAGES = ("*.md", "docs/**/*.md", "benchmarks/README.md", "coordinator/GLOSSARY.md", "tests/*.md")
OTHER_FILES = ("scripts/site/*.css", "proto/*/pb/*.proto")
DESIGNS = (
    "coordinator/**/DESIGN.md",
    "client/**/DESIGN.md",
    "tests/*/README.md",
    "examples/README.md",
    "deploy/README.md",
)


def on_config(config: Any) -> None:
    """Builds the navigation from docs/index.md.

    Each heading becomes a section, and each link below it becomes a page.
    """
    pages: list[dict[str, str]] = [{"Overview": "README.md"}, {"Contents": "docs/index.md"}]
    config.nav = [{"Home": pages}]
    for line in CONTENTS.read_text(encoding="utf-8").splitlines():
        if line.startswith("## "):
            pages = []
            config.nav.append({line.removeprefix("## "): pages})
        for title, path in re.findall(r"\[(.+?)\]\((.+?\.md)\)", line):
            pages.append({title: (CONTENTS.parent / path).resolve().relative_to(ROOT).as_posix()})
    config.not_in_nav = type(config).not_in_nav.run_validation("\n".join(DESIGNS))


def linked_files(page: Path) -> set[Path]:
    """Returns the files other than pages to which a page links, such as pictures, examples and modules."""
    links = re.findall(r"\]\(([\w./-]+)[#)]", page.read_text(encoding="utf-8"))
    # `resolve` would replace a symbolic link by its target.
    paths = (Path(os.path.normpath(page.parent / link)) for link in links)
    return {path for path in paths if path.is_file() and path.suffix != ".md"}


def on_files(files: Files, config: Any) -> Files:
    """Returns the site's files: the theme's files, and the repository's files under their paths in the repository."""
    theme = [file for file in files if file.src_dir != config.docs_dir]
    pages = {path for pattern in (*PAGES, *DESIGNS) for path in ROOT.glob(pattern)}
    paths = sorted(pages.union(*map(linked_files, pages), *map(ROOT.glob, OTHER_FILES)))
    names = (path.relative_to(ROOT).as_posix() for path in paths)
    return Files([*theme, *(File(name, str(ROOT), config.site_dir, False) for name in names)])


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    """Removes the words after the language of a code block, which are for tests/test_docs.py.

    Also ranks the pages for users above those for developers in the search.
    """
    for_users = re.match(r"docs/(?!develop/)", page.file.src_uri)
    page.meta["search"] = {"boost": 1 if for_users else 0.1}
    return re.sub(r"^( *```\w+) .*$", r"\1", markdown, flags=re.MULTILINE)
