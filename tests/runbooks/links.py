#!/usr/bin/env python3
"""Checks that the pages and anchors exist which the manual links to, or which the product's messages name."""

import re
import subprocess
import sys
from functools import cache
from pathlib import Path

REPO = Path(__file__).resolve().parents[2]
LINK = re.compile(r"\]\(([^):#\s]+\.md|(?=#))(?:#([^)]+))?\)")
MENTION = re.compile(r"\b(docs/[\w/-]+\.md)(?:#([\w-]+))?")


def prose(page: Path) -> str:
    return re.sub(r"(?s)```.*?```", "", page.read_text())


@cache
def anchors(page: Path) -> set[str]:
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    return {re.sub(r"[^\w -]", "", text.lower()).replace(" ", "-") for text in headings}


def targets(file: Path) -> list[tuple[Path, str]]:
    if file.suffix != ".md":
        return [
            (REPO / path, anchor) for path, anchor in MENTION.findall(file.read_text())
        ]
    links = LINK.findall(prose(file))
    return [(file.parent / (path or file.name), anchor) for path, anchor in links]


def main() -> int:
    command = ["git", "ls-files", "*.md", "*/src/*.rs", "deploy", ":!tests/released"]
    broken = [
        f"{name}: {page.name}#{anchor} does not exist"
        for name in subprocess.check_output(command, cwd=REPO, text=True).splitlines()
        for page, anchor in targets(REPO / name)
        if not page.is_file() or (anchor and anchor not in anchors(page))
    ]
    print("\n".join(broken) or "all pages and anchors exist")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
