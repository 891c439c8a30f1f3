"""Takes the commands from the pages of the manual, and records which of them have run."""

import re
from dataclasses import dataclass
from pathlib import Path

from hosts import Host, eventually

DOCS = Path(__file__).resolve().parents[2] / "docs"
PARTS = ["Symptom", "Confirmation", "What can be lost", "Steps", "Verification"]
HEADING_OR_BLOCK = re.compile(
    r"^#+ ([^\n]+)|^ *```(\w*)\n(.*?)```", re.MULTILINE | re.DOTALL
)


@dataclass
class Block:
    """A block of commands, one in each line."""

    heading: str
    commands: list[str]
    has_run: bool = False

    def run(
        self,
        *hosts: Host,
        status: int | None = 0,
        shows: str = "",
        example: tuple[str, str] = ("", ""),
    ) -> str:
        """Runs the commands on each host. `example` is a value of the page, and the value that replaces it."""
        assert hosts and example[0] in "".join(self.commands), self
        for host in hosts:
            output = "".join(
                host.run(line.replace(*example), status) for line in self.commands
            )
            assert re.search(shows, output), f"no {shows!r} after {self}:\n{output}"
        self.has_run = True
        return output

    def until(self, host: Host, shows: str) -> None:
        """Repeats commands that change nothing until they report the fault."""
        eventually(lambda: self.run(host, status=None, shows=shows))


class Page:
    def __init__(self, path: Path) -> None:
        self.name, self.text = path.stem, path.read_text()
        self.blocks: list[Block] = []
        heading = ""
        for title, language, body in HEADING_OR_BLOCK.findall(self.text):
            if title:
                heading = title
            elif language != "toml":
                self.blocks.append(
                    Block(heading, [line.strip() for line in body.strip().splitlines()])
                )

    def __getitem__(self, heading: str) -> list[Block]:
        return [block for block in self.blocks if block.heading == heading]

    def confirm(self, host: Host, shows: str) -> None:
        (block,) = self["Confirmation"]
        block.until(host, shows)

    def verify(self, host: Host, without: str = r"\n  remedy ") -> None:
        """The verification must succeed at once, its findings must end, and the records must be complete."""
        (block,) = self["Verification"]
        block.run(host)
        block.until(host, rf"(?s)\A(?!.*{without})")
        host.cluster.check_records()

    def problems(self) -> list[str]:
        """The commands that have not run, in a block or in a sentence, and a wrong structure."""
        done = [line for b in self.blocks if b.has_run for line in b.commands]
        missed = [line for b in self.blocks if not b.has_run for line in b.commands]
        prose = " ".join(HEADING_OR_BLOCK.sub("", self.text).split())
        mentioned = re.findall(r"`((?:tidelog|systemctl) [^`]+)`", prose)
        missed += [m for m in mentioned if not any(d.startswith(m) for d in done)]
        problems = [f"nothing has run `{command}`" for command in missed]
        if (
            self.name != "index"
            and re.findall(r"^## (.*)", self.text, re.MULTILINE) != PARTS
        ):
            problems.append(f"the parts must be {PARTS}")
        return [f"{self.name}.md: {problem}" for problem in problems]


RUNBOOKS = {path.stem: Page(path) for path in sorted(DOCS.glob("runbooks/*.md"))}
