#!/usr/bin/env python3
"""Checks the ways into the manual.

Each page and section must exist that the manual links to, or that a message, an alert or the console names. Each
answer in questions.toml must be within two links of the index.
"""

import re
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path

REPO = Path(__file__).resolve().parents[2]
DOCS = REPO / "docs"
PRODUCT = ["*/src/*", "frontends/console", "deploy", ":!*.md", ":!tests/released"]
LINK = re.compile(r"\]\(([^):#\s]+\.md|(?=#))(?:#([^)]+))?\)")
# A message names a section as docs/PAGE.md#ANCHOR, or as "HEADING" in docs/PAGE.md.
MENTION = re.compile(r'(?:"([^"\\\n]+)\\?" in )?\b(docs/[\w/-]+\.md)(?:#([\w-]+))?')

type Target = tuple[Path, str]


def git(*arguments: str) -> list[str]:
    return subprocess.check_output(["git", *arguments], cwd=REPO, text=True).split()


@cache
def prose(page: Path) -> str:
    return re.sub(r"(?s)```.*?```", "", page.read_text())


def anchor_of(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


@cache
def exists(page: Path, anchor: str) -> bool:
    if not page.is_file():
        return False
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    return not anchor or anchor in map(anchor_of, headings)


def links(page: Path) -> list[Target]:
    found = LINK.findall(prose(page))
    return [((page.parent / (to or page.name)).resolve(), at) for to, at in found]


def mentions(file: Path) -> list[Target]:
    # A backslash continues a string of Rust on the next line.
    text = re.sub(r"\\\n\s*", "", file.read_text())
    found = MENTION.findall(text)
    return [(REPO / to, at or anchor_of(heading)) for heading, to, at in found]


def problems() -> Iterator[str]:
    pages = git("ls-files", "*.md", ":!tests/released")
    targets = {name: links(REPO / name) for name in pages}
    for name in git("grep", "-lIF", "docs/", "--", *PRODUCT):
        targets[name] = mentions(REPO / name)

    questions = tomllib.loads((REPO / "tests/manual/questions.toml").read_text())
    near = {page for page, _ in links(DOCS / "index.md") if page.is_file()}
    near |= {further for page in near for further, _ in links(page)}
    for question in questions["question"]:
        path, _, anchor = question["page"].partition("#")
        targets[question["text"]] = [(DOCS / path, anchor)]
        if DOCS / path not in near:
            yield f"{question['text']}: {path} is not within two links of the index"

    for source, found in targets.items():
        for page, anchor in found:
            if not exists(page, anchor):
                yield f"{source}: {page.name}#{anchor} does not exist"


def main() -> int:
    found = list(problems())
    print("\n".join(found) or "All pages and sections exist.")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
