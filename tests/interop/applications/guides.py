"""The examples of the manual's guides, which scenarios run."""

import re
import shlex

from harness import REPOSITORY


def text(guide: str) -> str:
    return (REPOSITORY / f"docs/guides/{guide}.md").read_text()


def example(guide: str, language: str) -> str:
    """The guide's only code block in that language."""
    (block,) = re.findall(
        rf"^```{language}\n(.*?)^```", text(guide), re.DOTALL | re.MULTILINE
    )
    return block


def commands(guide: str) -> list[list[str]]:
    """The arguments of each `tidelog` command that has a line of its own."""
    return [
        shlex.split(line)
        for line in re.findall(r"^ *tidelog (.*)", text(guide), re.MULTILINE)
    ]
