#!/usr/bin/env python3
"""Generates docs/reference/tested-programs.md from the `programs.toml` files below this directory.

With --check, it fails if the page is outdated. applications/README.md describes the files.
"""

import json
import re
import sys
import textwrap
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
PAGE = HERE.parents[1] / "docs/reference/tested-programs.md"
# Each system, with the page that lists what differs for all of its programs.
SYSTEMS = {
    "Kafka": "kafka-compatibility.md",
    "Schema registry": "schema-registry.md",
    "AMQP 0-9-1": "amqp.md",
    "AMQP 1.0": "amqp10.md",
    "Service Bus": "service-bus.md",
    "Event Hubs": "service-bus.md",
    "STOMP": "stomp.md",
    "MQTT": "mqtt.md",
    "Redis Streams": "redis.md",
    "Pub/Sub": "pubsub.md",
    "SQS and SNS": "sqs.md",
    "REST and webhooks": "rest.md",
}
# The value of `pinned_in` for a program that the tests take from the operating system.
UNPINNED = "system"
INTRODUCTION = """# Tested programs

The tests run each program on this page against a cluster of three brokers. They change only its configuration. The last
column says whether a broker is killed with `kill -9` during the program's test. Other versions and other programs may work
too, but no test shows that.

This page is generated from the tests by `tests/interop/programs.py`.
"""


@dataclass
class Program:
    directory: Path
    name: str
    system: str
    package: str
    pinned_in: str
    checks: str
    broker_killed: bool
    part: str | None = None
    limitations: list[str] = field(default_factory=list)

    def version(self) -> str:
        if self.pinned_in == UNPINNED:
            return "not pinned"
        path = self.directory / self.pinned_in
        text, package = path.read_text(), re.escape(self.package)
        if path.name == "package.json":
            return json.loads(text)["dependencies"][self.package]
        if path.name == "pom.xml":
            found = re.search(
                rf"<artifactId>{package}</artifactId>\s*<version>(.*?)<", text
            )
            if found and (variable := re.fullmatch(r"\$\{(.*)\}", found[1])):
                found = re.search(rf"<{re.escape(variable[1])}>(.*?)<", text)
        else:
            pin = rf"(?<![\w./-]){package}(?:\[\w+\])?(?:==?|@v| v)(\d[\w.]*)"
            found = re.search(pin, text, re.IGNORECASE)
        if not found:
            sys.exit(f"{path} does not pin {self.package}")
        return found[1]

    def check(self) -> None:
        if self.system not in SYSTEMS:
            sys.exit(f"{self.name}: the system must be one of {', '.join(SYSTEMS)}")
        if self.part is None and (self.directory / "scenario.py").exists():
            return
        parts = re.search(r"ALL_PARTS=\((.*?)\)", (HERE / "run").read_text(), re.DOTALL)
        if self.part not in parts[1].split():
            sys.exit(f"{self.name}: tests/interop/run has no part {self.part}")


def read_programs() -> list[Program]:
    for scenario in HERE.glob("applications/*/scenario.py"):
        if not scenario.with_name("programs.toml").exists():
            sys.exit(f"{scenario.parent} has no programs.toml")
    programs = [
        Program(path.parent, **entry)
        for path in sorted(HERE.glob("**/programs.toml"))
        for entry in tomllib.loads(path.read_text())["program"]
    ]
    for program in programs:
        program.check()
    return sorted(programs, key=lambda program: program.name.lower())


def section(system: str, programs: list[Program]) -> str:
    lines = [
        f"## {system}",
        "",
        "| Program | Version | What the test covers | Broker killed |",
        "|---|---|---|---|",
    ]
    for it in programs:
        killed = "yes" if it.broker_killed else "no"
        lines.append(f"| {it.name} | {it.version()} | {it.checks} | {killed} |")
    lines += [
        "",
        f"The [reference]({SYSTEMS[system]}) has the differences that affect all programs.",
    ]
    limitations = [
        f"- **{it.name}:** {' '.join(it.limitations)}"
        for it in programs
        if it.limitations
    ]
    if limitations:
        lines[-1] += " These affect only some:"
        lines += [
            "",
            *(
                textwrap.fill(
                    it,
                    120,
                    subsequent_indent="  ",
                    break_on_hyphens=False,
                    break_long_words=False,
                )
                for it in limitations
            ),
        ]
    return "\n".join(lines) + "\n"


def main() -> None:
    programs = read_programs()
    by_system = {
        system: [it for it in programs if it.system == system] for system in SYSTEMS
    }
    page = "\n".join(
        [INTRODUCTION, *(section(*item) for item in by_system.items() if item[1])]
    )
    if sys.argv[1:] == []:
        PAGE.write_text(page)
    elif sys.argv[1:] != ["--check"]:
        sys.exit(f"usage: {sys.argv[0]} [--check]")
    elif page != PAGE.read_text():
        sys.exit(f"error: {PAGE.name} is outdated; run tests/interop/programs.py")


if __name__ == "__main__":
    main()
