"""Runs the commands of the guides, with the settings that they show."""

import os
import re
import tomllib

from clusters import (
    BINARY,
    REPO,
    WORK,
    Kafka,
    Tidelog,
    address,
    execute,
    refused,
)
from records import await_identical, numbers, write
from report import check, expect


class Guide:
    def __init__(self, *pages):
        self.text = "".join((REPO / "docs" / page).read_text() for page in pages)
        self.commands = self.blocks("sh")
        (WORK / "tidelog").symlink_to(BINARY)
        self.environment = {"PATH": f"{WORK}:{os.environ['PATH']}", "HOME": str(WORK)}

    def blocks(self, language):
        return re.findall(rf"```{language}\n(.*?)```", self.text, re.DOTALL)

    def profiles(self, **servers):
        """The guide's source profiles, with the test's addresses."""
        names = tomllib.loads(self.blocks("toml")[0])["link"]["source"]
        return {
            f"link.source.{name}.bootstrap.servers": servers[name] for name in names
        }

    def run(self, words):
        """Runs the next block of commands, which must contain `words`."""
        block = self.commands.pop(0)
        assert words in block, block
        return execute("bash", "-euo", "pipefail", "-c", block, env=self.environment)


def consume(cluster, count):
    text = cluster.kcat(
        "-Gbilling", "-q", f"-c{count}", "-Xauto.offset.reset=earliest", "orders"
    )
    return [int(line) for line in text.split()]


def migration():
    guide = Guide("guides/migration.md")
    with (
        Kafka() as old,
        Tidelog(settings=guide.profiles(old=address(0))) as new,
        check(
            "the migration guide from Kafka 4.4, a leader killed: same bytes, each record read once"
        ),
    ):
        guide.environment |= {"OLD": old.bootstrap, "NEW": new.bootstrap}
        (WORK / "server.properties").symlink_to(old.directory / "1.properties")
        guide.run("config check")
        old.run("topic create orders -p 3")
        write(old, "orders", range(2000))
        guide.run("link create")
        seen = consume(old, 700)
        await_identical(old, new, "orders")
        assert "orders" in guide.run("link describe")
        refused("POLICY_VIOLATION", lambda: write(new, "orders", [-1]))
        assert "2000 offsets in 3 partitions" in guide.run("link check")

        guide.run("--dry-run")
        new.kill(new.leaders("orders")[0])
        write(old, "orders", range(2000, 4000), {"compression.type": "zstd"})
        seen += consume(old, 1500)
        guide.run("link promote")
        await_identical(old, new, "orders")
        write(new, "orders", range(4000, 6000))
        expect(sorted(seen + consume(new, 3800)), list(range(6000)))
        guide.run("link delete")
        expect(numbers(new, "orders"), list(range(6000)))
        expect(guide.commands, [])
